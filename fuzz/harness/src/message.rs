//! The messages of a hostile client or a false peer: well-formed frames, and damaged ones.

use std::num::{NonZeroU8, NonZeroU32};
use std::sync::Arc;
use std::time::Duration;

use arbitrary::{Arbitrary, Unstructured};
use lockservice::inspect::LockMode;
use lockservice::internals::engine::pair::protocol::{
    Frame, PeerInfo, PeerState, ReplicationRequest, StreamPurpose,
};
use lockservice::internals::machine::Command;
use lockservice::internals::service::{AcquireAttributes, Verb};
use lockservice::protocol::{AcquireOptions, CallId, Cursor, Revision, SessionTerms};
use lockservice::service::{LockServiceRequest, Request};
use lockservice::types::{
    ClientAddress, ClientId, ClusterId, Digest, Lease, LockName, LockValue, OpNumber, Retention,
    Seq, ServerId, SessionId, SessionName, Token, UnixTime, View,
};
use serde::Serialize;

use super::request::AnyRequest;

/// What any client can find out, and a hostile one may use.
#[derive(Debug)]
pub struct Known {
    /// Its own id.
    pub client: ClientId,
    /// A session that it has opened.
    pub session: SessionId,
    /// The id of the pair.
    pub cluster: ClusterId,
    /// The current view.
    pub view: View,
    /// The last operation.
    pub op: OpNumber,
}

/// Turns random bytes into a message, as it is sent.
#[must_use]
pub fn message(noise: &[u8], known: &Known) -> Vec<u8> {
    let message = Message::arbitrary_take_rest(Unstructured::new(noise));
    message.expect("any bytes will do").bytes(known)
}

/// What is sent on a connection after its preface.
#[derive(Debug, Arbitrary)]
pub(crate) enum Message {
    Bytes(Vec<u8>),
    Framed(Vec<u8>),
    /// A length, and nothing after it.
    Head(u32),
    Cancel(u8),
    Request {
        deadline: Deadline,
        number: u8,
        method: Method,
        /// Replaces one byte of the frame.
        damage: Option<(u16, u8)>,
    },
}

#[derive(Debug, Arbitrary)]
pub(crate) enum Deadline {
    Long,
    Millis(u16),
    Any(u64, u32),
}

#[derive(Debug, Arbitrary)]
pub(crate) enum Method {
    Status,
    Open(AnyClient, AnyTerms),
    Lock(AnyCall, AnyName),
    Unlock(AnyCall, AnyName),
    KeepAlive(AnyClient, AnySession),
    CloseSession(AnyClient, AnySession),
    Probe(AnyPeerState),
    AnnounceView(AnyView),
    OpenStream(AnyView, AnyPurpose, AnyPeerTimeout),
    SnapshotChunk(AnyView, Vec<u8>),
    Forward(AnyView, AnyOp, Vec<AnyCommand>, Option<u64>),
    Join(AnyView, AnyOp),
    Relay(AnyRequest),
    RelayBatch(Vec<AnyRequest>),
    Batch(Vec<AnyRequest>),
    Unknown(u32, Vec<u8>),
    Acquire(AnyCall, AnyName, AnyOptions),
    Release(AnyCall, AnySeq),
    Poll(AnyClient, AnySession, u64),
    BreakLock(AnyCall, AnyName, u64, String),
    Show(AnyName),
    List(String, u32, Option<AnyName>),
}

#[derive(Debug, Arbitrary)]
pub(crate) enum AnyClient {
    Known,
    Any(u8),
}

/// The lease of a session, or none.
#[derive(Debug, Arbitrary)]
pub(crate) enum AnyTerms {
    None,
    Shortest,
    Millis(u32),
    /// With a name, inside another session.
    Known(u32, String, u64),
}

#[derive(Debug, Clone, Copy, Arbitrary)]
pub(crate) struct AnyOptions {
    /// Below 128: exclusive if even, shared if odd. From 128 on: a number of permits.
    mode: u8,
    /// Odd: it waits. From 128 on, the other bits choose a weight and a value.
    flags: u8,
}

#[derive(Debug, Arbitrary)]
pub(crate) enum AnySession {
    Known,
    Near(i8),
    Any(u64),
}

#[derive(Debug, Arbitrary)]
pub(crate) enum AnySeq {
    Small(u8),
    Large(u8),
    Any(u64),
}

#[derive(Debug, Arbitrary)]
pub(crate) struct AnyCall {
    client: AnyClient,
    session: AnySession,
    seq: AnySeq,
    first_incomplete: AnySeq,
}

#[derive(Debug, Arbitrary)]
pub(crate) enum AnyName {
    Short(u8),
    Long(u16),
    Bytes(Vec<u8>),
}

#[derive(Debug, Arbitrary)]
pub(crate) enum AnyView {
    Same,
    Next(bool),
    Any(u64, bool),
}

