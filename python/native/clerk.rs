//! The clerk.

use std::collections::HashMap;
use std::ffi::OsString;
use std::sync::Mutex;

use lockservice::inspect::{EndedGrant, RunOutcome};
use lockservice::internals::poison::locked;
use lockservice::types::Lease;
use lockservice::{ClerkBuilder, ConnectError, InspectError, LockMode, QueueEntryInfo, Ticket};
use pyo3::prelude::*;

use crate::call::Call;
use crate::failure::Failure;
use crate::guard::{Guard, Kind};
use crate::process::{Local, Process};
use crate::request::{self, Occasion, Schedule, Terms};
use crate::stop::StopFlag;
use crate::wait::{Wait, duration};

/// The checked settings of a client. Unlike a clerk, they need no runtime.
#[pyclass(frozen, module = "lockservice._native")]
pub(crate) struct Settings(Local<ClerkBuilder>);

#[pymethods]
impl Settings {
    #[new]
    #[expect(clippy::needless_pass_by_value, reason = "PyO3 creates the map")]
    fn new(variables: HashMap<String, OsString>, lease: f64) -> Result<Self, Failure> {
        let builder = ClerkBuilder::from_variables(|name| variables.get(name).cloned())?;
        Lease::new(duration(lease)).map_err(ConnectError::from)?;
        Ok(Self(Local::new(builder.lease(duration(lease)))))
    }

    #[getter]
    fn is_inherited(&self) -> bool {
        self.0.get().is_err()
    }
}

/// The client of one process.
#[pyclass(frozen, module = "lockservice._native")]
pub(crate) struct Clerk {
    clerk: Local<lockservice::Clerk>,
    stop: Local<StopFlag>,
}

impl Clerk {
    fn stoppable(&self, call: Call) -> PyResult<Call> {
        call.until(self.stop.get()?.clone())
    }
}

#[pymethods]
impl Clerk {
    #[new]
    fn new(py: Python<'_>, settings: &Settings) -> PyResult<Self> {
        let builder = settings.0.get()?.clone();
        let context = Process::current(py)?.runtime.enter();
        let clerk = builder.connect_lazily();
        drop(context);
        Ok(Self {
            clerk: Local::new(clerk.map_err(Failure::from)?),
            stop: Local::new(StopFlag::default()),
        })
    }

    #[getter]
    fn is_inherited(&self) -> bool {
        self.clerk.get().is_err()
    }

    fn acquire(
        &self,
        terms: Terms,
        blocking: bool,
        wait: Option<f64>,
        at_most: Option<f64>,
        campaigns: bool,
    ) -> PyResult<Call> {
        self.stoppable(request::one(
            self.clerk.get()?,
            terms,
            Wait::of_acquire(blocking, wait),
            at_most,
            campaigns,
        ))
    }

    fn acquire_any(
        &self,
        names: Vec<String>,
        blocking: bool,
        wait: Option<f64>,
        at_most: Option<f64>,
    ) -> PyResult<Call> {
        self.stoppable(request::any(
            self.clerk.get()?,
            names,
            Wait::of_acquire(blocking, wait),
            at_most,
        ))
    }

    fn acquire_all(
        &self,
        names: Vec<String>,
        is_shared: bool,
        permits: Option<u32>,
        blocking: bool,
        wait: Option<f64>,
        at_most: Option<f64>,
    ) -> PyResult<Call> {
        let wait = Wait::of_acquire(blocking, wait);
        self.stoppable(request::all(
            self.clerk.get()?,
            names,
            is_shared,
            permits,
            wait,
            at_most,
        ))
    }

    fn once(
        &self,
        name: String,
        occasion: Occasion,
        schedule: Schedule,
        wait: Option<f64>,
        at_most: Option<f64>,
    ) -> PyResult<Call> {
        self.stoppable(request::once(
            self.clerk.get()?,
            name,
            occasion,
            schedule,
            Wait::new(wait),
            at_most,
        ))
    }

    fn acquire_ticket(&self, terms: Terms, wait: Option<f64>, lease: f64) -> PyResult<Call> {
        self.stoppable(request::ticket(
            self.clerk.get()?,
            terms,
            Wait::new(wait),
            duration(lease),
        ))
    }

    #[expect(clippy::needless_pass_by_value, reason = "PyO3 creates the list")]
    fn acquire_any_ticket(
        &self,
        names: Vec<String>,
        value: Option<String>,
        wait: Option<f64>,
        lease: f64,
    ) -> PyResult<Call> {
        let clerk = self.clerk.get()?;
        let wait = Wait::new(wait);
        let lease = duration(lease);
        self.stoppable(request::any_ticket(clerk, &names, value, wait, lease))
    }

    fn renew_ticket(&self, secret: &str) -> PyResult<Call> {
        let clerk = self.clerk.get()?.clone();
        let ticket = ticket(secret)?;
        Ok(Call::new(async move {
            Ok(clerk.renew_ticket(&ticket).await?.0)
        }))
    }

    fn release_ticket(&self, secret: &str) -> PyResult<Call> {
        let clerk = self.clerk.get()?.clone();
        let ticket = ticket(secret)?;
        Ok(Call::new(async move {
            Ok(clerk.release_ticket(&ticket).await?)
        }))
    }

