//! The timing and the limits of a server.

use std::num::NonZeroU32;
use std::ops::RangeInclusive;
use std::time::Duration;

use serde::{Deserialize, Serialize};
use tokio::sync::Semaphore;

use super::{CALLS_PER_CONNECTION, EIGHTHS_FOR_LOCKS};

/// The maximum size of the patterns of the locks that a client may see, in bytes. 16 KiB: hundreds
/// of names, and a quarter of a frame. They are relayed with each request for a listing.
pub const MAX_VISIBLE_BYTES: usize = 16 * 1024;

/// What all clients of one identity may use together; `None` for no limit. By default there are no
/// limits.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields, rename_all = "kebab-case")]
pub struct Quotas {
    /// Connections to each server.
    pub connections: Option<NonZeroU32>,
    /// Open sessions.
    pub sessions: Option<NonZeroU32>,
    /// Locks that they hold or wait for.
    pub locks: Option<NonZeroU32>,
    /// Calls in a second, to each server. Those that renew a session or release an owned lock do
    /// not count.
    pub calls_per_second: Option<NonZeroU32>,
}

/// The timing of a server.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub struct Timing {
    /// How long a peer may be silent, or not answer a probe, before it counts as dead. Servers with
    /// different values do not pair, and report why.
    ///
    /// Too low: a busy machine or a slow network causes needless takeovers. Too high: clients wait
    /// that much longer when a server hangs. (A server that *stops* is noticed immediately.)
    /// Default 1 s: ten times the longest scheduling delay seen on a loaded two-core machine.
    pub peer_timeout: Duration,
    /// The replication stall timeout: how long a backup may answer probes without acknowledging
    /// anything. Then the primary asks it to step down, and continues alone.
    ///
    /// Clients get no answer meanwhile. Too low: a backup is dismissed although smaller frames
    /// could have reached it. Too high: calls fail. Default 4 s: four `peer_timeout`s, and well
    /// below the 10 s after which a call fails.
    #[doc(alias = "replication_stall_timeout")]
    pub feed_timeout: Duration,
    /// How long a session without a lease outlives its client's last request. Also how long a
    /// connection may be silent, unless a request waits on it.
    ///
    /// Too low: a client that was cut off for that long cannot learn the outcome of its last calls.
    /// Too high: sessions of crashed clients take memory that long. Default 10 min.
    pub session_time_to_live: Duration,
    /// How long a new connection may take to send its preface. Default 5 s: a slow network needs
    /// less, and a half-open connection costs a file descriptor that long.
    pub preface_timeout: Duration,
    /// How long a graceful stop waits for outstanding answers. Default 5 s: they take milliseconds,
    /// or a `peer_timeout` or two if the peer hangs.
    pub stop_timeout: Duration,
    /// How long a server with hundreds of clients may take to move them to other servers, one by
    /// one, before it stops. With more time, it moves them more slowly. A pair's server that is
    /// syncing its peer first uses this time to complete the sync.
    ///
    /// Too low: thousands of clients reconnect at once, and may lose their locks, or a large state
    /// is lost. Too high: a service manager kills the server. Default zero, so that a stop takes at
    /// most [`Self::stop_timeout`]; the default of `lockd` is 4 s.
    pub drain_timeout: Duration,
    /// How long the thread polls for the next message before it parks. Default zero: not at all.
    ///
    /// Polling saves a wake-up for each message, but keeps a core busy, so it pays only if the
    /// server has a core to itself. Too low: the thread parks just before the next message arrives.
    /// Meant for a runtime with one thread.
    pub busy_poll: Duration,
    /// The duration from which a request is logged as slow; `None` to log none. Waiting for a lock
    /// does not count. Default `None`.
    pub slow_request: Option<Duration>,
    /// How long the leader of a cluster may be silent before the others elect a new one. The other
    /// timeouts of consensus are derived from it. It is clamped to [`Self::ELECTION_TIMEOUTS`].
    ///
    /// Too low: elections without a fault. Too high: clients wait that much longer when a leader
    /// hangs. (One that *exits* is noticed immediately.) Default 1 s: three times a round trip
    /// between continents, or a sync of a slow disk.
    pub election_timeout: Duration,
}

impl Timing {
    /// The range of [`Self::election_timeout`].
    pub const ELECTION_TIMEOUTS: RangeInclusive<Duration> =
        Duration::from_millis(100)..=super::MAX_ELECTION_TIMEOUT;
}

