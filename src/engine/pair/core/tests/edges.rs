//! How a single server handles unexpected messages, limits and boundaries. The traces and the
//! exploration mostly take other paths around these cases.

mod alone;
mod leader;
mod probes;
mod relays;
mod replication;
mod streams;

use std::collections::BTreeSet;
use std::time::Duration;

use super::super::primary::{Primary, ReplicationMode};
use super::super::replication_queue::ReplicationQueue;
use super::super::{Core, Role};
use super::invariants::step;
use super::sessions::TestSession;
use super::unplugged::is_probe;
use super::world::{Caller, Client, Envelope, Message, PEER_TIMEOUT, World, name};
use super::{A, B};
use crate::config::{Limits, MAX_BATCH_COMMANDS, MAX_UNACKED_COMMANDS, MIN_MEMORY};
use crate::engine::leader::LeaderEvent;
use crate::engine::pair::core::{
    Effect, Event, FailureCause, InStream, Input, Now, OutStream, ProbeResult, RelayId, Suspicion,
    SyncFailure, Via,
};
use crate::engine::pair::protocol::{Frame, FrameAnswer, StreamPurpose};
use crate::engine::pair::protocol::{PeerInfo, PeerState};
use crate::machine::Command;
use crate::service::{Answer, Obstacle, Refusal, Request, Resource, RoleName};
use crate::types::{ClientId, OpNumber, ServerId, SessionId, View};

/// The effects that an input would have now. The world stays unchanged.
fn effects_of(world: &World, server: ServerId, input: Input<Caller>) -> Vec<Effect<Caller>> {
    step(&mut world.core(server).clone(), world.now, input)
}

/// Ends a fresh probe of `server` with `result`. The effects are not carried out.
fn end_probe(world: &mut World, server: ServerId, result: ProbeResult) -> Vec<Effect<Caller>> {
    let now = world.now;
    let core = world.core_mut(server);
    let probe = core.detector.begin_probe(Now(now));
    step(core, now, Input::Probed { probe, result })
}

fn probe_by(prober: PeerInfo) -> Input<Caller> {
    let stream = InStream(u64::MAX);
    Input::Probe { stream, prober }
}

fn sends_probe(effects: &[Effect<Caller>]) -> bool {
    effects.iter().any(|it| matches!(it, Effect::Probe { .. }))
}

fn primary(core: &mut Core<Caller>) -> &mut Primary<Caller> {
    match &mut core.role {
        Role::Primary(primary) => primary,
        _ => panic!("no primary"),
    }
}

fn has(effects: &[Effect<Caller>], wanted: &Event) -> bool {
    effects
        .iter()
        .any(|effect| matches!(effect, Effect::Event(event) if event == wanted))
}

const fn broken(cause: SyncFailure) -> Event {
    Event::SyncBroken { cause }
}

fn suspects(world: &World, server: ServerId, prober: PeerState) -> bool {
    let stream = InStream(u64::MAX);
    let prober = World::says(prober);
    let effects = effects_of(world, server, Input::Probe { stream, prober });
    let reason = Suspicion::UnexpectedProbe;
    has(&effects, &Event::Suspect { reason })
}

fn answer_to(effects: &[Effect<Caller>]) -> Option<FrameAnswer> {
    effects.iter().find_map(|effect| match effect {
        Effect::FrameAnswer(answer) => Some(*answer),
        _ => None,
    })
}

fn replies(effects: &[Effect<Caller>]) -> Vec<Result<Answer, Refusal>> {
    let replies = effects.iter().filter_map(|effect| match effect {
        Effect::Reply(reply) => Some(reply.result.clone()),
        _ => None,
    });
    replies.collect()
}

fn is_frame_to(to: ServerId) -> impl Fn(&Envelope) -> bool {
    move |envelope| envelope.to == to && matches!(envelope.message, Message::Frame { .. })
}

fn view(world: &World, server: ServerId) -> View {
    world.view(server).expect("it has a view")
}

fn forward(view: View, first_op: OpNumber, commands: Vec<Command>) -> Frame {
    Frame::Forward {
        view,
        first_op,
        commands,
        digest: None,
    }
}

fn open() -> Command {
    Command::OpenSession {
        client: ClientId::from_u128(9),
        terms: None,
    }
}

fn open_request() -> Request {
    Request::OpenSession {
        client: ClientId::from_u128(9),
        terms: None,
    }
}

/// A was restarted, and has accepted a stream from B, but no chunk of the snapshot.
fn receiving() -> (World, InStream) {
    let mut world = World::new().whole();
    world.halt(A);
    world.run(PEER_TIMEOUT / 100);
    world.start(A);
    let chunk = |envelope: &Envelope| match &envelope.message {
        Message::Frame { frame, .. } => envelope.to == A && !matches!(frame, Frame::Open { .. }),
        _ => false,
    };
    world.run_to_rest_but(chunk);
    let Role::Starting(starting) = &world.core(A).role else {
        panic!("A has a role");
    };
    let stream = starting
        .stream()
        .expect("a snapshot transfer is in progress");
    (world, stream)
}

