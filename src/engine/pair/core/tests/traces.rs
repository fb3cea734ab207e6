//! The traces of `docs/internals/protocol.md`. Each broke an earlier version of the protocol. Each
//! test is named after the rule that prevents its trace, and fails without that rule.

use std::assert_matches;

use super::world::{Envelope, Message, PEER_TIMEOUT, World};
use super::{A, B};
use crate::engine::pair::core::{Event, Input, ProbeId, ProbeResult};
use crate::engine::pair::protocol::{Frame, FrameAnswer, PeerState};
use crate::service::{Answer, Refusal, Request, RoleName};
use crate::types::{ServerId, View};

fn is_probe_result(to: ServerId) -> impl Fn(&Envelope) -> bool {
    move |envelope| envelope.to == to && matches!(envelope.message, Message::ProbeResult { .. })
}

fn is_probe(envelope: &Envelope) -> bool {
    matches!(
        envelope.message,
        Message::Probe { .. } | Message::ProbeResult { .. }
    )
}

/// A's stream is reset, and A probes. A is paused before it reads the answer. B finds it silent and
/// continues alone. A wakes with its timer expired and the answer unread.
#[test]
fn m1_a_verdict_counts_only_if_the_prober_ran_throughout() {
    let mut world = World::new().whole();
    let mut client = world.open_session(A, 1);
    world.reset();
    world.run_to_rest_but(|envelope| is_probe(envelope) || envelope.to == B);
    world.stop(A);
    world.run_to_rest();
    world.run(PEER_TIMEOUT * 2);
    assert_eq!(world.role(B), RoleName::Standalone);
    assert_eq!(world.answer(B, client.lock("x")), Ok(Answer::Call(true)));

    world.wake(A);
    world.input(A, Input::Wake);
    assert_ne!(
        world.role(A),
        RoleName::Standalone,
        "the timer is not believed"
    );
    world.run_to_rest();
    let stepped_down = |event: &Event| matches!(event, Event::SteppedDown { .. });
    assert!(world.events(A).iter().any(stepped_down));
    world.run(PEER_TIMEOUT * 2);
    world.assert_whole(B);
    assert!(world.is_held(A, "x"));
}

/// The same, but B halts in the end. A's state is old, and A must not continue from it.
#[test]
fn m1_an_answer_that_lay_unread_does_not_count() {
    let mut world = World::new().whole();
    let mut client = world.open_session(A, 1);
    world.reset();
    world.run_to_rest_but(is_probe);
    world.run_to_rest_but(is_probe_result(A));
    world.stop(A);
    world.run_to_rest();
    world.run(PEER_TIMEOUT * 2);
    assert_eq!(world.role(B), RoleName::Standalone);
    assert_eq!(world.answer(B, client.lock("x")), Ok(Answer::Call(true)));
    let unread = world.take(is_probe_result(A));
    world.halt(B);

    world.wake(A);
    for answer in unread {
        world.deliver(answer);
    }
    world.run(PEER_TIMEOUT * 3);
    assert_eq!(world.role(A), RoleName::Starting, "not from its old state");
}

/// The stream is reset, and both servers probe. A second reset breaks both probe connections.
#[test]
fn m2_a_probe_whose_connection_breaks_proves_nothing() {
    let mut world = World::new().whole();
    world.reset();
    world.run_to_rest_but(is_probe);
    world.reset();
    world.run_to_rest();
    world.run(PEER_TIMEOUT * 2);
    world.assert_whole(A);
    assert_eq!(
        world.view(A),
        Some(View::first(A)),
        "neither continued alone"
    );
}