    fn resume_ticket(&self, secret: &str) -> PyResult<Call> {
        let clerk = self.clerk.get()?.clone();
        let ticket = ticket(secret)?;
        Ok(Call::new(async move {
            let guard = clerk.resume_ticket(&ticket).await?;
            Ok(Guard::new(clerk, Kind::Ticket(guard)))
        }))
    }

    fn show(&self, name: String) -> PyResult<Call> {
        let clerk = self.clerk.get()?.clone();
        Ok(Call::new(async move {
            let lock = clerk.show(name).await?;
            let holders = entries(lock.holders());
            let queue = entries(lock.queue());
            Ok((lock.is_unowned, holders, queue, lock.waiters))
        }))
    }

    fn history(&self, prefix: String) -> PyResult<Call> {
        let clerk = self.clerk.get()?.clone();
        Ok(Call::new(async move {
            let history = clerk.history(&prefix).await?;
            let grants: Vec<_> = history.grants.into_iter().map(Ended::from).collect();
            Ok((grants, history.complete_since.0))
        }))
    }

    fn observe(&self, name: String) -> PyResult<Observation> {
        let stream = self.clerk.get()?.observe(name);
        Ok(Observation::new(stream, self.stop.get()?.clone()))
    }

    /// Does nothing in a forked child.
    fn stop_waiting(&self) {
        if let Ok(stop) = self.stop.get() {
            stop.set();
        }
    }

    /// Closing goes on if the call is cancelled, as it is inside an `async with` block of a lock.
    fn close(&self, py: Python<'_>) -> PyResult<Call> {
        let clerk = self.clerk.get()?.clone();
        let close = async move {
            clerk.close().await;
            Ok(())
        };
        Call::detached(py, close, async {})
    }
}

fn ticket(secret: &str) -> Result<Ticket, Failure> {
    let invalid = |error| Failure::new("InvalidArgument", error);
    secret.parse().map_err(invalid)
}

/// The rest of a stream of holders.
#[pyclass(frozen, module = "lockservice._native")]
pub(crate) struct Observation(Local<Mutex<Option<(lockservice::Observation, StopFlag)>>>);

impl Observation {
    fn new(stream: lockservice::Observation, stop: StopFlag) -> Self {
        Self(Local::new(Mutex::new(Some((stream, stop)))))
    }
}

#[pymethods]
impl Observation {
    /// Consumes this observation. The call returns the next holders, and the rest of the stream.
    /// Returns none in a forked child.
    fn next(&self) -> Option<Call> {
        let (mut stream, stop) = locked(self.0.get().ok()?).take()?;
        let stop_of_rest = stop.clone();
        let call = Call::new(async move {
            let holders = stream.next().await.unwrap_or(Err(InspectError::Closed))?;
            Ok((entries(holders.iter()), Self::new(stream, stop_of_rest)))
        });
        call.until(stop).ok()
    }
}

/// The fields of `Entry` in `_info.py`.
#[derive(IntoPyObject)]
struct Entry(
    Option<u64>,
    Option<String>,
    u64,
    Option<String>,
    Option<String>,
    Option<u64>,
    Option<u32>,
    u32,
);

fn entries<'a>(all: impl Iterator<Item = &'a QueueEntryInfo>) -> Vec<Entry> {
    let entry = |it: &QueueEntryInfo| {
        Entry(
            it.token.map(|token| token.0),
            it.value.as_deref().map(str::to_owned),
            it.session.0,
            it.name.as_ref().map(|name| name.as_str().to_owned()),
            it.address.as_ref().map(|it| it.as_str().to_owned()),
            it.since.map(|since| since.0),
            (it.mode != LockMode::Shared).then(|| it.mode.most_holders()),
            it.weight,
        )
    };
    all.map(entry).collect()
}

/// The fields of `EndedGrant` in `_info.py`.
#[derive(IntoPyObject)]
struct Ended {
    name: String,
    token: u64,
    session: u64,
    session_name: Option<String>,
    address: Option<String>,
    since: u64,
    until: u64,
    waited: Option<f64>,
    contended: bool,
    end: &'static str,
    reason: Option<String>,
    broken_by: Option<String>,
    outcome: Option<&'static str>,
    exit_code: Option<u8>,
    signal: Option<u8>,
    is_job: bool,
    is_pause: bool,
}

impl From<EndedGrant> for Ended {
    fn from(it: EndedGrant) -> Self {
        Self {
            name: it.name.as_str().to_owned(),
            token: it.token.0,
            session: it.session.0,
            session_name: it.session_name.map(|name| name.as_str().to_owned()),
            address: it.address.map(|it| it.as_str().to_owned()),
            since: it.since.0,
            until: it.until.0,
            waited: it.waited.map(|waited| waited.as_secs_f64()),
            contended: it.contended,
            end: it.end.as_str(),
            reason: it.reason,
            broken_by: it.broken_by.map(|it| it.as_str().to_owned()),
            outcome: it.outcome.map(RunOutcome::as_str),
            exit_code: it.outcome.and_then(RunOutcome::exit_code),
            signal: it.outcome.and_then(RunOutcome::signal),
            is_job: it.is_job,
            is_pause: it.is_pause,
        }
    }
}
