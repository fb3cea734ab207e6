//! How `lockc run` and `lockc acquire` ask for a lock. The short options are those of flock(1).

use std::future::pending;
use std::mem;
use std::num::NonZeroU32;
use std::time::Duration;

use clap::Args;
use futures::future::join_all;
use tokio::time::{Instant, sleep, timeout_at};

use super::lazy_client::Failure;
use super::outage::{JobTimes, OutagePolicy};
use super::{nesting, waiting};
use crate::exit::{Exit, complain};
use crate::options;
use lockservice::clerk::{AcquireError, Clerk, LockGuard, LockRequest, Unavailable};
use lockservice::inspect::LockMode;
use lockservice::types::{LockName, LockValue, SessionId};

/// The exit code if others hold the lock, as for flock(1).
const CONFLICT: u8 = 1;

/// The shortest time to connect, however short the wait for the lock. Twice the default
/// `--peer-timeout`: by then, the backup of a dead server answers.
const SHORTEST_CONNECT: Duration = Duration::from_secs(2);

/// The pause between two attempts during an outage. Each of them retries for `--timeout` itself.
const OUTAGE_PAUSE: Duration = Duration::from_millis(250);

/// The mode of a request, and how long it waits.
#[derive(Debug, Args)]
#[expect(clippy::struct_excessive_bools, reason = "each is an option")]
pub(super) struct RequestOptions {
    /// Fail immediately if others hold the lock
    #[arg(short, long, conflicts_with = "wait")]
    pub(super) nonblock: bool,
    /// Fail if the lock is not granted within this many seconds; default: no limit
    ///
    /// `0.5`, or a duration: `500ms`. A waiter in the queue also waits through outages until then.
    #[arg(
        short,
        long,
        value_name = "SECS",
        value_parser = options::span,
        allow_hyphen_values = true
    )]
    pub(super) wait: Option<Duration>,
    /// Acquire a shared lock
    #[arg(short, long)]
    pub(super) shared: bool,
    /// Allow at most N concurrent holders; if requests differ, the smallest number applies
    #[arg(long, value_name = "N", conflicts_with = "shared")]
    pub(super) permits: Option<NonZeroU32>,
    /// Take N of the permits instead of one
    #[arg(
        long,
        value_name = "N",
        requires = "permits",
        conflicts_with = "shared"
    )]
    weight: Option<NonZeroU32>,
    /// Publish this text with the lock, such as an address: up to 1,024 bytes
    #[arg(long, value_name = "TEXT")]
    pub(super) value: Option<LockValue>,
    /// Exit with this code if others hold the lock; default: 1
    ///
    /// A command under the lock may exit with 1 too. With 0, a held lock is not a failure, and
    /// nothing is printed.
    #[arg(short = 'E', long, value_name = "CODE", allow_negative_numbers = true)]
    conflict_exit_code: Option<u8>,
    /// Print the holder on stderr after a short wait, and the time waited at the grant
    #[arg(long)]
    verbose: bool,
    /// The session that this program runs inside
    #[arg(long, env = "LOCK_SESSION", hide = true, default_value = "")]
    outer: Outer,
    /// Whether the user has set `--timeout`.
    #[arg(skip)]
    pub(super) has_timeout: bool,
}

/// The session that this program runs inside, if any.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Outer(pub(super) Option<SessionId>);

impl From<&str> for Outer {
    /// Parses the session number that `lockc run` sets. Any other value is ignored.
    fn from(text: &str) -> Self {
        Self(text.parse().ok().map(SessionId))
    }
}

/// How long one attempt may wait in the queue.
#[derive(Debug, Clone, Copy)]
pub(super) enum QueueTime {
    Zero,
    AtMost(Duration),
    Unlimited,
}

