//! The parameters that name a job which succeeds once for a key or a period.

use std::convert::Infallible;
use std::time::{SystemTime, UNIX_EPOCH};

use super::failure::Failure;
use super::parameters::{Parameters, invalid};
use crate::jobs::{self, PeriodError};
use lockservice::clerk::OnceError;
use lockservice::internals::clerk::{Occasion, Remember};
use lockservice::internals::record::Record;
use lockservice::types::LockName;

const NO_REMEMBER: &str = "`once` requires `remember`: add `remember=forever` to never run the job \
    again for this key, or a time such as `remember=1d`";

/// The request of a job that has the parameters.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum JobStep {
    /// The acquire, which precedes the work.
    Acquire,
    /// The recording, which follows the work.
    Record,
}

impl Parameters {
    /// Takes `once`, `once_per`, `at` and `remember`, and returns the record of the job `name`.
    pub(super) fn job(
        &mut self,
        name: &LockName,
        step: JobStep,
    ) -> Result<Option<Record>, Failure> {
        let key = self.take("once", |key| Ok::<_, Infallible>(key.to_owned()))?;
        let period = self.take("once_per", |text| {
            jobs::period(text).map_err(|error| match error {
                PeriodError::Calendar => "months and years differ in length: use `once`".to_owned(),
                PeriodError::Duration(error) => error.to_string(),
            })
        })?;
        let at = self.take("at", time)?;
        let remember = self.take("remember", jobs::remember)?;
        let (occasion, at) = match (key, period, at) {
            (Some(_), Some(_), _) => return Err(invalid("`once` conflicts with `once_per`")),
            (_, None, Some(_)) => return Err(invalid("`at` requires `once_per`")),
            // By the server's clock, a retry could mean the next period.
            (None, Some(_), None) => {
                return Err(invalid(
                    "`once_per` requires `at`: the Unix time of the run, the same in each request",
                ));
            }
            (None, None, None) if remember.is_some() => {
                return Err(invalid("`remember` requires `once` or `once_per`"));
            }
            (None, None, None) => return Ok(None),
            (Some(key), None, None) => (Occasion::Key(key), UNIX_EPOCH),
            (None, Some(period), Some(at)) => (Occasion::Period(period), at),
        };
        let default = match (step, &occasion) {
            // The work is done, so a refusal of its recording would make the job run twice.
            (JobStep::Record, Occasion::Key(_)) => Remember::Forever,
            _ => Remember::Default,
        };
        let record = occasion.record(name, remember.unwrap_or(default), at);
        record.map(Some).map_err(|error| {
            let parameter = match (&error, occasion) {
                (OnceError::NoRemember, _) => return invalid(NO_REMEMBER),
                (OnceError::InvalidRemember(_), _) => "remember",
                (_, Occasion::Key(_)) => "once",
                (_, Occasion::Period(_)) => "once_per",
            };
            invalid(format!("invalid `{parameter}`: {error}"))
        })
    }
}

fn time(text: &str) -> Result<SystemTime, &'static str> {
    jobs::time(text).ok_or(
        "expected Unix time in seconds (1933124400), a date (2031-04-05), or a time with its zone \
         (2031-04-05T03:00:00Z), up to the year 9999",
    )
}
