//! Owners: clerks that own locks for a while, each on a host of its own, which may crash.

use std::num::NonZeroU32;
use std::rc::Rc;
use std::time::Duration;

use lockservice::clerk::Clerk;
use lockservice::inspect::LockMode;
use lockservice::types::LockName;
use lockservice::{AcquireError, CallError, GuardState, LockGuard, LockRequest};
use tokio::time::timeout;

use super::context::{Context, pass};
use super::lock_model::{AcquireAttempt, Held, now};
use super::network::{host, owner_host};
use super::rng::Rng;

/// A lock is retained for up to this many leases.
const RETAINED_LEASES: u32 = 2;

/// The way of asking in which a request has its own time limit.
const WITH_TIME_LIMIT: u64 = 6;

/// How many owners there are, and their workload.
#[derive(Debug, Clone)]
pub(crate) struct Owners {
    pub(crate) count: usize,
    pub(crate) locks: u64,
    pub(crate) lease: Duration,
    /// How long a lock is usually held, in milliseconds.
    pub(crate) hold: u64,
    /// The longest pause between two requests, in milliseconds.
    pub(crate) pause: u64,
    pub(crate) hedge_delay: Duration,
    /// One step in this many breaks a lock instead; 0 for none.
    pub(crate) breaks: u64,
    /// One grant in this many is retained; 0 for none.
    pub(crate) retains: u64,
    /// How many of them are HTTP clients.
    pub(crate) over_http: usize,
    /// Whether most requests have a time limit near the time of their grant.
    pub(crate) are_impatient: bool,
}

impl Owners {
    /// A run without owned locks.
    pub(crate) const NONE: Self = Self {
        count: 0,
        locks: 0,
        lease: Duration::ZERO,
        hold: 0,
        pause: 0,
        hedge_delay: Duration::ZERO,
        breaks: 0,
        retains: 0,
        over_http: 0,
        are_impatient: false,
    };

    pub(crate) fn names(&self) -> impl Iterator<Item = String> {
        (0..self.locks).map(name)
    }

    /// Returns how long a lock can stay held after its owner has gone.
    pub(crate) fn longest_stay(&self) -> Duration {
        if self.retains == 0 {
            return self.lease;
        }
        // A failover adds 25 % of the remaining retention. Adding 50 % allows for several
        // failovers.
        self.lease * RETAINED_LEASES * 3 / 2
    }

    pub(crate) fn lease_millis(&self) -> u64 {
        u64::try_from(self.lease.as_millis()).expect("it is short")
    }
}

pub(crate) fn name(number: u64) -> String {
    format!("owned-{number}")
}

pub(crate) fn lock_name(name: String) -> LockName {
    LockName::new(name).expect("a name")
}

/// Runs one owner until the run closes. Now and then it leaves, and returns as a new client.
pub(crate) async fn run(
    context: Context,
    number: usize,
    owners: Owners,
    mut rng: Rng,
) -> turmoil::Result {
    while !context.is_over() {
        if number < owners.over_http {
            super::http::session(&context, number, &owners, rng.fork()).await;
            continue;
        }
        let builder = context
            .clerk(&owner_host(number))
            .hedge_delay(owners.hedge_delay)
            .lease(owners.lease);
        let clerk = match builder.connect().await {
            Ok(clerk) => clerk,
            Err(error) => {
                context.report_violation(format!("owner {number} cannot connect: {error}"));
                break;
            }
        };
        let owner = Owner {
            context: context.clone(),
            number,
            clerk: clerk.clone(),
            owners: owners.clone(),
            rng: rng.fork(),
            has_given_up: false,
        };
        let requests = if rng.one_in(3) {
            u64::MAX
        } else {
            rng.within(3..20)
        };
        owner.work(requests).await;
        if rng.one_in(2) {
            clerk.close().await;
        }
    }
    context.note_owner_gone(number);
    Ok(())
}

struct Owner {
    context: Context,
    number: usize,
    clerk: Clerk,
    owners: Owners,
    rng: Rng,
    /// Whether an abandoned queue entry of this clerk may remain.
    has_given_up: bool,
}

impl Owner {
    async fn work(mut self, requests: u64) {
        for _ in 0..requests {
            if self.context.is_over() {
                return;
            }
            let breaks = self.owners.breaks;
            let done = if breaks > 0 && self.rng.one_in(breaks) {
                self.break_one().await
            } else {
                self.request().await
            };
            if let Err(wrong) = done {
                self.context.report_violation(wrong);
            }
            pass(self.rng.millis(0..self.owners.pause)).await;
        }
    }

