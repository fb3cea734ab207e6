//! The calls that acquire a lock.

use std::sync::{Arc, OnceLock};
use std::time::{Duration, UNIX_EPOCH};

use lockservice::clerk::{AcquireError, AllRequest, AnyRequest, OnceRequest, Unavailable};
use lockservice::{Clerk, LockRequest, Ticket, Token, TryAcquired};
use pyo3::prelude::*;

use crate::call::Call;
use crate::cleanup::{locks_released, tickets_released};
use crate::failure::Failure;
use crate::guard::{Guard, Kind};
use crate::wait::{Wait, duration};

/// The fields of `Terms` in `_settings.py`.
#[derive(FromPyObject)]
pub(crate) struct Terms(String, Option<String>, bool, Option<u32>, u32);

impl Terms {
    fn request(self, clerk: &Clerk, wait: Wait) -> (String, LockRequest) {
        let Self(name, value, is_shared, permits, weight) = self;
        let mut request = clerk.request(&name).weight(weight);
        if is_shared {
            request = request.shared();
        }
        if let Some(permits) = permits {
            request = request.permits(permits);
        }
        if let Some(value) = value {
            request = request.value(value);
        }
        let request = wait.limit(request, LockRequest::timeout, LockRequest::queue_timeout);
        (name, request)
    }
}

/// What a job runs once for: a key, or else a period in seconds.
pub(crate) type Occasion = (Option<String>, f64);

/// How a job is to be run, in seconds: its Unix time, and how long a success is remembered, which
/// is infinite for forever.
pub(crate) type Schedule = (Option<f64>, Option<f64>);

fn held(name: &str) -> Failure {
    Failure::new("LockTimeout", "held by others").about(name)
}

fn tried<G>(tried: TryAcquired<G>, name: &str) -> Result<G, Failure> {
    tried.acquired().ok_or_else(|| held(name))
}

fn limit_hold<R>(request: R, seconds: Option<f64>, at_most: fn(R, Duration) -> R) -> R {
    match seconds {
        Some(seconds) => at_most(request, duration(seconds)),
        None => request,
    }
}

pub(crate) fn one(
    clerk: &Clerk,
    terms: Terms,
    wait: Wait,
    at_most: Option<f64>,
    campaigns: bool,
) -> Call {
    let owner = clerk.clone();
    let (name, request) = terms.request(clerk, wait);
    let request = limit_hold(request, at_most, LockRequest::at_most);
    let names = vec![name.clone()];
    let acquired = async move {
        let guard = if wait.is_zero() {
            tried(request.try_acquire().await?, &name)?
        } else if campaigns {
            request.campaign().await?
        } else {
            request.acquire().await?
        };
        Ok(Guard::new(owner, Kind::Lock(guard)))
    };
    Call::new(wait.run(clerk.clone(), names.clone(), acquired))
        .on_cancel(locks_released(clerk.clone(), names))
}

pub(crate) fn any(clerk: &Clerk, names: Vec<String>, wait: Wait, at_most: Option<f64>) -> Call {
    let owner = clerk.clone();
    let all = names.join(", ");
    let request = limit_hold(clerk.request_any(&names), at_most, AnyRequest::at_most);
    let request = wait.limit(request, AnyRequest::timeout, AnyRequest::queue_timeout);
    let acquired = async move {
        let guard = if wait.is_zero() {
            tried(request.try_acquire().await?, &all)?
        } else {
            request.acquire().await?
        };
        Ok(Guard::new(owner, Kind::Lock(guard)))
    };
    Call::new(wait.run(clerk.clone(), names.clone(), acquired))
        .on_cancel(locks_released(clerk.clone(), names))
}

pub(crate) fn all(
    clerk: &Clerk,
    names: Vec<String>,
    is_shared: bool,
    permits: Option<u32>,
    wait: Wait,
    at_most: Option<f64>,
) -> Call {
    let owner = clerk.clone();
    let all = names.join(", ");
    let mut request = limit_hold(clerk.request_all(&names), at_most, AllRequest::at_most);
    if is_shared {
        request = request.shared();
    }
    if let Some(permits) = permits {
        request = request.permits(permits);
    }
    let request = wait.limit(request, AllRequest::timeout, |request, _| request);
    let acquired = async move {
        let guards = match wait.short() {
            None if wait.is_zero() => tried(request.try_acquire().await?, &all)?,
            None => request.acquire().await?,
            // A non-blocking attempt comes first, so that the servers have enough time to reply. If
            // a lock is held, a timeout of the short wait can then be reported as "held by others".
            Some(limit) => match request.clone().try_acquire().await?.acquired() {
                Some(guards) => guards,
                None => match request.timeout(limit).acquire().await {
                    Err(AcquireError::Unavailable(why)) if ran_out_of_time(&why) => {
                        return Err(held(&all));
                    }
                    acquired => acquired?,
                },
            },
        };
        Ok(Guard::new(owner, Kind::All(guards)))
    };
    Call::new(wait.run(clerk.clone(), names.clone(), acquired))
        .on_cancel(locks_released(clerk.clone(), names))
}

