//! What must hold across each step of a core, whichever test takes the step.

use std::time::Duration;

use super::world::Caller;
use crate::engine::pair::core::{Core, Effect, Event, Input, Now, ProbeId, Role};
use crate::engine::pair::protocol::FrameAnswer;
use crate::service::RoleName;
use crate::types::OpNumber;

/// Calls [`Core::step`], and checks the invariants.
pub(super) fn step(
    core: &mut Core<Caller>,
    now: Duration,
    input: Input<Caller>,
) -> Vec<Effect<Caller>> {
    let mut before = Summary::of(core);
    if let Input::InStreamClosed { stream } = input {
        before
            .close
            .take_if(|it| *it == Effect::CloseInStream(stream));
    }
    let mut effects = Vec::new();
    core.step(Now(now), input, &mut effects);
    check(&before, core, Now(now), &effects);
    effects
}

/// Calls [`Core::flush`], and checks the invariants.
pub(super) fn flush(core: &mut Core<Caller>, now: Duration) -> Vec<Effect<Caller>> {
    let before = Summary::of(core);
    let mut effects = Vec::new();
    core.flush(Now(now), &mut effects);
    check(&before, core, Now(now), &effects);
    effects
}

struct Summary {
    /// `None` for a retired server.
    role: Option<RoleName>,
    /// The effect that would close the current stream.
    close: Option<Effect<Caller>>,
    probe: Option<(ProbeId, Now)>,
    highest: OpNumber,
}

impl Summary {
    fn of(core: &Core<Caller>) -> Self {
        let role = match &core.role {
            Role::Starting(_) => Some(RoleName::Starting),
            Role::Primary(_) if core.has_partner() => Some(RoleName::Primary),
            Role::Primary(_) => Some(RoleName::Standalone),
            Role::Backup(_) => Some(RoleName::Backup),
            Role::Retired(_) => None,
        };
        Self {
            role,
            close: close_effect(core),
            probe: core.detector.current_probe(),
            highest: core.peer_info().highest,
        }
    }

    const fn leads(&self) -> bool {
        matches!(self.role, Some(RoleName::Primary | RoleName::Standalone))
    }
}

fn close_effect(core: &Core<Caller>) -> Option<Effect<Caller>> {
    match &core.role {
        Role::Starting(starting) => starting.stream().map(Effect::CloseInStream),
        Role::Primary(primary) => primary.queue()?.stream().map(Effect::CloseOutStream),
        Role::Backup(backup) => backup.stream.map(Effect::CloseInStream),
        Role::Retired(_) => None,
    }
}

fn check(before: &Summary, core: &Core<Caller>, now: Now, effects: &[Effect<Caller>]) {
    let after = Summary::of(core);
    if let Some(close) = &before.close
        && before.close != after.close
    {
        assert!(effects.contains(close), "a stream is left open: {close:?}");
    }
    assert!(
        after.role.is_none() || after.highest >= before.highest,
        "a server must remember its highest number, or tokens could repeat"
    );
    assert!(
        core.solo.is_none() || !core.has_partner(),
        "the record of a split brain must end with the join"
    );
    assert!(
        after.role != Some(RoleName::Backup)
            || !core.detector.is_unconfirmed()
            || after.probe.is_some()
            || after.close.is_none(),
        "an unconfirmed backup must probe, however much its stream carries"
    );
    let is_ack = |it: &_| matches!(it, Effect::FrameAnswer(FrameAnswer::Ack { .. }));
    if before.role != after.role || effects.iter().any(is_ack) {
        let silence = core.detector.silence(now);
        assert!(silence.is_zero(), "the peer's silence must count anew");
    }
    if before.role == after.role {
        return;
    }
    assert!(
        before.probe.is_none() || before.probe != after.probe,
        "a probe must not outlive the role that began it"
    );
    if after.leads() && !before.leads() {
        assert!(effects.contains(&Effect::AbandonRelays), "{effects:?}");
    }
    if before.role != Some(RoleName::Starting) && core.machine().is_none() {
        let is_disposal = |it: &_| matches!(it, Effect::Dispose(_));
        assert!(effects.iter().any(is_disposal), "the core frees no state");
    }
    check_role_event(core, effects);
}

/// Checks that a change of role is reported, and what that change requires.
fn check_role_event(core: &Core<Caller>, effects: &[Effect<Caller>]) {
    for effect in effects {
        let Effect::Event(event) = effect else {
            continue;
        };
        match event {
            Event::SteppedDown { .. } => {
                assert!(core.detector.is_probing(), "it must look for its peer");
                assert_eq!(core.peer_served, None);
            }
            Event::BackupJoining { .. } => assert_eq!(core.peer_served, None),
            Event::Formed { .. }
            | Event::FormedStandalone { .. }
            | Event::BecameBackup { .. }
            | Event::TookOver { .. }
            | Event::WentStandalone { .. }
            | Event::Retired { .. }
            | Event::RetiredAlone { .. }
            | Event::RetiredCutOff { .. } => {}
            _ => continue,
        }
        return;
    }
    panic!("a change of role is not reported: {effects:?}");
}
