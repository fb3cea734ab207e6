use super::*;
use crate::config::MIN_MEMORY;
use crate::machine::{Command, Outcome};
use crate::service::{CallId, Verb};
use crate::types::{ClientId, LockName, OpNumber, Seq, ServerId, SessionId};

fn limits() -> Limits {
    Limits {
        memory: Some(MIN_MEMORY),
        ..Limits::default()
    }
}

/// A machine, and the session of a client that locks and unlocks.
struct Filling {
    machine: Machine,
    session: SessionId,
    seq: u64,
}

impl Filling {
    fn new() -> Self {
        let mut machine = Machine::new(OpNumber(0));
        let client = ClientId::from_u128(1);
        let terms = None;
        let Outcome::Opened(session) =
            machine.apply(&Command::OpenSession { client, terms }, ServerId::A)
        else {
            panic!("a session is opened");
        };
        let seq = 0;
        Self {
            machine,
            session,
            seq,
        }
    }

    fn call(&mut self, verb: Verb, name: &LockName) {
        let seq = Seq(self.seq);
        self.seq += 1;
        let id = CallId {
            client: ClientId::from_u128(1),
            session: self.session,
            seq,
            first_incomplete: seq,
        };
        let name = name.clone();
        let outcome = self
            .machine
            .apply(&Command::Call { id, verb, name }, ServerId::A);
        assert_eq!(outcome, Outcome::Call(true));
    }

    /// Locks until a resource is exhausted. Returns the locks and the resource.
    fn fill(&mut self) -> (Vec<LockName>, Option<Resource>) {
        let mut names = Vec::new();
        loop {
            let text = format!("{:01000}", names.len());
            let name: LockName = text.parse().expect("a good name");
            let growth = footprint::of_lock(&name);
            let lacking = lacking_for_lock(&self.machine, &limits(), growth);
            if lacking.is_some() {
                return (names, lacking);
            }
            self.call(Verb::Lock, &name);
            names.push(name);
        }
    }
}

#[test]
fn locks_are_refused_before_memory_is_short_and_clients_after_that() {
    let mut filling = Filling::new();
    let (names, lacking) = filling.fill();
    assert_eq!(lacking, Some(Resource::Memory));
    let machine = &mut filling.machine;
    let limits = limits();
    assert!(
        names.len() as u64 * 1_000 <= limits.lock_bytes(),
        "{}",
        names.len()
    );
    assert!(machine.footprint() <= limits.lock_bytes());
    // Calls that take no memory still work, and clients can still connect to release locks.
    assert_eq!(lacking_for_lock(machine, &limits, 0), None);
    for client in 2..50 {
        assert_eq!(lacking_for_client(machine, &limits), None, "{client}");
        let client = ClientId::from_u128(client);
        machine.apply(
            &Command::OpenSession {
                client,
                terms: None,
            },
            ServerId::A,
        );
    }
    while lacking_for_client(machine, &limits).is_none() {
        let client = ClientId::from_u128(0);
        machine.apply(
            &Command::OpenSession {
                client,
                terms: None,
            },
            ServerId::A,
        );
        assert!(machine.footprint() <= limits.state_bytes());
    }
    assert_eq!(lacking_for_client(machine, &limits), Some(Resource::Memory));
}

#[test]
fn an_unlocked_lock_frees_its_memory() {
    let mut filling = Filling::new();
    let empty = filling.machine.footprint();
    let (names, _) = filling.fill();
    for name in &names {
        filling.call(Verb::Unlock, name);
    }
    assert_eq!(filling.machine.footprint(), empty);
    assert_eq!(filling.fill().0, names);
}

#[test]
fn a_refusal_is_reported_at_once_and_again_only_after_less_than_70_percent_were_used() {
    let mut filling = Filling::new();
    let mut watermark = UsageWatermark::default();
    for name in 0..70 {
        filling.call(Verb::Lock, &name.to_string().parse().expect("a good name"));
    }
    for (locks, is_reported) in [(100, true), (100, false), (101, true)] {
        let limits = Limits {
            locks,
            ..Limits::default()
        };
        assert_eq!(watermark.note(&filling.machine, &limits, None), None);
        let event = watermark.note(&filling.machine, &limits, Some(Resource::Locks));
        assert_eq!(event.is_some(), is_reported, "70 of {locks}");
    }
}

#[test]
fn a_limit_is_reported_once_when_it_is_close_and_once_when_it_is_reached() {
    let limits = Limits {
        locks: 100,
        ..Limits::default()
    };
    let mut filling = Filling::new();
    let mut watermark = UsageWatermark::default();
    let names: Vec<LockName> = (0..100)
        .map(|n| n.to_string().parse().expect("a good name"))
        .collect();
    let mut notified = Vec::new();
    let mut note = |filling: &Filling, refused| {
        notified.extend(watermark.note(&filling.machine, &limits, refused));
    };
    for name in &names {
        filling.call(Verb::Lock, name);
        note(&filling, None);
    }
    note(&filling, Some(Resource::Calls));
    let resource = Resource::Locks;
    note(&filling, Some(resource));
    note(&filling, Some(resource));
    for name in &names[..31] {
        filling.call(Verb::Unlock, name);
        note(&filling, None);
    }
    for name in &names[..31] {
        filling.call(Verb::Lock, name);
        note(&filling, None);
    }
    let near = LeaderEvent::NearLimit {
        resource,
        percent: 80,
    };
    assert_eq!(
        notified,
        [near.clone(), LeaderEvent::Refusing { resource }, near]
    );
}