impl Default for Timing {
    fn default() -> Self {
        Self {
            peer_timeout: Duration::from_secs(1),
            feed_timeout: Duration::from_secs(4),
            session_time_to_live: Duration::from_mins(10),
            preface_timeout: Duration::from_secs(5),
            stop_timeout: Duration::from_secs(5),
            drain_timeout: Duration::ZERO,
            busy_poll: Duration::ZERO,
            slow_request: None,
            election_timeout: Duration::from_secs(1),
        }
    }
}

/// The limits of a server. It refuses a request above a limit, and the refusal names the limit.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub struct Limits {
    /// Connections of clients; those of the peer do not count. A client above the limit learns that
    /// the server is busy, but eight more connections are reserved for operators. Default 150,000:
    /// above [`Self::clients`], as a holder without a connection loses its locks. Each takes a file
    /// descriptor, and the soft limit of a process is often 1,024: `lockd` raises it to the hard
    /// limit, and lowers this value to fit. A program that embeds a server must do so itself.
    pub connections: usize,
    /// Pending handshakes: further connections that have not sent their preface yet, or that are
    /// being refused. At the limit the oldest handshake is closed for a new connection, which may
    /// be the peer's. Default 1,024.
    #[doc(alias = "pending_handshakes")]
    pub greetings: usize,
    /// Unanswered calls on one connection. Default 1,024.
    pub calls_per_connection: usize,
    /// All unanswered calls. Default 16,384: some 10 MiB, and 50 ms of work. More are refused,
    /// but no renewal or release. At twice as many, the server stops reading connections with more
    /// than a few of them.
    pub calls: usize,
    /// Sessions. Each 256 bytes of their names and addresses count as one more. Default 100,000:
    /// some 25 MiB, or 120 MiB if each has 4,096 calls in flight.
    pub clients: u64,
    /// Held locks, queue entries and retentions together; an owned lock counts as two. Default
    /// 4,000,000: some 500 MiB of unowned locks, or 700 MiB of owned ones, with short names. The
    /// records of jobs that are running when the limit is reached may exceed it by 3,072.
    pub locks: u64,
    /// How much memory the process may use, in bytes; `None` for no limit. `lockd` reads it from
    /// its control group.
    ///
    /// It limits the memory for locks and sessions, and the number of calls and connections. Both
    /// servers keep all locks, so the smaller value of the two applies, as with [`Self::clients`]
    /// and [`Self::locks`]. Too low: calls are refused although there is memory. Too high: the
    /// system kills one server, and then the other. Default `None`.
    pub memory: Option<u64>,
    /// How much memory the history of ended grants may take, in bytes; 0 to keep none. At most 1
    /// GiB is used, and at most a 64th of [`Self::memory`]. Too low: grants are forgotten sooner.
    /// Default 16 MiB: some 28,000 grants.
    pub history: u64,
}

impl Limits {
    /// Lowers the limits that exceed the memory.
    #[doc(hidden)]
    #[must_use]
    pub fn within_memory(self) -> Self {
        let count = |bytes, bytes_each| usize::try_from(bytes / bytes_each).unwrap_or(usize::MAX);
        Self {
            connections: self.connections.min(count(self.share(2), CONNECTION_BYTES)),
            calls: self.calls.min(count(self.share(1), CALL_BYTES)),
            history: self.history.min(self.share(1) / 4),
            ..self
        }
    }

    /// How much memory locks and sessions may take, in bytes: seven sixteenths, so that a copy of
    /// every entry also fits, as writes during a snapshot may need. The copy shares the names, so
    /// it is half as large.
    #[must_use]
    pub(crate) fn state_bytes(&self) -> u64 {
        self.share(7)
    }

    /// How much of that memory locks may take.
    #[must_use]
    pub(crate) fn lock_bytes(&self) -> u64 {
        self.state_bytes() / 8 * EIGHTHS_FOR_LOCKS
    }

    /// Returns the limits for the record of a job that is running already. They have room for 1,024
    /// more records, and for almost half of the memory that is kept for sessions.
    #[must_use]
    pub(crate) fn with_record_reserve(&self) -> Self {
        const RECORDS: u64 = 1_024;
        /// A lock, its queue entry and its retention.
        const LOCKS_IN_RECORD: u64 = 3;
        let widened = |memory: u64| memory.max(MIN_MEMORY).saturating_add(self.share(1));
        Self {
            locks: self.locks.saturating_add(RECORDS * LOCKS_IN_RECORD),
            memory: self.memory.map(widened),
            ..*self
        }
    }

    /// How much memory the unacknowledged commands may take, in bytes. They share an eighth with
    /// the history.
    #[must_use]
    pub(crate) fn unacked_bytes(&self) -> u64 {
        let history = self.memory.map_or(0, |_| self.within_memory().history);
        self.share(2) - history
    }