/// A forms view 1 and executes X, but B has not read the frame that forms the pair. A halts,
/// restarts and forms view 1 again.
#[test]
fn m3_a_server_that_answered_starting_reads_no_older_stream() {
    let mut world = World::new();
    world.start(A);
    world.start(B);
    let old_stream =
        |envelope: &Envelope| envelope.to == B && matches!(envelope.message, Message::Frame { .. });
    world.run_to_rest_but(old_stream);
    assert_eq!(world.role(A), RoleName::Primary);
    let client = crate::types::ClientId::from_u128(1);
    world.ask(
        A,
        Request::OpenSession {
            client,
            terms: None,
        },
    );
    let unread = world.take(old_stream);
    world.halt(A);
    world.take(|envelope| envelope.to == B && matches!(envelope.message, Message::Closed { .. }));

    world.start(A);
    // A probes B, which answers `Starting`, and A forms the pair again. Only then does B read the
    // stream that A opened to form the first pair.
    world.run_to_rest_but(old_stream);
    assert_eq!(world.role(A), RoleName::Primary);
    let second = world.take(old_stream);
    for envelope in unread {
        world.deliver(envelope);
        assert_eq!(world.role(B), RoleName::Starting, "the old forming is void");
    }
    for envelope in second {
        world.deliver(envelope);
    }
    world.run(PEER_TIMEOUT * 3);
    world.assert_whole(A);
    assert_eq!(world.machine(B).clients(), 0, "the old X is not in it");
}

/// A halts, restarts and is synced. B executes and answers a call between sending the join and its
/// acceptance. Then B is paused, and A takes over.
#[test]
fn m4_from_the_join_on_an_answer_needs_the_peer() {
    let mut world = World::new().whole();
    let mut client = world.open_session(B, 1);
    world.halt(A);
    world.run(PEER_TIMEOUT / 100);
    world.start(A);
    // The join, and all frames after it on the same stream, carry the new view.
    let alone = world.view(B).expect("B has a view");
    let join = |envelope: &Envelope| match &envelope.message {
        Message::Frame { frame, .. } => envelope.to == A && frame.view() > alone,
        _ => false,
    };
    world.run_but(PEER_TIMEOUT / 2, join);
    assert!(world.wire.iter().any(&join), "the join is in flight");
    let token = world.ask(B, client.lock("x"));
    world.run_to_rest_but(join);
    let answered = world.reply_to(token).is_some();
    for envelope in world.take(join) {
        world.deliver(envelope);
    }
    assert_eq!(world.role(A), RoleName::Backup);
    world.stop(B);
    world.run(PEER_TIMEOUT * 2);
    assert_eq!(world.role(A), RoleName::Standalone);
    assert!(
        !answered || world.is_held(A, "x"),
        "an answered call is lost"
    );
}

/// A is paused. B continues alone, and a client opens its session there. A wakes, and the client's
/// next call reaches A first.
#[test]
fn m5_a_refusal_waits_for_the_backup_too() {
    let mut world = World::new().whole();
    world.stop(A);
    world.run(PEER_TIMEOUT * 2);
    let mut client = world.open_session(B, 1);
    world.wake(A);
    let token = world.ask(A, client.lock("x"));
    assert_eq!(world.reply_to(token), None, "A does not know yet");
    world.run(PEER_TIMEOUT * 2);
    assert_eq!(world.reply_to(token), Some(Ok(Answer::Call(true))));
}

/// Open, lock, close; then a late copy of the open, and one of the lock.
#[test]
fn m6_late_copies_of_an_open_and_a_call_change_nothing() {
    let mut world = World::new().whole();
    let mut client = world.open_session(A, 1);
    let lock = client.lock("x");
    let unlock = client.unlock("x");
    assert_eq!(world.answer(A, lock.clone()), Ok(Answer::Call(true)));
    assert_eq!(world.answer(A, unlock), Ok(Answer::Call(true)));
    assert_eq!(world.answer(A, client.close_session()), Ok(Answer::Done));

    world.open_session(A, 1);
    assert_eq!(world.answer(A, lock), Err(Refusal::UnknownSession));
    assert!(!world.is_held(A, "x"));
}

