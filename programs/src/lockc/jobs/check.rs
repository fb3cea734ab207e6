//! `lockc jobs check`. In doubt it raises the alarm: only a success that it has seen passes.

use std::time::{Duration, SystemTime};

use super::{ended_successes, retained_successes};
use crate::escape::escaped;
use crate::exit::Exit;
use crate::lockc::locks::when_and_by;
use crate::lockc::{exit_after, print};
use crate::records::{Success, prefix_of};
use lockservice::clerk::{Clerk, InspectError};
use lockservice::types::{Lifetime, UnixTime};

pub(super) async fn check(
    clerk: &Clerk,
    job: &str,
    within: Duration,
) -> Result<Exit, InspectError> {
    let prefix = prefix_of(job);
    let mut successes = retained_successes(clerk, &prefix).await?;
    let now = SystemTime::now();
    // The distance counts in both directions, or a success that a wrong clock has dated next year
    // would silence the alarm until then.
    let distance = |it: &Success| UnixTime::from(now).0.abs_diff(it.at);
    let is_recent = |it: &Success| distance(it) <= within.as_secs();
    if !successes.iter().any(|it| it.is_of(job) && is_recent(it)) {
        successes.extend(ended_successes(clerk, &prefix).await?);
    }
    successes.retain(|it| it.is_of(job));
    let (exit, verdict) = match successes.into_iter().min_by_key(distance) {
        Some(it) if is_recent(&it) => (Exit::Yes, format!("succeeded {}", when_and_by(&it, now))),
        Some(it) if UnixTime(it.at).time() > now => {
            let verdict = "has a success that is dated in the future: check the clocks";
            (Exit::No, verdict.to_owned())
        }
        Some(it) => {
            let last = when_and_by(&it, now);
            (Exit::No, format!("is overdue: it last succeeded {last}"))
        }
        None => {
            check_right(clerk, job).await?;
            let verdict = "has no success that the servers remember";
            (Exit::No, verdict.to_owned())
        }
    };
    let line = format!("{} {verdict}", escaped(job));
    Ok(exit_after(print(&line).await, exit))
}

/// Errors if the access policy hides both kinds of record, which a listing omits in silence.
async fn check_right(clerk: &Clerk, job: &str) -> Result<(), InspectError> {
    let show = async |infix| clerk.show(&format!("{job}{infix}")).await.map(drop);
    let (keys, periods) = tokio::join!(show(Lifetime::KEY_INFIX), show(Lifetime::PERIOD_INFIX));
    keys.or(periods)
}
