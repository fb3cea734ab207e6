//! The checks of each state and each answer.

use super::super::{A, B};
use super::clients::{self, Step};
use super::cores::{Attempt, Cores, Inspect, Servant};
use super::history::{CallResult, Moment};
use super::owned;
use super::scope::Scope;
use super::world::World;
use crate::machine::{DuplicateLookup, Machine};
use crate::service::{Acquired, Answer, Refusal, RoleName};
use crate::types::{ServerId, Token};

/// A property that does not hold.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Violation(pub(super) String);

type Outcome = Result<(), Violation>;

fn violation<V>(what: impl Into<String>) -> Result<V, Violation> {
    Err(Violation(what.into()))
}

/// Delivers the answer to an attempt to its client.
pub(super) fn deliver_answer(
    world: &mut World,
    of: Attempt,
    result: Result<Answer, Refusal>,
    scope: &Scope,
) -> Outcome {
    let epoch = world.epoch;
    let step = scope.clients[usize::from(of.client)][usize::from(of.step)];
    let client = &mut world.clients[usize::from(of.client)];
    let current = !client.lost && client.done == of.step;
    match result {
        Ok(Answer::Opened(opened)) => {
            // A relayed answer may have been in flight when a new pair formed.
            let is_old = epoch > 0 && opened.session.0 < clients::base(epoch - 1).0;
            if current && !is_old {
                client.session = Some(opened.session);
                client.epoch = epoch;
                client.view = (step == Step::Session).then_some(opened.view);
                advance(world, of.client, scope);
            }
        }
        Ok(Answer::Call(outcome)) => note_result(world, of, outcome.into(), None, scope)?,
        Ok(Answer::Acquired(acquired)) => {
            let (outcome, token) = match acquired {
                Acquired::Granted(token) => (CallResult::Yes, Some(token)),
                Acquired::Queued => (CallResult::Yes, None),
                Acquired::Held => (CallResult::No, None),
                Acquired::Ended if current => {
                    return violation(format!(
                        "{of:?}: its queue entry is gone, but its session is not"
                    ));
                }
                Acquired::Ended => return Ok(()),
            };
            note_result(world, of, outcome, token, scope)?;
        }
        Ok(Answer::Notifications(notifications)) if !client.lost => {
            let is_met = client.view.replace(notifications.view) == Some(notifications.view);
            owned::notifications(world, of.client, &notifications.answer, scope)?;
            is_one_order(world, scope)?;
            let waits = step.waits() && !has_come(world, of.client, scope) || !is_met;
            if current && !waits {
                advance(world, of.client, scope);
            }
        }
        Ok(Answer::Done) if current => advance(world, of.client, scope),
        Ok(
            Answer::Done
            | Answer::Notifications(_)
            | Answer::Holdings(_)
            | Answer::Entry(_)
            | Answer::Grants(_)
            | Answer::Name(_)
            | Answer::History(_)
            | Answer::NotedHistory(..)
            | Answer::Lock(_)
            | Answer::Page(_)
            | Answer::Found(_)
            | Answer::Updates(_),
        )
        | Err(Refusal::NotReady) => {}
        Err(Refusal::Interrupted) => client.unsure |= current,
        Err(Refusal::Owned) if matches!(step, Step::Unlock(_)) => {
            note_result(world, of, CallResult::Owned, None, scope)?;
        }
        Err(Refusal::UnknownSession) if client.ended => client.lost |= !client.is_finished(),
        Err(refusal) => {
            let has_closed = client.is_finished();
            if current && !has_closed {
                return violation(format!("{of:?} is refused: {refusal}"));
            }
        }
    }
    Ok(())
}

/// Notes the result of a call, with the token if its client now holds a lock.
fn note_result(
    world: &mut World,
    of: Attempt,
    outcome: CallResult,
    token: Option<Token>,
    scope: &Scope,
) -> Outcome {
    let call = (of.client, of.step);
    let client = &world.clients[usize::from(of.client)];
    if client.lost {
        return Ok(());
    }
    if let Some(token) = token {
        owned::granted(world, call, token, scope)?;
    }
    let client = &world.clients[usize::from(of.client)];
    if client.done == of.step {
        world.history.push(Moment::Answered(call, outcome));
        advance(world, of.client, scope);
    } else if world
        .history
        .result_of(call)
        .is_some_and(|before| before != outcome)
    {
        return violation(format!("{of:?}: two answers to one call"));
    }
    is_one_order(world, scope)
}

fn is_one_order(world: &World, scope: &Scope) -> Outcome {
    if !world.history.is_explained(&scope.steps()) {
        return violation(format!("no one order explains {:?}", world.history));
    }
    Ok(())
}

/// Moves the client to its next step, and past a wait for something that it already has.
fn advance(world: &mut World, number: u8, scope: &Scope) {
    let client = &mut world.clients[usize::from(number)];
    if !scope.hears_all {
        for slot in &mut client.slots[usize::from(client.done)] {
            slot.out = false;
        }
    }
    client.done += 1;
    client.asked = false;
    client.unsure = false;
    if has_come(world, number, scope) {
        advance(world, number, scope);
    }
}