    /// Returns a number of sixteenths of the memory that the program itself does not use.
    fn share(&self, sixteenths: u64) -> u64 {
        let left = |memory: u64| memory.max(MIN_MEMORY) - PROGRAM_BYTES;
        self.memory
            .map_or(u64::MAX, |memory| left(memory) / 16 * sixteenths)
    }

    /// How many operators may connect beyond [`Self::connections`]. They use the descriptors of
    /// pending handshakes, and leave half of those for the peer.
    #[must_use]
    pub(crate) fn reserved_connections(&self) -> usize {
        RESERVED_CONNECTIONS.min(self.greetings / 2)
    }

    /// How many watches may wait at a server: twice as many as calls, because they cost little,
    /// and at least one for each connection.
    #[must_use]
    pub(crate) fn watches(&self) -> usize {
        self.calls.saturating_mul(2).max(self.connections)
    }

    /// How many requests a backup or follower may relay at a time. That is all that it admits, so
    /// that a renewal never waits for room: every call and watch, for each session a poll and a
    /// keepalive, and as many releases as the server reads before it answers any.
    #[must_use]
    pub(crate) fn relays(&self) -> usize {
        let sessions = usize::try_from(self.clients).unwrap_or(usize::MAX);
        let parts = [
            self.calls,
            self.watches(),
            sessions.saturating_mul(2),
            self.calls.saturating_mul(2),
            self.connections.saturating_mul(FEW_REQUESTS),
        ];
        let relays = parts.into_iter().fold(0, usize::saturating_add);
        relays.min(Semaphore::MAX_PERMITS)
    }
}

impl Default for Limits {
    fn default() -> Self {
        Self {
            connections: 150_000,
            greetings: 1_024,
            calls_per_connection: CALLS_PER_CONNECTION,
            calls: 16_384,
            clients: 100_000,
            locks: 4_000_000,
            memory: None,
            history: 16 * 1024 * 1024,
        }
    }
}

/// The number of connections that are reserved for operators. Eight: a few people, a health check
/// and the status pages of the other servers at a time.
const RESERVED_CONNECTIONS: usize = 8;

/// How many unanswered requests a connection may always have. Four: a poll, a keepalive, and calls.
pub(crate) const FEW_REQUESTS: usize = 4;

/// The smallest memory limit that a server accepts, in bytes. With less there is no memory for
/// locks.
pub const MIN_MEMORY: u64 = 24 * 1024 * 1024;

/// The memory of a server without locks and clients, in bytes: the program, its stacks and buffers,
/// and what the allocator keeps.
const PROGRAM_BYTES: u64 = 12 * 1024 * 1024;

/// The memory of an idle client's connection with TLS, in bytes: about that of a holder
/// (`fleet --tls --only cost`), less its session, its lock and its poll.
const CONNECTION_BYTES: u64 = 16 * 1024;

/// The memory of an unanswered call, in bytes: the longest name, and its handler.
const CALL_BYTES: u64 = 4 * 1024;

#[cfg(test)]
mod tests {
    use super::*;

    const MIB: u64 = 1024 * 1024;

    fn of(memory: u64) -> Limits {
        let memory = Some(memory);
        Limits {
            memory,
            ..Limits::default()
        }
        .within_memory()
    }

    #[test]
    fn all_parts_of_the_memory_fit_together_with_a_copy_of_the_state() {
        for memory in [24 * MIB, 64 * MIB, 150 * MIB, 1024 * MIB, 1 << 40] {
            let limits = of(memory);
            let counted = |count: usize, each: u64| count as u64 * each;
            let copy = limits.state_bytes() / 2;
            let clients =
                counted(limits.connections, CONNECTION_BYTES) + counted(limits.calls, CALL_BYTES);
            let taken = limits.state_bytes() + copy + limits.unacked_bytes() + clients;
            let taken = taken + limits.history;
            assert!(taken + PROGRAM_BYTES <= memory, "{memory}: {limits:?}");
            let with_records = limits.with_record_reserve().lock_bytes();
            assert!(limits.lock_bytes() < with_records, "{limits:?}");
            assert!(with_records < limits.state_bytes(), "{limits:?}");
            assert!(limits.calls > 0 && limits.connections > 0, "{limits:?}");
        }
    }

    #[test]
    fn without_a_memory_limit_nothing_is_lowered() {
        let limits = Limits::default();
        assert_eq!(limits.within_memory(), limits);
        assert_eq!(limits.lock_bytes(), u64::MAX / 8 * 7);
        assert_eq!(limits.unacked_bytes(), u64::MAX);
    }
}