/// A learns of a higher view, steps down, is synced, and becomes backup again. A late copy of the
/// old announcement arrives.
#[test]
fn m7_a_late_view_announcement_changes_nothing() {
    let mut world = World::new().whole();
    world.stop(A);
    world.run(PEER_TIMEOUT * 2);
    let old = world.view(B).expect("B has a view");
    world.wake(A);
    world.run(PEER_TIMEOUT * 3);
    world.assert_whole(B);
    let whole = world.view(B).expect("B has a view");
    assert!(whole > old);

    for view in [old, whole] {
        world.input(A, Input::ViewAnnounced { view });
        assert_eq!(world.role(A), RoleName::Backup);
    }
    world.halt(A);
    world.run(PEER_TIMEOUT / 100);
    world.start(A);
    world.input(A, Input::ViewAnnounced { view: old });
    world.run(PEER_TIMEOUT * 3);
    world.assert_whole(B);
}

/// A paused primary wakes. The backup answers its frame with the higher view, and it steps down.
#[test]
fn m7_a_frame_from_a_lower_view_is_refused() {
    let mut world = World::new().whole();
    let mut client = world.open_session(A, 1);
    world.ask(A, client.lock("x"));
    let late =
        |envelope: &Envelope| envelope.to == B && matches!(envelope.message, Message::Frame { .. });
    let held = world.take(late);
    world.stop(A);
    world.run(PEER_TIMEOUT * 2);
    assert_eq!(world.role(B), RoleName::Standalone);
    let op = world.machine(B).op();
    let digest = world.machine(B).digest();
    for envelope in held {
        world.deliver(envelope);
    }
    let announced = |envelope: &Envelope| {
        matches!(
            envelope.message,
            Message::FrameAnswer {
                answer: FrameAnswer::HigherView { .. },
                ..
            }
        )
    };
    assert!(world.wire.iter().any(announced));
    assert_eq!(
        (world.machine(B).op(), world.machine(B).digest()),
        (op, digest)
    );
}

/// A is paused; B takes over and answers. A wakes and probes; B halts before it answers.
#[test]
fn m8_an_unconfirmed_primary_does_not_continue_from_its_old_state() {
    let mut world = World::new().whole();
    let mut client = world.open_session(A, 1);
    world.stop(A);
    world.run(PEER_TIMEOUT * 2);
    assert_eq!(world.answer(B, client.lock("x")), Ok(Answer::Call(true)));
    world.wake(A);
    world.input(A, Input::Wake);
    world.halt(B);
    world.run(PEER_TIMEOUT * 3);
    assert_eq!(world.role(A), RoleName::Starting);
}

/// The same with a paused backup, which must not take over.
#[test]
fn m8_an_unconfirmed_backup_does_not_take_over() {
    let mut world = World::new().whole();
    let mut client = world.open_session(A, 1);
    world.stop(B);
    world.run(PEER_TIMEOUT * 2);
    assert_eq!(world.answer(A, client.lock("x")), Ok(Answer::Call(true)));
    world.wake(B);
    world.halt(A);
    world.run(PEER_TIMEOUT * 3);
    assert_eq!(world.role(B), RoleName::Starting);
}

/// An exchange that began after the wake confirms the server, so the pair survives the next
/// failure.
#[test]
fn m8_an_answer_from_the_peer_confirms_a_server() {
    for stopped in [A, B] {
        let mut world = World::new().whole();
        let mut client = world.open_session(A, 1);
        assert_eq!(world.answer(A, client.lock("x")), Ok(Answer::Call(true)));
        world.stop(stopped);
        world.run(PEER_TIMEOUT * 9 / 10);
        world.wake(stopped);
        world.run(PEER_TIMEOUT);
        let became_unconfirmed = |event: &Event| matches!(event, Event::Unconfirmed { .. });
        assert!(
            world.events(stopped).iter().any(became_unconfirmed),
            "{stopped}"
        );
        world.assert_whole(A);
        world.halt(stopped.peer());
        world.run(PEER_TIMEOUT);
        assert_eq!(world.role(stopped), RoleName::Standalone);
        assert!(world.is_held(stopped, "x"));
    }
}

