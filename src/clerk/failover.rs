//! Which server to ask next, and when. Pure: the caller passes the time.
//!
//! - The first attempt goes to the preferred server.
//! - After a failed attempt, its server is not asked for a while: longer each time, with jitter.
//!   The next server of the list has not failed yet, so it is asked at once; the first follows the
//!   last.
//! - A silent server is not given up: after the hedge delay the next one is asked as well, and
//!   after as long again the one after that.
//! - An unproven address, which was advertised and never reached, delays only others of its kind.
//! - Each server has at most one attempt outstanding.

#[cfg(test)]
mod tests;

use std::time::Duration;

use backon::{BackoffBuilder, ExponentialBackoff, ExponentialBuilder};
use tokio::time::Instant;

use crate::config::{RETRY_DELAY_MAX, RETRY_DELAY_MIN};
use crate::types::{PerServer, ServerId};

#[derive(Debug)]
pub(super) struct Failover {
    first: ServerId,
    hedge_delay: Duration,
    tracks: PerServer<Track>,
}

/// The attempts at one server.
#[derive(Debug)]
struct Track {
    state: State,
    delays: ExponentialBackoff,
    is_unproven: bool,
}

impl Track {
    fn new(is_unproven: bool, now: Instant) -> Self {
        // Jitter can double a delay, so growth stops at half of the longest one.
        let delays = ExponentialBuilder::new()
            .with_min_delay(RETRY_DELAY_MIN)
            .with_max_delay(RETRY_DELAY_MAX / 2)
            .without_max_times()
            .with_jitter();
        Self {
            state: State::Idle(now),
            delays: delays.build(),
            is_unproven,
        }
    }
}

#[derive(Debug, Clone, Copy)]
enum State {
    /// The next attempt may be made from this instant on.
    Idle(Instant),
    /// An attempt was made at this instant, and has not ended.
    Outstanding(Instant),
    /// An attempt is slow to connect, and no longer delays those at other servers.
    Stalled,
}

/// What to do next.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Step {
    /// Ask this server.
    Try(ServerId),
    /// Wait until an attempt ends, or until this instant.
    WaitUntil(Instant),
    /// Wait until an attempt ends.
    Wait,
}

impl Failover {
    /// Begins with an empty list.
    pub(super) fn new(first: ServerId, hedge_delay: Duration) -> Self {
        Self {
            first,
            hedge_delay,
            tracks: PerServer::default(),
        }
    }

    /// Appends a server to the list.
    pub(super) fn add(&mut self, is_unproven: bool, now: Instant) {
        self.tracks.push(Track::new(is_unproven, now));
    }

    /// The server of the first attempt.
    pub(super) const fn first(&self) -> ServerId {
        self.first
    }

    /// Returns the next step. [`Step::Try`] counts as done: the attempt is outstanding from `now`
    /// on.
    pub(super) fn next(&mut self, now: Instant) -> Step {
        // The first one if several are equal.
        let next = self
            .tracks
            .ids_from(self.first)
            .filter_map(|server| Some((self.may_try(server)?, server)))
            .min_by_key(|(when, _)| *when);
        match next {
            None => Step::Wait,
            Some(((at, _), _)) if at > now => Step::WaitUntil(at),
            Some((_, server)) => {
                self.tracks[server].state = State::Outstanding(now);
                Step::Try(server)
            }
        }
    }

    /// Notes that the attempt at `server` has failed.
    pub(super) fn failed(&mut self, server: ServerId, now: Instant) {
        let track = &mut self.tracks[server];
        let delay = track.delays.next().unwrap_or(RETRY_DELAY_MAX);
        track.state = State::Idle(now + delay);
    }

    /// Notes that the attempt at `server` is slow to connect.
    pub(super) fn stalled(&mut self, server: ServerId) {
        self.tracks[server].state = State::Stalled;
    }

    /// Returns when `server` may be asked, and when it might if no other attempt were outstanding;
    /// none while an attempt there is outstanding. By the second, a server that has not failed
    /// comes before one that has.
    fn may_try(&self, server: ServerId) -> Option<(Instant, Instant)> {
        let State::Idle(at) = self.tracks[server].state else {
            return None;
        };
        let is_unproven = self.tracks[server].is_unproven;
        let outstanding = self.tracks.iter().filter_map(|track| match track.state {
            State::Outstanding(since) if is_unproven || !track.is_unproven => Some(since),
            _ => None,
        });
        let asked_last = outstanding.max();
        let earliest = asked_last.map_or(at, |since| at.max(since + self.hedge_delay));
        Some((earliest, at))
    }
}