    /// Chooses the next request, and what the model records of it.
    fn wish(&mut self) -> (LockRequest, AcquireAttempt) {
        let name = name(self.rng.within(0..self.owners.locks));
        let request = self.clerk.request(&name);
        let [two, four] = [2, 4].map(|most| NonZeroU32::new(most).expect("not zero"));
        let has_value = self.rng.one_in(3);
        let request = if has_value {
            request.value("0")
        } else {
            request
        };
        let mut weight = 1;
        let (request, mode) = match self.rng.within(0..9) {
            0 | 1 => (request.shared(), LockMode::Shared),
            2 => (request.permits(two.get()), LockMode::Permits(two)),
            3..6 => {
                weight = self.rng.pick(&[1, 2, 3, 4]);
                (
                    request.permits(four.get()).weight(weight),
                    LockMode::Permits(four),
                )
            }
            _ => (request, LockMode::Exclusive),
        };
        let name = lock_name(name);
        let asked = AcquireAttempt {
            owner: self.number,
            at: now(),
            after: self.context.model().highest(&name),
            mode,
            weight,
            has_value,
            is_only: !self.has_given_up,
        };
        (request, asked)
    }

    async fn request(&mut self) -> Result<(), String> {
        let (request, mut asked) = self.wish();
        let mut limit = self.rng.millis(0..self.owners.lease_millis());
        let mut way = self.rng.within(0..10);
        if self.owners.are_impatient && way > 0 {
            limit = self
                .rng
                .millis(0..self.owners.hold * self.owners.count as u64);
            way = WITH_TIME_LIMIT;
        }
        let began = asked.at;
        let acquired = match way {
            0..5 => Some(self.wait(request.acquire()).await),
            5 => Some(
                request
                    .try_acquire()
                    .await
                    .map(|it| it.acquired().into_iter().collect()),
            ),
            // Within so short a timeout, no server may answer or have room for more calls.
            WITH_TIME_LIMIT => match request.timeout(limit).acquire().await {
                Err(AcquireError::TimedOut { .. } | AcquireError::Unavailable(_)) => None,
                acquired => Some(acquired.map(|guard| vec![guard])),
            },
            7 => {
                asked.mode = LockMode::Exclusive;
                asked.after = None;
                asked.weight = 1;
                asked.has_value = false;
                let all = self.clerk.acquire_all(self.owners.names());
                Some(all.await.map(|guards| guards.into_iter().collect()))
            }
            // This request is cancelled by dropping its future.
            _ => match timeout(limit, request.acquire()).await {
                Err(_) => None,
                Ok(acquired) => Some(acquired.map(|guard| vec![guard])),
            },
        };
        match acquired {
            None => self.has_given_up = true,
            Some(Ok(guards)) => return self.hold(guards, asked).await,
            Some(Err(AcquireError::SessionLost)) => {}
            Some(Err(AcquireError::Ended)) if self.may_have_ended(began) => {
                self.has_given_up = true;
            }
            Some(Err(error)) => {
                let number = self.number;
                return Err(format!("a request of owner {number} failed: {error}"));
            }
        }
        Ok(())
    }

    /// Returns whether a lock that was requested at `asked` may have been broken.
    fn may_have_ended(&self, asked: Duration) -> bool {
        let mut names = self.owners.names().map(lock_name);
        names.any(|name| self.context.model().may_have_ended(&name, asked))
    }

    /// Breaks a lock, by the token of its holder or of an earlier one.
    async fn break_one(&mut self) -> Result<(), String> {
        let name = name(self.rng.within(0..self.owners.locks));
        let Ok(lock) = self.clerk.show(&name).await else {
            return Ok(());
        };
        let model = self.context.model();
        let tokens = lock.entries.iter().filter_map(|place| place.token);
        let mut tokens: Vec<_> = tokens.collect();
        if tokens.is_empty() || self.rng.one_in(8) {
            tokens = Vec::from_iter(model.highest(&lock.name));
        }
        if tokens.is_empty() {
            return Ok(());
        }
        let token = self.rng.pick(&tokens);
        let hedge_delay = if self.rng.one_in(5) {
            self.rng.millis(0..self.owners.lease_millis())
        } else {
            Duration::from_mins(10)
        };
        let asked = model.breaks(&lock.name, token);
        let breaks = self.clerk.break_lock(&name, token, "simulated");
        match timeout(hedge_delay, breaks).await {
            Ok(Ok(was_held)) => model.broke(asked, was_held.is_broken()),
            // The break may or may not have taken effect.
            Err(_) | Ok(Err(CallError::SessionLost)) => Ok(()),
            Ok(Err(error)) => {
                let number = self.number;
                Err(format!("a break of owner {number} failed: {error}"))
            }
        }
    }