impl QueueTime {
    /// Asks once for the lock of `request`. Returns none if others hold it.
    pub(super) async fn acquire(
        self,
        request: LockRequest,
    ) -> Result<Option<LockGuard>, AcquireError> {
        match self {
            Self::Zero => Ok(request.try_acquire().await?.acquired()),
            Self::AtMost(left) => request.queue_timeout(left).acquire().await.map(Some),
            Self::Unlimited => request.acquire().await.map(Some),
        }
    }
}

/// Why a lock was neither granted nor found held.
#[derive(Debug, thiserror::Error)]
pub(super) enum RequestError {
    #[error("--weight {weight} must not exceed --permits {permits}")]
    Overweight { weight: u32, permits: u32 },
    #[error("{name} is held around this command, by session {holder}: it would wait for itself")]
    WaitsForItself { name: LockName, holder: SessionId },
    #[error(transparent)]
    Failed(#[from] Failure),
}

impl RequestError {
    pub(super) const fn exit(&self) -> Exit {
        match self {
            Self::Overweight { .. } | Self::WaitsForItself { .. } => Exit::Usage,
            Self::Failed(failure) => failure.exit(),
        }
    }
}

impl RequestOptions {
    /// The options of an exclusive request that waits for at most `wait`.
    pub(super) fn exclusive(wait: Option<Duration>, has_timeout: bool) -> Self {
        Self {
            nonblock: false,
            wait,
            shared: false,
            permits: None,
            weight: None,
            value: None,
            conflict_exit_code: None,
            verbose: false,
            outer: Outer(nesting::outer_session()),
            has_timeout,
        }
    }

    /// The exit code if others hold the lock.
    pub(super) fn conflict_exit_code(&self) -> u8 {
        self.conflict_exit_code.unwrap_or(CONFLICT)
    }

    /// The session that this program runs inside, if any.
    pub(super) const fn outer(&self) -> Option<SessionId> {
        self.outer.0
    }

    /// Returns the request for the lock `name`, with the mode and the value.
    pub(super) fn request(&self, clerk: &Clerk, name: &LockName) -> LockRequest {
        let mut request = clerk.request(name);
        if self.shared {
            request = request.shared();
        }
        if let Some(permits) = self.permits {
            request = request.permits(permits.get()).weight(self.weight());
        }
        if let Some(value) = &self.value {
            request = request.value(value.as_str());
        }
        request
    }

    /// Acquires one of `names`, which are at least one, by `attempt`. Shows on a terminal what it
    /// waits for. Returns none if no lock was granted in time, counted from `begun`.
    ///
    /// # Cancel safety
    ///
    /// Safe.
    pub(super) async fn acquire<T>(
        &self,
        clerk: &Clerk,
        names: &[LockName],
        begun: Instant,
        job: Option<JobTimes>,
        attempt: impl AsyncFn(QueueTime) -> Result<Option<T>, AcquireError>,
    ) -> Result<Option<T>, RequestError> {
        let weight = self.weight();
        let permits = self.mode().most_holders();
        if weight > permits {
            return Err(RequestError::Overweight { weight, permits });
        }
        let deadline = self.wait.and_then(|wait| begun.checked_add(wait));
        let attempts = self.attempts(clerk, deadline, job, attempt);
        tokio::select! {
            biased;
            acquired = attempts => Ok(acquired.map_err(Failure::from)?),
            never = waiting::tell(clerk, names, self.verbose) => match never {},
            holder = self.held_around(clerk, names) => Err(RequestError::WaitsForItself {
                name: names[0].clone(),
                holder,
            }),
        }
    }

