//! Sequences of commands for property tests. They are short and use few names, so that they
//! interact.

use proptest::collection::vec;
use proptest::prelude::*;

use super::*;
use crate::service::LockMode;
use crate::types::{ClientAddress, LockValue, SessionName};

/// Commands for a machine that starts at op 0.
pub(super) fn commands() -> impl Strategy<Value = Vec<Command>> {
    vec(step(), 1..60).prop_map(|steps| {
        let mut opened = Vec::new();
        let mut commands = Vec::new();
        for step in steps {
            let command = step.command(&opened);
            commands.push(command);
            if let Some(Command::OpenSession { client, .. }) = commands.last() {
                opened.push((SessionId(commands.len() as u64), *client));
            }
        }
        commands
    })
}

/// What a call does.
#[derive(Debug, Clone)]
enum Action {
    Unowned(Verb),
    Acquire(AcquireOptions),
    AcquireWith(AcquireOptions, AcquireAttributes),
    /// Sets the value of what an earlier call acquired; the number counts back.
    SetValue(u64, LockValue),
    /// Releases what an earlier call acquired; the number counts back.
    Release(u64),
    Break(Token),
    /// Retains what an earlier call acquired; the number counts back.
    Retain(u64, Retention),
}

/// Who sends a command about a session.
#[derive(Debug, Clone, Copy)]
enum Sender {
    /// The client that opened it.
    Owner,
    /// Another client.
    Stranger,
    /// The client's id, by somebody with this identity.
    Identity(usize),
}

/// The identities of clients.
const IDENTITIES: [Option<&str>; 3] = [None, Some("one"), Some("other")];

/// A command that names its session by an index into those opened before.
#[derive(Debug, Clone)]
enum Step {
    Open {
        client: u8,
        /// The length of its name in bytes, and the outer session, as a number of ops before this
        /// one.
        terms: Option<(usize, u64)>,
    },
    Call {
        session: usize,
        sender: Sender,
        numbers: (u64, u64),
        action: Action,
        lock: u8,
    },
    Close {
        session: usize,
        sender: Sender,
    },
    Expire {
        session: usize,
        seen: u64,
    },
    Clock(u64),
    Tick(u64),
    RaiseTokens(Token),
    Elapse(Token, Retention),
}

impl Step {
    fn command(self, opened: &[(SessionId, ClientId)]) -> Command {
        let find = |session: usize, sender| {
            let (number, client) = *opened
                .get(session % opened.len().max(1))
                .unwrap_or(&(SessionId(0), ALICE));
            let client = match sender {
                Sender::Owner => client,
                Sender::Stranger => ClientId::from_u128(99),
                Sender::Identity(identity) => client.seen_as(IDENTITIES[identity]),
            };
            (number, client)
        };
        match self {
            Self::Open { client, terms } => Command::OpenSession {
                client: ClientId::from_u128(client.into()).seen_as(IDENTITIES[usize::from(client)]),
                terms: terms.map(|(bytes, before)| {
                    let text = "x".repeat(bytes);
                    let last = opened.last().map_or(0, |(number, _)| number.0);
                    Arc::new(SessionTerms {
                        lease: Lease::new(Lease::MIN).expect("a lease"),
                        name: SessionName::new(text.as_str()).ok(),
                        inside: (last + 2).checked_sub(before).map(SessionId),
                        address: Some(ClientAddress::new(&text)),
                    })
                }),
            },
            Self::Elapse(token, left) => Command::Elapse { token, left },
            Self::Call {
                session,
                sender,
                numbers: (seq, first_incomplete),
                action,
                lock,
            } => {
                let (session, client) = find(session, sender);
                let id = CallId {
                    client,
                    session,
                    seq: Seq(seq),
                    first_incomplete: Seq(first_incomplete),
                };
                let lock = format!("lock-{lock}");
                match action {
                    Action::Unowned(verb) => call(id, verb, &lock),
                    Action::Acquire(how) => Command::Acquire {
                        id,
                        name: name(&lock),
                        options: how,
                    },
                    Action::AcquireWith(options, attributes) => Command::AcquireWith {
                        id,
                        name: name(&lock),
                        options,
                        attributes: attributes.into(),
                    },
                    Action::SetValue(before, value) => Command::SetValue {
                        id,
                        acquired: Seq(seq.saturating_sub(before)),
                        value,
                    },
                    Action::Break(token) => Command::Break {
                        id,
                        name: name(&lock),
                        token,
                        note: None,
                    },
                    Action::Retain(before, retention) => Command::Retain {
                        id,
                        acquired: Seq(seq.saturating_sub(before)),
                        retention,
                    },
                    Action::Release(before) => Command::Release {
                        id,
                        acquired: Seq(seq.saturating_sub(before)),
                        note: None,
                    },
                }
            }
            Self::Close { session, sender } => {
                let (session, client) = find(session, sender);
                Command::CloseSession {
                    client,
                    session,
                    notes: None,
                }
            }
            Self::Expire { session, seen } => Command::Expire {
                session: find(session, Sender::Owner).0,
                seen: Seq(seen),
            },
            Self::Tick(time) => Command::Tick {
                time: UnixTime(time),
            },
            Self::RaiseTokens(above) => Command::RaiseTokens { above },
            Self::Clock(time) => Command::Clock {
                time: UnixTime(time),
            },
        }
    }
}