#[derive(Debug, Arbitrary)]
pub(crate) enum AnyOp {
    Near(i8),
    Any(u64),
}

#[derive(Debug, Arbitrary)]
pub(crate) enum AnyPeerState {
    Starting,
    Primary(AnyView, AnyOp),
    Backup(AnyView, AnyOp),
}

#[derive(Debug, Arbitrary)]
pub(crate) enum AnyPurpose {
    Form(AnyOp),
    Resume,
    Sync,
}

#[derive(Debug, Arbitrary)]
pub(crate) enum AnyPeerTimeout {
    Right,
    Any(u64, u32),
}

#[derive(Debug, Arbitrary)]
pub(crate) enum AnyCommand {
    Open(AnyClient, AnyTerms),
    Lock(AnyCall, AnyName),
    Unlock(AnyCall, AnyName),
    CloseSession(AnyClient, AnySession),
    Expire(AnySession, AnySeq),
    Acquire(AnyCall, AnyName, AnyOptions),
    Release(AnyCall, AnySeq),
    Break(AnyCall, AnyName, u64),
    Clock(u64),
    /// Retains the lock for so many milliseconds. If that is too long, sets its value.
    Update(AnyCall, AnySeq, u32),
    Elapse(u64, u32),
}

impl Message {
    pub(crate) fn bytes(&self, known: &Known) -> Vec<u8> {
        match self {
            Self::Bytes(bytes) => bytes.clone(),
            Self::Framed(body) => frame(body),
            Self::Head(length) => length.to_be_bytes().to_vec(),
            Self::Cancel(number) => frame(&encode(&(1_u32, TRACE, u64::from(*number)))),
            Self::Request {
                deadline,
                number,
                method,
                damage,
            } => {
                let head = (0_u32, deadline.duration(), TRACE, u64::from(*number));
                let mut body = [encode(&head), method.bytes(known)].concat();
                if let Some((at, byte)) = damage {
                    let at = usize::from(*at) % body.len();
                    body[at] = *byte;
                }
                frame(&body)
            }
        }
    }
}

const TRACE: ([u8; 16], u64, u32) = ([0; 16], 0, 1);

pub(crate) fn frame(body: &[u8]) -> Vec<u8> {
    let length = u32::try_from(body.len()).expect("a small frame");
    [&length.to_be_bytes()[..], body].concat()
}

pub(crate) fn encode(value: &impl Serialize) -> Vec<u8> {
    postcard::to_vec(value).expect("it encodes")
}

impl Deadline {
    /// Returns the duration as it is encoded. Its nanoseconds may exceed a second.
    fn duration(&self) -> (u64, u32) {
        match *self {
            Self::Long => (60, 0),
            Self::Millis(millis) => {
                let wait = Duration::from_millis(millis.into());
                (wait.as_secs(), wait.subsec_nanos())
            }
            Self::Any(seconds, nanoseconds) => (seconds, nanoseconds),
        }
    }
}

impl Method {
    fn bytes(&self, known: &Known) -> Vec<u8> {
        type Client = LockServiceRequest;
        type Peer = ReplicationRequest;
        match self {
            Self::Status => encode(&Client::Status {}),
            Self::Open(client, terms) => encode(&Client::OpenSession {
                client: client.id(known),
                session: terms.session(),
            }),
            Self::Acquire(call, name, options) => encode(&Client::from(Request::acquire(
                call.id(known),
                name.name(),
                options.options(),
                options.attributes(),
            ))),
            Self::Release(call, acquired) => encode(&Client::Release {
                id: call.id(known),
                acquired: Seq(acquired.value()),
            }),
            Self::BreakLock(call, name, token, reason) => encode(&Client::BreakLock {
                id: call.id(known),
                name: name.name().as_str().to_owned(),
                token: Token(*token),
                reason: reason.clone(),
            }),
            Self::Show(name) => encode(&Client::Show {
                name: name.name().as_str().to_owned(),
            }),
            Self::List(prefix, shard, after) => encode(&Client::List {
                prefix: prefix.clone(),
                from: Cursor {
                    shard: *shard,
                    after: after.as_ref().map(AnyName::name),
                },
            }),
            Self::Poll(client, session, since) => encode(&Client::Poll {
                client: client.id(known),
                session: session.number(known),
                since: Revision(*since),
                view: View::first(ServerId::A),
            }),
            Self::Lock(call, name) => lock(0, call.id(known), name),
            Self::Unlock(call, name) => lock(1, call.id(known), name),
            Self::KeepAlive(client, session) => encode(&Client::KeepAlive {
                client: client.id(known),
                session: session.number(known),
            }),
            Self::CloseSession(client, session) => encode(&Client::CloseSession {
                client: client.id(known),
                session: session.number(known),
            }),
            Self::Probe(state) => encode(&Peer::Probe {
                prober: state.peer_info(known),
            }),
            Self::AnnounceView(view) => encode(&Peer::AnnounceView {
                view: view.view(known),
            }),
            Self::OpenStream(view, purpose, peer_timeout) => append(&Frame::Open {
                view: view.view(known),
                purpose: purpose.purpose(known),
                peer_timeout: peer_timeout.peer_timeout(),
            }),
            Self::SnapshotChunk(view, chunk) => {
                let head = (1_u32, 1_u32, view.view(known));
                [encode(&head), chunk.clone()].concat()
            }
            Self::Forward(view, first_op, commands, digest) => append(&Frame::Forward {
                view: view.view(known),
                first_op: first_op.number(known),
                commands: commands
                    .iter()
                    .map(|command| command.command(known))
                    .collect(),
                digest: digest.map(Digest),
            }),
            Self::Join(view, op) => append(&Frame::Join {
                view: view.view(known),
                op: op.number(known),
            }),
            Self::Relay(request) => encode(&Peer::Relay {
                request: request.request(known),
            }),
            Self::RelayBatch(requests) => encode(&Peer::RelayBatch {
                requests: requests.iter().map(|it| it.request(known)).collect(),
            }),
            Self::Batch(requests) => encode(&Client::Batch {
                requests: requests.iter().map(|it| it.request(known)).collect(),
            }),
            Self::Unknown(method, rest) => [encode(method), rest.clone()].concat(),
        }
    }
}