/// Whether the clerk has tried until the end of the time limit, rather than given up at once.
const fn ran_out_of_time(why: &Unavailable) -> bool {
    match why {
        Unavailable::Unanswered { .. } | Unavailable::Backlogged { .. } => true,
        Unavailable::Overloaded { resource, .. } => !resource.is_lasting(),
        _ => false,
    }
}

/// The call returns no guard if the job is done.
pub(crate) fn once(
    clerk: &Clerk,
    name: String,
    occasion: Occasion,
    (at, remember): Schedule,
    wait: Wait,
    at_most: Option<f64>,
) -> Call {
    let mut request = match occasion {
        (Some(key), _) => clerk.once(&name, key),
        (None, seconds) => clerk.once_per(&name, duration(seconds)),
    };
    if let Some(at) = at {
        request = request.at(UNIX_EPOCH + duration(at));
    }
    let request = match remember {
        None => request,
        Some(seconds) if seconds.is_infinite() => request.remember_forever(),
        Some(seconds) => request.remember(duration(seconds)),
    };
    let request = wait.limit(request, OnceRequest::timeout, OnceRequest::queue_timeout);
    let request = limit_hold(request, at_most, OnceRequest::at_most);
    let owner = clerk.clone();
    let names = vec![name.clone()];
    let begun = async move {
        let once = if wait.is_zero() {
            tried(request.try_begin().await?, &name)?
        } else {
            request.begin().await?
        };
        Ok(once.due().map(|job| Guard::new(owner, Kind::Job(job))))
    };
    Call::new(wait.run(clerk.clone(), names.clone(), begun))
        .on_cancel(locks_released(clerk.clone(), names))
}

pub(crate) fn ticket(clerk: &Clerk, terms: Terms, wait: Wait, lease: Duration) -> Call {
    let (name, request) = terms.request(clerk, wait);
    issue(clerk.clone(), vec![name.clone()], wait, async move {
        let (ticket, token) = if wait.is_zero() {
            tried(request.try_acquire_ticket(lease).await?, &name)?
        } else {
            request.acquire_ticket(lease).await?
        };
        Ok((ticket, token, name))
    })
}

pub(crate) fn any_ticket(
    clerk: &Clerk,
    names: &[String],
    value: Option<String>,
    wait: Wait,
    lease: Duration,
) -> Call {
    let all = names.join(", ");
    let request = clerk.request_any(names);
    let request = value.into_iter().fold(request, AnyRequest::value);
    let request = wait.limit(request, AnyRequest::timeout, AnyRequest::queue_timeout);
    issue(clerk.clone(), names.to_vec(), wait, async move {
        let (ticket, token, name) = if wait.is_zero() {
            tried(request.try_acquire_ticket(lease).await?, &all)?
        } else {
            request.acquire_ticket(lease).await?
        };
        Ok((ticket, token, name.as_str().to_owned()))
    })
}

/// The call returns the ticket's text, its token, and the name of its lock.
fn issue(
    clerk: Clerk,
    names: Vec<String>,
    wait: Wait,
    granted: impl Future<Output = Result<(Ticket, Token, String), Failure>> + Send + 'static,
) -> Call {
    // A guard releases its lock on drop, but a ticket does not. So the cleanup must release a
    // ticket that Python never receives.
    let issued = Arc::new(OnceLock::new());
    let untaken = issued.clone();
    let acquired = async move {
        let (ticket, token, name) = granted.await?;
        Ok((issued.get_or_init(|| ticket).to_string(), token.0, name))
    };
    Call::new(wait.run(clerk.clone(), names, acquired)).on_cancel(async move {
        if let Some(ticket) = untaken.get()
            && let Err(error) = clerk.release_ticket(ticket).await
        {
            tracing::warn!(target: "lockservice", %error, "an unused ticket is not released");
        }
        tickets_released(&clerk).await;
    })
}