    /// Waits without limit: the lock must be granted in the end.
    async fn wait(
        &self,
        acquire: impl Future<Output = Result<LockGuard, AcquireError>>,
    ) -> Result<Vec<LockGuard>, AcquireError> {
        let guard = acquire.await?;
        self.context.note_owner_answer(self.number);
        Ok(vec![guard])
    }

    async fn hold(&mut self, guards: Vec<LockGuard>, asked: AcquireAttempt) -> Result<(), String> {
        for guard in &guards {
            self.context.expiry().belongs(guard.session(), self.number);
        }
        let is_held = |guard: &LockGuard| guard.state() != GuardState::Lost;
        let held = guards.into_iter().filter(is_held);
        let held = held.map(|guard| self.context.model().granted(guard, asked));
        let held: Vec<_> = held.collect::<Result<_, _>>()?;
        let retains = self.owners.retains;
        if let Some(first) = held.first()
            && retains > 0
            && self.rng.one_in(retains)
        {
            self.retain(first).await?;
        }
        if let Some(first) = held.first()
            && self.rng.one_in(3)
        {
            self.publish(first).await?;
        }
        let long_enough = if self.rng.one_in(10) {
            self.rng.millis(0..2 * self.owners.lease_millis())
        } else {
            self.rng.millis(0..self.owners.hold)
        };
        if let Some(first) = held.first() {
            let lost = tokio::select! {
                biased;
                lost = first.guard().lost() => Some(lost),
                () = self.work_under_locks(long_enough) => None,
            };
            if let Some(reason) = lost {
                self.context.model().has_lost(first, reason)?;
            }
        }
        for held in held {
            if self.rng.one_in(2) {
                self.hear_of_break(&held).await?;
            }
            self.give_up(held).await?;
        }
        Ok(())
    }

    /// Changes the value twice, so that a late copy of the first call could undo the second, and
    /// reads it back.
    async fn publish(&self, held: &Held) -> Result<(), String> {
        for value in 1..=2 {
            if held.guard().set_value(value.to_string()).await.is_err() {
                break;
            }
            held.has_value(value);
        }
        pass(Duration::from_millis(10)).await;
        let asked = now();
        match self.clerk.show(held.guard().name()).await {
            Ok(lock) => self.context.model().inspected(lock, asked),
            Err(_) => Ok(()),
        }
    }

    /// Retains a lock for a while, whatever happens to this owner.
    async fn retain(&mut self, held: &Held) -> Result<(), String> {
        let leases = u64::from(RETAINED_LEASES);
        let time = self.rng.millis(1..leases * self.owners.lease_millis());
        let asked = now();
        self.context.expiry().retains(held.guard().session(), time);
        match held.guard().retain(time).await {
            Ok(()) => held.is_retained(asked, time),
            Err(error) => self.context.model().is_not_retained(held, &error)?,
        }
        Ok(())
    }

    /// Works for `long_enough`, and longer while it is cut off, so that the model sees until when
    /// the guard says "held".
    async fn work_under_locks(&self, long_enough: Duration) {
        pass(long_enough).await;
        let me = owner_host(self.number);
        let faults = self.context.faults();
        let is_cut_off = || {
            let mut servers = self.context.servers().ids();
            servers.all(|server| faults.is_silent(&me, host(server)))
        };
        while is_cut_off() {
            pass(Duration::from_millis(5)).await;
        }
    }

    /// Checks that the holder of a broken lock learns of it within a lease after its last cut.
    /// During a cut, its other server may confirm a renewal, and fail before the next poll.
    async fn hear_of_break(&self, held: &Held) -> Result<(), String> {
        let Some(since) = self.context.model().broken_since(held) else {
            return Ok(());
        };
        let name = held.guard().name();
        let lease = self.owners.lease;
        let me = owner_host(self.number);
        let faults = self.context.faults();
        let mut deadline = now() + lease;
        while now() < deadline {
            if let Ok(reason) = timeout(Duration::from_millis(5), held.guard().lost()).await {
                return self.context.model().has_lost(held, reason);
            }
            let mut servers = self.context.servers().ids();
            if servers.any(|server| faults.is_silent(&me, host(server))) {
                deadline = now() + lease;
            }
        }
        Err(format!(
            "{name}: broken by {since:?}, and its holder is not told"
        ))
    }

    async fn give_up(&mut self, held: Rc<Held>) -> Result<(), String> {
        let given_up = self.context.model().given_up(held)?;
        if self.rng.one_in(2) {
            return given_up.release(self.context.model()).await;
        }
        Ok(())
    }
}
