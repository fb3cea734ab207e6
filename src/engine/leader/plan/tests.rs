//! When a leader refuses a weight or a value.

use std::num::NonZeroU32;
use std::time::Duration;

use super::*;
use crate::config::{MIN_MEMORY, Quotas};
use crate::machine::Outcome;
use crate::service::{LockMode, Quota};
use crate::types::{IdentityHash, ServerId};

/// A leader with one session.
struct Fixture {
    machine: Machine,
    /// The machine with only the session. Each request gets a new leader, which would otherwise
    /// scan all earlier locks.
    opened: Machine,
    id: CallId,
    limits: Limits,
    quotas: QuotaTable,
}

impl Fixture {
    fn new() -> Self {
        let mut machine = Machine::default();
        let client = ClientId::from_u128(1).seen_as(Some("app"));
        let terms = Lease::new(Lease::MIN).ok().map(SessionTerms::nameless);
        let open = Command::OpenSession { client, terms };
        let Outcome::Opened(session) = machine.apply(&open, ServerId::A) else {
            panic!("no session");
        };
        Self {
            opened: machine.clone(),
            machine,
            id: CallId {
                client,
                session,
                seq: Seq(0),
                first_incomplete: Seq(0),
            },
            limits: Limits::default(),
            quotas: QuotaTable::default(),
        }
    }

    fn run(&mut self, request: &Request) -> Result<(), Refusal> {
        let context = PlanContext {
            now: Now::default(),
            machine: &self.machine,
            view: View::first(ServerId::A),
            limits: &self.limits,
            quotas: &self.quotas,
        };
        let mut leader = Leader::<()>::new(&self.opened, Duration::from_mins(1), context.now);
        match leader.plan(context, request) {
            Plan::Propose(command) => self.machine.apply(&command, ServerId::A),
            Plan::Read(Err(refusal)) => return Err(refusal),
            plan => panic!("{plan:?}"),
        };
        self.id.seq = self.id.seq.next();
        self.id.first_incomplete = self.id.seq;
        Ok(())
    }

    fn acquire(
        &mut self,
        mode: LockMode,
        weight: u32,
        bytes: Option<usize>,
    ) -> Result<(), Refusal> {
        let attributes = AcquireAttributes {
            weight: weight.try_into().expect("not zero"),
            value: bytes.map(value),
        };
        let options = AcquireOptions { mode, waits: true };
        let name = "x".parse().expect("a name");
        self.run(&Request::acquire(self.id, name, options, attributes))
    }

    fn set_value(&mut self, acquired: u64, bytes: usize) -> Result<(), Refusal> {
        self.run(&Request::SetValue {
            id: self.id,
            acquired: Seq(acquired),
            value: value(bytes),
        })
    }
}

fn value(bytes: usize) -> LockValue {
    LockValue::new("v".repeat(bytes)).expect("a value")
}

#[test]
fn the_first_value_marks_the_state_with_its_version() {
    let mut leader = Fixture::new();
    assert_eq!(leader.acquire(LockMode::Shared, 1, None), Ok(()));
    assert_eq!(leader.machine.required_version(), None);
    assert_eq!(leader.set_value(0, 1), Ok(()));
    assert_eq!(leader.machine.required_version(), Some(13));
}

#[test]
fn a_weight_that_could_never_be_granted_is_refused() {
    let mut leader = Fixture::new();
    let three = LockMode::Permits(3.try_into().expect("not zero"));
    let refused = |weight, permits| Err(Refusal::Overweight { weight, permits });
    assert_eq!(leader.acquire(three, 4, None), refused(4, 3));
    assert_eq!(leader.acquire(LockMode::Exclusive, 2, None), refused(2, 1));
    assert_eq!(leader.acquire(three, 3, None), Ok(()));
}

#[test]
fn values_count_against_the_memory_limit_unless_they_do_not_grow() {
    let mut leader = Fixture::new();
    leader.limits.memory = Some(MIN_MEMORY);
    for _ in 0..2 {
        assert_eq!(leader.acquire(LockMode::Shared, 1, None), Ok(()));
    }
    let most = leader.limits.lock_bytes() / 1_024;
    let full = Err(Refusal::Overloaded(Resource::Memory));
    assert_eq!(
        (0..most).try_for_each(|_| leader.acquire(LockMode::Shared, 1, Some(1_024))),
        full
    );
    assert_eq!(
        (0..2).try_for_each(|call| leader.set_value(call, 1_024)),
        full
    );
    assert!(leader.machine.footprint() <= leader.limits.lock_bytes());
    assert_eq!(leader.set_value(2, 1_024), Ok(()));
}

#[test]
fn an_acquisition_with_a_value_counts_as_a_lock_but_a_new_value_does_not() {
    let mut leader = Fixture::new();
    let quotas = Quotas {
        locks: Some(NonZeroU32::MIN),
        ..Quotas::default()
    };
    leader.quotas = QuotaTable::from_iter([(IdentityHash::of("app"), quotas)]);
    assert_eq!(leader.acquire(LockMode::Shared, 5, Some(1)), Ok(()));
    let used_up = Refusal::Overloaded(Resource::Quota(Quota::Locks(NonZeroU32::MIN)));
    assert_eq!(leader.acquire(LockMode::Shared, 1, Some(1)), Err(used_up));
    leader.limits.locks = 1;
    assert_eq!(leader.set_value(0, 100), Ok(()));
}

impl Fixture {
    fn take(&mut self, name: &str) -> Result<(), Refusal> {
        self.run(&Request::Acquire {
            id: self.id,
            name: name.parse().expect("a name"),
            options: AcquireOptions {
                mode: LockMode::Shared,
                waits: false,
            },
        })
    }

    fn record(&mut self, name: &str) -> Result<(), Refusal> {
        let acquired = self.id.seq;
        self.take(name)?;
        self.run(&Request::Retain {
            id: self.id,
            acquired,
            retention: Retention::new(Retention::MAX).expect("at most a day"),
        })
    }

    /// Begins a job, uses up all room, and returns how many records of the job still fit.
    fn reserve(mut self) -> usize {
        assert_eq!(self.take("job"), Ok(()));
        while self.take(&"x".repeat(LockName::MAX_BYTES)).is_ok() {}
        while self.take("x").is_ok() {}
        assert!(self.take("idle/.once/key").is_err());
        let fits = |key: &u32| self.record(&format!("job/.once/{key}")).is_ok();
        let records = (0..2_000).take_while(fits).count();
        assert!(self.machine.footprint() < self.limits.state_bytes());
        records
    }
}

#[test]
fn only_the_records_of_running_jobs_exceed_a_limit_and_only_by_the_reserve() {
    let mut few_locks = Fixture::new();
    few_locks.limits.locks = 2;
    assert_eq!(few_locks.reserve(), 1_024);

    let mut little_memory = Fixture::new();
    little_memory.limits.memory = Some(MIN_MEMORY);
    assert!((1..1_024).contains(&little_memory.reserve()));

    let mut small_quota = Fixture::new();
    let quotas = Quotas {
        locks: NonZeroU32::new(3),
        ..Quotas::default()
    };
    small_quota.quotas = QuotaTable::from_iter([(IdentityHash::of("app"), quotas)]);
    assert_eq!(small_quota.reserve(), 3);
}