fn step() -> impl Strategy<Value = Step> {
    let session = 0..4_usize;
    let sender = prop_oneof![
        30 => Just(Sender::Owner),
        1 => Just(Sender::Stranger),
        3 => (0..IDENTITIES.len()).prop_map(Sender::Identity),
    ];
    let call = (
        session.clone(),
        sender.clone(),
        numbers(),
        action(),
        0..3_u8,
    );
    let terms = prop::option::weighted(0.7, (0..300_usize, 0..6_u64));
    let open = (0..3_u8, terms);
    prop_oneof![
        3 => open.prop_map(|(client, terms)| Step::Open { client, terms }),
        1 => (token(), retention()).prop_map(|(token, left)| Step::Elapse(token, left)),
        20 => call.prop_map(|(session, sender, numbers, action, lock)| Step::Call {
            session,
            sender,
            numbers,
            action,
            lock,
        }),
        1 => (session.clone(), sender)
            .prop_map(|(session, sender)| Step::Close { session, sender }),
        1 => prop_oneof![
            6 => (0..4_u64).prop_map(Step::Clock),
            1 => (0..4_u64).prop_map(Step::Tick),
            1 => (0..99_u64).prop_map(|above| Step::RaiseTokens(Token(above))),
        ],
        1 => (session, number()).prop_map(|(session, seen)| Step::Expire { session, seen }),
    ]
}

fn action() -> impl Strategy<Value = Action> {
    let permits = (1..6_u32).prop_map(|most| LockMode::Permits(most.try_into().expect("not zero")));
    let mode =
        prop_oneof![2 => Just(LockMode::Exclusive), 1 => Just(LockMode::Shared), 2 => permits];
    let how =
        (mode, prop::bool::weighted(0.8)).prop_map(|(mode, waits)| AcquireOptions { mode, waits });
    let weight = prop_oneof![9 => 1..4_u32, 1 => Just(u32::MAX)];
    let attributes =
        (how.clone(), weight, prop::option::of(value())).prop_map(|(how, weight, value)| {
            let weight = weight.min(how.mode.most_holders());
            let weight = weight.try_into().expect("not zero");
            Action::AcquireWith(how, AcquireAttributes { weight, value })
        });
    prop_oneof![
        3 => attributes,
        2 => (0..4_u64, value()).prop_map(|(before, value)| Action::SetValue(before, value)),
        1 => prop_oneof![Just(Verb::Lock), Just(Verb::Unlock)].prop_map(Action::Unowned),
        2 => how.prop_map(Action::Acquire),
        2 => (0..4_u64).prop_map(Action::Release),
        2 => token().prop_map(Action::Break),
        2 => (0..4_u64, retention()).prop_map(|(before, time)| Action::Retain(before, time)),
    ]
}

fn value() -> impl Strategy<Value = LockValue> {
    prop_oneof![0..4_usize, Just(LockValue::MAX_BYTES)]
        .prop_map(|bytes| LockValue::new("v".repeat(bytes)).expect("a value"))
}

fn token() -> impl Strategy<Value = Token> {
    (1..30_u64).prop_map(Token)
}

fn retention() -> impl Strategy<Value = Retention> {
    prop_oneof![Just(0), 1..4_u32, Just(86_400_000)]
        .prop_map(|millis| millis.try_into().expect("a day at most"))
}

/// The numbers of a call, rarely ones that no correct client sends.
fn numbers() -> impl Strategy<Value = (u64, u64)> {
    (number(), number(), prop::bool::weighted(0.05)).prop_map(|(one, other, is_odd)| {
        let seq = one.max(other);
        let first_incomplete = one.min(other);
        if is_odd {
            (first_incomplete, seq)
        } else {
            (seq, first_incomplete)
        }
    })
}

/// A sequence number: mostly small, sometimes at an edge.
fn number() -> impl Strategy<Value = u64> {
    prop_oneof![
        30 => 0..8_u64,
        1 => CALL_WINDOW - 2..CALL_WINDOW + 8,
        1 => u64::MAX - 2..=u64::MAX,
    ]
}