fn append(frame: &Frame) -> Vec<u8> {
    encode(&ReplicationRequest::Append {
        frame: frame.clone(),
    })
}

/// Encodes a call whose name may be invalid, or not UTF-8.
fn lock(verb: u32, id: CallId, name: &AnyName) -> Vec<u8> {
    const LOCK: u32 = 1;
    encode(&(LOCK + verb, id, name.bytes()))
}

impl AnyClient {
    fn id(&self, known: &Known) -> ClientId {
        match self {
            Self::Known => known.client,
            Self::Any(value) => ClientId::from_u128(u128::from(*value)),
        }
    }
}

impl AnySession {
    pub(crate) fn number(&self, known: &Known) -> SessionId {
        SessionId(match *self {
            Self::Known => known.session.0,
            Self::Near(offset) => known.session.0.wrapping_add_signed(offset.into()),
            Self::Any(number) => number,
        })
    }
}

impl AnySeq {
    pub(crate) fn value(&self) -> u64 {
        match *self {
            Self::Small(number) => number.into(),
            Self::Large(below) => u64::MAX - u64::from(below),
            Self::Any(number) => number,
        }
    }
}

impl AnyCall {
    pub(crate) fn id(&self, known: &Known) -> CallId {
        CallId {
            client: self.client.id(known),
            session: self.session.number(known),
            seq: Seq(self.seq.value()),
            first_incomplete: Seq(self.first_incomplete.value()),
        }
    }
}

impl AnyName {
    fn bytes(&self) -> Vec<u8> {
        match self {
            Self::Short(which) => format!("lock-{which}").into_bytes(),
            Self::Long(bytes) => vec![b'x'; usize::from(*bytes)],
            Self::Bytes(bytes) => bytes.clone(),
        }
    }

    /// Returns a valid name, for requests that the library encodes.
    pub(crate) fn name(&self) -> LockName {
        let text = String::from_utf8_lossy(&self.bytes()).into_owned();
        LockName::new(text).unwrap_or_else(|_| "x".parse().expect("a name"))
    }
}

impl AnyView {
    pub(crate) fn view(&self, known: &Known) -> View {
        match *self {
            Self::Same => known.view,
            Self::Next(primary) => View {
                number: known.view.number + 1,
                primary: server(primary),
            },
            Self::Any(number, primary) => View {
                number,
                primary: server(primary),
            },
        }
    }
}

fn server(is_first: bool) -> ServerId {
    if is_first { ServerId::A } else { ServerId::B }
}

impl AnyOp {
    pub(crate) fn number(&self, known: &Known) -> OpNumber {
        OpNumber(match *self {
            Self::Near(offset) => known.op.0.wrapping_add_signed(offset.into()),
            Self::Any(number) => number,
        })
    }
}

impl AnyPeerState {
    pub(crate) fn peer_info(&self, known: &Known) -> PeerInfo {
        PeerInfo {
            served: None,
            state: self.state(known),
            peer_timeout: lockservice::Timing::default().peer_timeout,
            highest: known.op,
            dropped: None,
            limits: lockservice::Limits::default().into(),
        }
    }

    fn state(&self, known: &Known) -> PeerState {
        match self {
            Self::Starting => PeerState::Starting,
            Self::Primary(view, op) => PeerState::Primary {
                view: view.view(known),
                op: op.number(known),
            },
            Self::Backup(view, op) => PeerState::Backup {
                view: view.view(known),
                op: op.number(known),
            },
        }
    }
}

