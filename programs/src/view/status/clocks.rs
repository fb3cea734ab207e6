//! Compares the wall clocks of the servers.

use std::time::Duration;

use lockservice::clerk::ServerStatus;

/// A difference up to this is not reported, in seconds. NTP keeps clocks far closer.
const TOLERANCE_SECONDS: f64 = 5.0;

/// The server whose clock is in the middle, and so is right if most are.
pub(super) fn reference<'a>(servers: &[&'a ServerStatus]) -> Option<&'a ServerStatus> {
    let first = servers.iter().find(|it| it.clock.is_some())?;
    let ahead = |it: &&'a ServerStatus| Some((middle(it, first)?, *it));
    let mut by_clock: Vec<_> = servers.iter().filter_map(ahead).collect();
    by_clock.sort_by(|one, other| one.0.total_cmp(&other.0));
    by_clock.get(by_clock.len() / 2).map(|(_, server)| *server)
}

/// By how many seconds the clock of `server` is ahead of that of `reference`, if it is off by more
/// than the tolerance, however the round trips were spent.
pub(super) fn offset(server: &ServerStatus, reference: &ServerStatus) -> Option<f64> {
    let ahead = server.clock_ahead_of(reference)?;
    let is_off = *ahead.start() > TOLERANCE_SECONDS || *ahead.end() < -TOLERANCE_SECONDS;
    middle(server, reference).filter(|_| is_off).map(f64::round)
}

fn middle(server: &ServerStatus, other: &ServerStatus) -> Option<f64> {
    let ahead = server.clock_ahead_of(other)?;
    Some(ahead.start().midpoint(*ahead.end()))
}

/// Words an [`offset`].
pub(super) fn warning(server: &str, offset: f64, reference: &str) -> String {
    let difference = Duration::try_from_secs_f64(offset.abs()).unwrap_or(Duration::MAX);
    let difference = humantime::format_duration(difference);
    let side = if offset > 0.0 { "ahead of" } else { "behind" };
    format!(
        "The clock of {server} is {difference} {side} that of {reference}: synchronize the clocks. \
         The leader's clock dates the successes of jobs, and raises tokens."
    )
}