/// The stream is reset after B applied a call, and before its acknowledgement arrived. No other
/// call comes.
#[test]
fn m9_the_op_that_a_probe_names_counts_as_an_acknowledgement() {
    let mut world = World::new().whole();
    let mut client = world.open_session(A, 1);
    let token = world.ask(A, client.lock("x"));
    world.run_to_rest_but(|envelope| matches!(envelope.message, Message::FrameAnswer { .. }));
    world.reset();
    let frames = |envelope: &Envelope| {
        matches!(
            envelope.message,
            Message::Frame { .. } | Message::FrameAnswer { .. }
        )
    };
    world.run_to_rest_but(frames);
    assert_eq!(
        world.reply_to(token),
        Some(Ok(Answer::Call(true))),
        "answered by the probe alone"
    );
    world.run_to_rest();
    assert_eq!(world.view(A), Some(View::first(A)));
}

/// A restarted A probes B while B is syncing it.
#[test]
fn m10_a_probe_from_the_peer_decides_nothing() {
    let mut world = World::new().whole();
    world.halt(A);
    world.run(PEER_TIMEOUT / 100);
    world.start(A);
    let chunk =
        |envelope: &Envelope| envelope.to == A && matches!(envelope.message, Message::Frame { .. });
    world.run_to_rest_but(chunk);
    let view = world.view(B).expect("B has a view");
    for _ in 0..20 {
        let who = Message::Probe {
            probe: ProbeId(u64::MAX),
            prober: World::says(PeerState::Starting),
        };
        world.send_from(A, who);
        world.run_to_rest_but(chunk);
    }
    world.run_to_rest();
    world.run(PEER_TIMEOUT * 3);
    world.assert_whole(B);
    let grown = world.view(B).expect("B has a view").number - view.number;
    assert_eq!(grown, 1, "one view for the join, none for being asked");
    let syncs = world.events(B).iter();
    let syncs = syncs.filter(|event| matches!(event, Event::SyncBegan { .. }));
    assert_eq!(syncs.count(), 1, "the sync continues");
}

/// A probe that does not fit only leads to a probe: a late copy of one changes no view.
#[test]
fn m10_a_late_probe_only_leads_to_a_probe() {
    let mut world = World::new().whole();
    let view = world.view(A);
    for server in [A, B] {
        for prober in [
            PeerState::Starting,
            PeerState::Backup {
                view: View::first(B),
                op: crate::types::OpNumber(0),
            },
        ] {
            let who = Message::Probe {
                probe: ProbeId(u64::MAX),
                prober: World::says(prober),
            };
            world.send_from(server, who);
            world.run_to_rest();
        }
    }
    world.run(PEER_TIMEOUT * 2);
    world.assert_whole(A);
    assert_eq!(world.view(A), view);
}

/// A restarted A is synced, and B has sent the join. Only now does B read the probe that A sent
/// before. If B probed A in return, A would drop its snapshot.
#[test]
fn m10_a_late_probe_does_not_break_off_a_join() {
    let mut world = World::new().whole();
    world.halt(A);
    world.run(PEER_TIMEOUT / 100);
    world.start(A);
    let request =
        |envelope: &Envelope| envelope.to == B && matches!(envelope.message, Message::Probe { .. });
    let alone = world.view(B).expect("B has a view");
    let join = move |envelope: &Envelope| match &envelope.message {
        Message::Frame { frame, .. } => envelope.to == A && frame.view() > alone,
        _ => false,
    };
    world.run_but(PEER_TIMEOUT / 2, |envelope| {
        request(envelope) || join(envelope)
    });
    assert!(world.wire.iter().any(join), "the join is in flight");
    world.run_to_rest_but(join);
    world.run_to_rest();
    world.run(PEER_TIMEOUT);
    world.assert_whole(B);
    assert_eq!(world.view(B), Some(alone.next(B)), "one view, for the join");
}

/// A is paused for so long that its stream counts as silent, and wakes before B has decided
/// anything. A call's frame leaves on the old stream. B takes it after it has answered A's probe,
/// and before the new stream opens.
#[test]
fn a_frame_taken_on_the_old_stream_is_not_sent_again_on_the_new_one() {
    let mut world = World::new().whole();
    let mut client = world.open_session(A, 1);
    world.stop(A);
    world.run(PEER_TIMEOUT * 21 / 20);
    world.wake(A);
    let token = world.ask(A, client.lock("x"));
    let by_stream = |envelope: &Envelope| {
        let by_stream = matches!(
            envelope.message,
            Message::Frame { .. } | Message::Closed { .. }
        );
        by_stream && envelope.to == B
    };
    world.run_to_rest_but(by_stream);
    assert!(world.events(A).contains(&Event::Resumed));
    world.run_to_rest();
    assert_eq!(world.reply_to(token), Some(Ok(Answer::Call(true))));
    world.assert_whole(A);
    assert_eq!(world.view(A), Some(View::first(A)));
}