/// The current stream of a backup.
fn stream_of(world: &World, server: ServerId) -> InStream {
    match &world.core(server).role {
        Role::Backup(backup) => backup.stream.expect("a stream"),
        _ => panic!("{server} is no backup"),
    }
}

#[test]
fn only_an_unexpected_probe_makes_a_server_suspicious() {
    let world = World::new().whole();
    let now = view(&world, A);
    let op = world.machine(A).op();
    let other = now.next(B);
    assert!(!suspects(&world, A, PeerState::Backup { view: now, op }));
    assert!(suspects(&world, A, PeerState::Backup { view: other, op }));
    assert!(suspects(&world, A, PeerState::Primary { view: now, op }));
    assert!(suspects(&world, A, PeerState::Starting));
    assert!(!suspects(&world, B, PeerState::Primary { view: now, op }));
    assert!(suspects(&world, B, PeerState::Primary { view: other, op }));
    assert!(suspects(&world, B, PeerState::Backup { view: now, op }));
    assert!(suspects(&world, B, PeerState::Starting));
}

#[test]
fn a_peer_that_is_syncing_is_suspected_only_if_it_has_a_view() {
    let (mut world, _) = receiving();
    for role in [RoleName::Standalone, RoleName::Primary] {
        assert_eq!(world.role(B), role);
        let strange = PeerState::Backup {
            view: View::first(A),
            op: OpNumber(0),
        };
        assert!(!suspects(&world, B, PeerState::Starting), "{role}");
        assert!(suspects(&world, B, strange), "{role}");
        let alone = view(&world, B);
        world.run_to_rest_but(|envelope| match &envelope.message {
            Message::Frame { frame, .. } => frame.view() > alone,
            _ => false,
        });
    }
}

#[test]
fn the_end_of_an_old_stream_changes_nothing() {
    let world = World::new().whole();
    let _ = stream_of(&world, B);
    let late = InStream(0);
    assert_eq!(
        effects_of(&world, B, Input::InStreamClosed { stream: late }),
        []
    );
    let late = OutStream(u64::MAX);
    assert_eq!(
        effects_of(&world, A, Input::OutStreamClosed { stream: late }),
        []
    );

    let (world, stream) = receiving();
    let late = InStream(stream.0 - 1);
    assert_eq!(
        effects_of(&world, A, Input::InStreamClosed { stream: late }),
        []
    );
    let late = OutStream(u64::MAX);
    assert_eq!(
        effects_of(&world, B, Input::OutStreamClosed { stream: late }),
        []
    );
}

#[test]
fn a_partial_snapshot_is_dropped_when_its_stream_ends_or_is_silent() {
    let (mut world, stream) = receiving();
    let ended = effects_of(&world, A, Input::InStreamClosed { stream });
    assert!(has(&ended, &broken(SyncFailure::Closed)));
    assert!(ended.contains(&Effect::CloseInStream(stream)));
    for server in [A, B] {
        assert!(world.core(server).next_timeout() <= Now(world.now + PEER_TIMEOUT));
        assert_eq!(effects_of(&world, server, Input::Wake), [], "{server}");
    }
    world.run_but(PEER_TIMEOUT * 2, |_| true);
    for server in [A, B] {
        assert!(
            world.events(server).contains(&broken(SyncFailure::Silent)),
            "{server}"
        );
    }
}

#[test]
fn a_frame_on_another_stream_is_refused() {
    let frame = |world: &World, server, stream| {
        let view = view(world, B);
        let op = OpNumber(u64::MAX / 2);
        let frame = forward(view, op, Vec::new());
        effects_of(world, server, Input::Frame { stream, frame })
    };
    let (world, stream) = receiving();
    let late = InStream(stream.0 - 1);
    let closed = [Effect::FrameAnswer(FrameAnswer::Closed)];
    assert_eq!(frame(&world, A, late), closed);
    let world = World::new().whole();
    let late = InStream(stream_of(&world, B).0 - 1);
    assert_eq!(frame(&world, B, late), closed);
}

#[test]
fn only_heartbeats_may_come_between_the_chunks_of_a_snapshot() {
    let (world, stream) = receiving();
    let view = view(&world, B);
    let mut snapshot = world.machine(B).snapshot();
    let chunk = snapshot.next_chunk(usize::MAX).expect("a chunk");
    let other = view.next(B);
    let take = |frame: Frame| effects_of(&world, A, Input::Frame { stream, frame });

    let heartbeat = take(forward(view, OpNumber(1), Vec::new()));
    let op = OpNumber(0);
    assert_eq!(answer_to(&heartbeat), Some(FrameAnswer::Ack { op }));
    let of_another_view = Frame::SnapshotChunk {
        view: other,
        chunk: chunk.clone(),
    };
    for misfit in [
        of_another_view,
        forward(view, OpNumber(1), vec![open()]),
        forward(other, OpNumber(1), Vec::new()),
    ] {
        let effects = take(misfit);
        assert_eq!(answer_to(&effects), Some(FrameAnswer::Closed));
        assert!(has(&effects, &broken(SyncFailure::BadFrame)));
    }
    let op = world.machine(B).op();
    let copied = take(Frame::SnapshotChunk { view, chunk });
    assert_eq!(answer_to(&copied), Some(FrameAnswer::Ack { op }));
}