/// Whether the client's next step waits for something that it already has.
fn has_come(world: &World, number: u8, scope: &Scope) -> bool {
    let steps = scope.clients[usize::from(number)];
    let done = world.clients[usize::from(number)].done;
    let mut before = (0..done).zip(steps);
    match steps.get(usize::from(done)) {
        Some(Step::Await) => before.all(|(at, step)| {
            step.acquires().is_none() || world.history.token((number, at)).is_some()
        }),
        Some(Step::Lose) => before.any(|(at, _)| world.history.is_broken((number, at))),
        _ => false,
    }
}

/// Checks that an answering primary belongs to the newest pair.
pub(super) fn answers(world: &World, server: ServerId, cores: &Cores) -> Outcome {
    let core = world.host(server).core;
    let Some(primary) = core.filter(|core| cores.core(*core).is_primary()) else {
        return Ok(());
    };
    let op = cores.status(primary).op;
    if world.epoch > 0 && op < clients::base(world.epoch - 1) {
        return violation(format!("{server} answers from an old pair"));
    }
    Ok(())
}

/// Checks a state.
pub(super) fn check(world: &World, scope: &Scope, cores: &Cores) -> Outcome {
    let core_of = |server: ServerId| Some(cores.core(world.host(server).core?));
    let role = |server| Some(cores.status(world.host(server).core?).role);
    // If both servers may be standalone after an outage, only one may serve.
    let is_idle = |server| {
        let served = core_of(server).and_then(|core| core.peer_info().served);
        scope.may_split() && served.is_some_and(|it| it.requests == 0)
    };
    let answers = |server| role(server) == Some(RoleName::Standalone) && !is_idle(server);
    if answers(A) && answers(B) {
        return violation("both servers answer, apart from each other");
    }
    let mut answering = Vec::new();
    for server in [A, B] {
        let Some(core) = core_of(server) else {
            continue;
        };
        let Some(machine) = core.machine() else {
            continue;
        };
        owned::are_notified(world, scope, server, core)?;
        owned::entries(world, scope, server, machine)?;
        never_ran(world, scope, server, machine)?;
        if answers(server) {
            nothing_acknowledged_is_missing(world, scope, server, machine)?;
            is_explained(world, scope, cores, (server, machine))?;
            answering.push(machine);
        }
    }
    if world.is_whole(cores) {
        for server in [A, B] {
            let machine = core_of(server).and_then(Servant::machine);
            let machine = machine.expect("a whole pair has machines");
            nothing_acknowledged_is_missing(world, scope, server, machine)?;
            if role(server) == Some(RoleName::Primary) {
                is_explained(world, scope, cores, (server, machine))?;
                answering.push(machine);
            }
        }
    }
    owned::few_holders(world, scope, &answering)
}

/// Checks that `machine` has everything that was acknowledged, with its outcome.
fn nothing_acknowledged_is_missing(
    world: &World,
    scope: &Scope,
    server: ServerId,
    machine: &Machine,
) -> Outcome {
    owned::are_kept(world, scope, server, machine)?;
    for (client, steps) in (0..).zip(scope.clients) {
        let state = &world.clients[usize::from(client)];
        let Some(session) = state.session.filter(|_| !state.lost) else {
            continue;
        };
        let leaving = steps.iter().position(|step| *step == Step::Close);
        let left = leaving.is_some_and(|at| state.has_sent(at));
        if left || state.epoch != world.epoch {
            continue;
        }
        if machine.session(session).is_none() {
            if state.ended {
                continue;
            }
            return violation(format!("{server} lacks the session of client {client}"));
        }
        for (call, outcome) in world
            .history
            .answered()
            .filter(|(call, _)| call.0 == client)
        {
            let id = clients::call_id(client, steps, call.1, session);
            let found = machine.find_duplicate(&id);
            let known = match found {
                DuplicateLookup::Done(known) => outcome == known.into(),
                DuplicateLookup::Refused(_) => true,
                DuplicateLookup::Fresh => outcome == CallResult::Owned,
            };
            if !known {
                return violation(format!(
                    "{server} has {found:?} for {call:?}, answered {outcome:?}"
                ));
            }
        }
    }
    Ok(())
}

/// Checks that some order of the answered calls leads to the locks that `machine` holds.
fn is_explained(
    world: &World,
    scope: &Scope,
    cores: &Cores,
    (server, machine): (ServerId, &Machine),
) -> Outcome {
    let sessions: Vec<_> = world.clients.iter().map(|client| client.session).collect();
    if !cores.is_new(&(&world.history, &sessions, machine.digest())) {
        return Ok(());
    }
    if !world.history.explains(&scope.steps(), &sessions, machine) {
        return violation(format!(
            "no one order of {:?} leads to the locks of {server}, which answers",
            world.history
        ));
    }
    Ok(())
}

/// Checks that a step was not executed if each attempt was refused as not executed.
fn never_ran(world: &World, scope: &Scope, server: ServerId, machine: &Machine) -> Outcome {
    for (client, steps) in (0..).zip(scope.clients) {
        let state = &world.clients[usize::from(client)];
        let (Some(session), false) = (state.session, state.is_finished()) else {
            continue;
        };
        let out = state.slots[usize::from(state.done)];
        let may_run = state.unsure || out.iter().any(|slot| slot.out);
        if !steps[usize::from(state.done)].is_call() || !state.asked || may_run {
            continue;
        }
        let id = clients::call_id(client, steps, state.done, session);
        if matches!(machine.find_duplicate(&id), DuplicateLookup::Done(_)) {
            return violation(format!(
                "{server} has executed what was refused as not executed"
            ));
        }
    }
    Ok(())
}