/// The result of an old probe changes nothing.
#[test]
fn an_old_probe_decides_nothing() {
    let mut world = World::new().whole();
    for result in [
        ProbeResult::Refused,
        ProbeResult::Answered(World::says(PeerState::Starting)),
    ] {
        let probe = ProbeId(u64::MAX);
        world.input(A, Input::Probed { probe, result });
    }
    world.run(PEER_TIMEOUT);
    world.assert_whole(A);
}

/// A is asked to stop while an answer waits for B. B may take over only after A has sent its last
/// answer, because A executes no later request.
#[test]
fn m11_a_server_retires_when_no_answer_waits_and_answers_no_client_afterwards() {
    let mut world = World::new().whole();
    let mut client = world.open_session(A, 1);
    let is_ack = |envelope: &Envelope| matches!(envelope.message, Message::FrameAnswer { .. });
    let before = world.ask(A, client.lock("x"));
    world.run_to_rest_but(is_ack);
    world.end(A);
    let after = world.ask(A, client.lock("y"));
    assert_eq!(world.reply_to(after), Some(Err(Refusal::NotReady)));
    world.run_but(PEER_TIMEOUT / 8, is_ack);
    assert_eq!(world.role(A), RoleName::Primary, "an answer waits");
    assert_eq!(
        (world.role(B), world.reply_to(before)),
        (RoleName::Backup, None)
    );

    world.run_to_rest();
    assert_eq!(world.reply_to(before), Some(Ok(Answer::Call(true))));
    assert_matches!(world.core(A).peer_state(), PeerState::Retired { .. });
    assert_eq!(world.role(B), RoleName::Standalone);
    assert!(world.is_held(B, "x") && !world.is_held(B, "y"));
    assert_eq!(world.answer(A, client.lock("z")), Err(Refusal::NotReady));
}

/// Nothing reaches B, and A asks it to step down. Meanwhile the lost frames arrive after all, and A
/// forwards to B on a new stream. The dismissal arrives late, and then A halts.
#[test]
fn m12_a_late_dismissal_changes_nothing() {
    let mut world = World::new().whole();
    let mut client = world.open_session(A, 1);
    let call = world.ask(A, client.lock("x"));
    let is_late = |envelope: &Envelope| match &envelope.message {
        Message::Frame { frame, .. } => {
            matches!(frame, Frame::Forward { commands, .. } if !commands.is_empty())
        }
        Message::Closed { .. } => envelope.to == B,
        message => matches!(message, Message::Dismiss { .. }),
    };
    let dismissal = |envelope: &Envelope| matches!(envelope.message, Message::Dismiss { .. });
    while !world.wire.iter().any(dismissal) {
        world.run_but(PEER_TIMEOUT / 16, is_late);
    }
    assert_eq!(world.role(A), RoleName::Primary, "B has not agreed");
    assert_eq!(world.reply_to(call), None);
    let stream = world.accept();
    let late = world.take(dismissal);
    let Message::Dismiss { probe, view } = late[0].message else {
        unreachable!()
    };
    for frame in world.take(is_late) {
        world.deliver(frame);
    }
    let result = ProbeResult::Broken;
    world.input(A, Input::Probed { probe, result });
    world.run_to_rest();
    world.assert_whole(A);
    assert_eq!(world.reply_to(call), Some(Ok(Answer::Call(true))));

    world.dismiss(B, stream, view);
    assert_eq!(world.role(B), RoleName::Backup);
    world.halt(A);
    world.run(PEER_TIMEOUT);
    assert!(world.is_held(B, "x"));
}