#[test]
fn a_backup_refuses_frames_of_another_view_and_a_second_opening() {
    let world = World::new().whole();
    let stream = stream_of(&world, B);
    let view = view(&world, B);
    let next = world.machine(B).op().next();
    let reason = Suspicion::BadFrame;
    let take = |stream, frame| effects_of(&world, B, Input::Frame { stream, frame });
    let open = |view| Frame::Open {
        view,
        purpose: StreamPurpose::Resume,
        peer_timeout: PEER_TIMEOUT,
    };

    let again = take(stream, open(view));
    assert_eq!(again, [Effect::FrameAnswer(FrameAnswer::Closed)]);
    for (stream, frame) in [
        (stream, forward(view.next(A), next, Vec::new())),
        (InStream(u64::MAX), open(view.next(A))),
    ] {
        let effects = take(stream, frame);
        assert_eq!(answer_to(&effects), Some(FrameAnswer::Closed));
        assert!(has(&effects, &Event::Suspect { reason }));
    }
}

#[test]
fn the_views_in_a_probe_decide_which_server_continues() {
    let world = World::new().whole();
    let view = view(&world, A);
    let op = world.machine(A).op();
    let higher = PeerState::Primary {
        view: view.next(B),
        op,
    };
    let lower = PeerState::Backup { view, op };
    let probed = |core: &mut Core<Caller>, state| {
        let prober = World::says(PeerState::Starting);
        let stream = InStream(u64::MAX);
        let effects = step(core, world.now, Input::Probe { stream, prober });
        let probe = effects.iter().find_map(|effect| match effect {
            Effect::Probe { probe, .. } => Some(*probe),
            _ => None,
        });
        let probe = probe.expect("it asks");
        let result = ProbeResult::Answered(World::says(state));
        step(core, world.now, Input::Probed { probe, result })
    };
    let steps_down = |effects: &[Effect<Caller>]| {
        let stepped =
            |effect: &Effect<Caller>| matches!(effect, Effect::Event(Event::SteppedDown { .. }));
        effects.iter().any(stepped)
    };
    for server in [A, B] {
        let mut core = world.core(server).clone();
        assert!(steps_down(&probed(&mut core, higher)), "{server}");
        assert_eq!(core.peer_state(), PeerState::Starting);
        let announcement = effects_of(&world, server, Input::ViewAnnounced { view: view.next(B) });
        assert!(steps_down(&announcement), "{server}");
    }
    let mut alone = World::new().whole();
    alone.halt(A);
    alone.run(PEER_TIMEOUT / 100);
    let mut core = alone.core(B).clone();
    let announced = probed(&mut core, lower);
    let view = alone.view(B).expect("B has a view");
    assert!(announced.contains(&Effect::AnnounceView { view }));
    assert!(!steps_down(&announced));
}

#[test]
fn a_client_cannot_keep_alive_or_close_the_session_of_another() {
    let mut world = World::new().whole();
    let mut owner = world.open_session(A, 1);
    let client = ClientId::from_u128(2);
    let session = owner.session;
    let unknown = Err(Refusal::UnknownSession);
    assert_eq!(
        world.answer(A, Request::KeepAlive { client, session }),
        unknown
    );
    assert_eq!(
        world.answer(A, Request::CloseSession { client, session }),
        Ok(Answer::Done)
    );
    assert_eq!(world.answer(A, owner.lock("x")), Ok(Answer::Call(true)));
    let client = owner.id;
    let session = SessionId(session.0 + 1);
    assert_eq!(
        world.answer(A, Request::KeepAlive { client, session }),
        unknown
    );
}

#[test]
fn an_idle_primary_wakes_for_its_heartbeats() {
    let mut world = World::new().whole();
    world.run(PEER_TIMEOUT);
    assert_eq!(world.core(A).peer_timeout(), PEER_TIMEOUT);
    let due = world.core(A).next_wake();
    world.now = due.0;
    world.input(A, Input::Wake);
    assert_eq!(world.wire.iter().filter(|it| is_frame_to(B)(it)).count(), 1);
    world.run_to_rest();
    let next = Now(world.now + PEER_TIMEOUT / 9);
    assert_eq!(world.core(A).next_wake(), next);
}

#[test]
fn only_sessions_that_expire_are_reported() {
    let ttl = Duration::from_mins(1);
    let mut world = World::new().with_time_to_live(ttl).whole();
    world.open_session(A, 1);
    world.run(ttl * 2);
    let expired = world.events(A).iter().filter_map(|event| match event {
        Event::Leader(LeaderEvent::SessionsExpired { count, .. }) => Some(*count),
        _ => None,
    });
    assert_eq!(expired.collect::<Vec<_>>(), [1]);
}