    async fn attempts<T>(
        &self,
        clerk: &Clerk,
        deadline: Option<Instant>,
        job: Option<JobTimes>,
        attempt: impl AsyncFn(QueueTime) -> Result<Option<T>, AcquireError>,
    ) -> Result<Option<T>, AcquireError> {
        let mut policy = OutagePolicy::new(deadline, job);
        let wait = async || attempt(self.queue_time(deadline)).await;
        let first = async {
            if let Some(limit) = self.connect_limit() {
                clerk.connect_within(limit).await?;
            }
            wait().await
        };
        let mut outcome = first.await;
        let mut has_warned = false;
        loop {
            outcome = match outcome {
                Err(AcquireError::TimedOut { .. }) => return Ok(None),
                // The request has lost its place in the queue, so it queues again.
                Err(AcquireError::SessionLost | AcquireError::Ended) => {
                    policy.note_lost(Instant::now());
                    wait().await
                }
                Err(AcquireError::Unavailable(reason @ Unavailable::Unanswered { after, .. }))
                    if reason.is_outage() =>
                {
                    let Some(end) = policy.retry_until(Instant::now(), after) else {
                        return Err(reason.into());
                    };
                    // A wrong address looks like an outage, and the wait may last for hours.
                    if !mem::replace(&mut has_warned, true) {
                        complain("lockc", &format!("warning: still trying: {reason}"));
                    }
                    // The retry does not wait in the queue, because it runs under the deadline for
                    // the outage, and a normal wait for the lock may last beyond that deadline.
                    let tried = async {
                        sleep(OUTAGE_PAUSE).await;
                        attempt(QueueTime::Zero).await
                    };
                    match timeout_at(end, tried).await.map_err(|_| reason)? {
                        Ok(None) => {
                            policy.note_contact();
                            wait().await
                        }
                        tried => tried,
                    }
                }
                outcome => return outcome,
            };
        }
    }

    fn queue_time(&self, deadline: Option<Instant>) -> QueueTime {
        match deadline.map(|it| it.saturating_duration_since(Instant::now())) {
            None if !self.nonblock => QueueTime::Unlimited,
            None | Some(Duration::ZERO) => QueueTime::Zero,
            Some(left) => QueueTime::AtMost(left),
        }
    }

    /// Waits until it is certain that this program would wait for itself, for each of `names`.
    /// Returns the ancestor session that holds the first of the locks.
    async fn held_around(&self, clerk: &Clerk, names: &[LockName]) -> SessionId {
        if self.outer().is_none() || self.nonblock || self.wait == Some(Duration::ZERO) {
            return pending().await;
        }
        let mode = self.mode();
        let weight = self.weight();
        let names = names.iter().map(LockName::as_str);
        join_all(names.map(|name| nesting::held_around(clerk, name, mode, weight))).await[0]
    }

    /// Reports the grant of the lock `name`, with `--verbose`.
    pub(super) fn report_grant(&self, name: &LockName, begun: Instant) {
        if self.verbose {
            let waited = begun.elapsed().as_secs_f64();
            complain("lockc", &format!("acquired {name} after {waited:.3}s"));
        }
    }

    /// Reports that no lock was granted, unless the exit code for a conflict is 0. `outcome` states
    /// the consequence, and begins the message.
    pub(super) async fn refuse(&self, clerk: &Clerk, names: &[LockName], outcome: &str) -> Exit {
        let code = self.conflict_exit_code();
        if code != 0 {
            let is_chosen = self.conflict_exit_code.is_some();
            let refusal = waiting::refusal(clerk, names, code, is_chosen).await;
            complain("lockc", &format!("{outcome}: {refusal}"));
        }
        Exit::Code(code)
    }

    /// How long to try to connect: not much longer than to wait for the lock, unless the user has
    /// set a timeout. Later steps always get the whole timeout, as the lock may be granted by then.
    fn connect_limit(&self) -> Option<Duration> {
        let wait = self.nonblock.then_some(Duration::ZERO).or(self.wait)?;
        (!self.has_timeout).then(|| wait.max(SHORTEST_CONNECT))
    }

    const fn mode(&self) -> LockMode {
        match self.permits {
            Some(permits) => LockMode::Permits(permits),
            None if self.shared => LockMode::Shared,
            None => LockMode::Exclusive,
        }
    }

    fn weight(&self) -> u32 {
        self.weight.map_or(1, NonZeroU32::get)
    }
}