impl AnyPurpose {
    fn purpose(&self, known: &Known) -> StreamPurpose {
        match self {
            Self::Form(base) => StreamPurpose::Form {
                base: base.number(known),
                cluster: ClusterId(1),
            },
            Self::Resume => StreamPurpose::Resume,
            Self::Sync => StreamPurpose::Sync,
        }
    }
}

impl AnyPeerTimeout {
    fn peer_timeout(&self) -> Duration {
        match *self {
            Self::Right => lockservice::Timing::default().peer_timeout,
            Self::Any(seconds, nanoseconds) => Duration::new(seconds >> 8, nanoseconds),
        }
    }
}

impl AnyTerms {
    pub(crate) fn session(&self) -> Option<Arc<SessionTerms>> {
        let lease = self.lease()?;
        Some(match *self {
            Self::Known(_, ref name, inside) => Arc::new(SessionTerms {
                lease,
                name: SessionName::new(name.as_str()).ok(),
                inside: Some(SessionId(inside)),
                address: Some(ClientAddress::new(name)),
            }),
            _ => SessionTerms::nameless(lease),
        })
    }

    fn lease(&self) -> Option<Lease> {
        let millis = match *self {
            Self::None => return None,
            Self::Shortest => return Lease::new(Lease::MIN).ok(),
            Self::Millis(millis) | Self::Known(millis, ..) => millis,
        };
        Lease::new(Duration::from_millis(millis.into())).ok()
    }
}

impl AnyOptions {
    pub(crate) fn options(self) -> AcquireOptions {
        let permits = self.mode.checked_sub(127).and_then(NonZeroU8::new);
        let mode = match permits {
            Some(most) => LockMode::Permits(most.into()),
            None if self.mode % 2 == 1 => LockMode::Shared,
            None => LockMode::Exclusive,
        };
        AcquireOptions {
            mode,
            waits: self.flags % 2 == 1,
        }
    }

    pub(crate) fn attributes(self) -> AcquireAttributes {
        let Some(bits) = self.flags.checked_sub(128).map(u32::from) else {
            return AcquireAttributes::default();
        };
        AcquireAttributes {
            weight: NonZeroU32::new(bits / 2 % 8).unwrap_or(NonZeroU32::MAX),
            value: (bits / 16).checked_sub(1).map(value),
        }
    }
}

impl AnyCommand {
    fn command(&self, known: &Known) -> Command {
        match self {
            Self::Open(client, terms) => Command::OpenSession {
                client: client.id(known),
                terms: terms.session(),
            },
            Self::Acquire(call, name, options) if !options.attributes().is_default() => {
                Command::AcquireWith {
                    id: call.id(known),
                    name: name.name(),
                    options: options.options(),
                    attributes: options.attributes().into(),
                }
            }
            Self::Acquire(call, name, options) => Command::Acquire {
                id: call.id(known),
                name: name.name(),
                options: options.options(),
            },
            Self::Break(call, name, token) => Command::Break {
                id: call.id(known),
                name: name.name(),
                token: Token(*token),
                note: None,
            },
            Self::Release(call, acquired) => Command::Release {
                id: call.id(known),
                acquired: Seq(acquired.value()),
                note: None,
            },
            Self::Lock(call, name) => call_command(call.id(known), Verb::Lock, name),
            Self::Unlock(call, name) => call_command(call.id(known), Verb::Unlock, name),
            Self::CloseSession(client, session) => Command::CloseSession {
                client: client.id(known),
                session: session.number(known),
                notes: None,
            },
            Self::Expire(session, seen) => Command::Expire {
                session: session.number(known),
                seen: Seq(seen.value()),
            },
            Self::Update(call, acquired, number) => {
                let id = call.id(known);
                let acquired = Seq(acquired.value());
                match Retention::try_from(*number) {
                    Ok(retention) => Command::Retain {
                        id,
                        acquired,
                        retention,
                    },
                    Err(_) => Command::SetValue {
                        id,
                        acquired,
                        value: value(*number),
                    },
                }
            }
            Self::Elapse(token, left) => Command::Elapse {
                token: Token(*token),
                left: retention(*left),
            },
            Self::Clock(time) => Command::Clock {
                time: UnixTime(*time),
            },
        }
    }
}

pub(crate) fn value(choice: u32) -> LockValue {
    let bytes = [0, 1, 20, LockValue::MAX_BYTES][choice as usize % 4];
    LockValue::new("\n".repeat(bytes)).expect("it is not too long")
}

pub(crate) fn retention(millis: u32) -> Retention {
    Retention::try_from(millis).unwrap_or_default()
}

fn call_command(id: CallId, verb: Verb, name: &AnyName) -> Command {
    let name = name.name();
    Command::Call { id, verb, name }
}
