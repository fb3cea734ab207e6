//! The limits and timeouts that users can set, and the constants that several modules share, each
//! with its unit, its value and the reason for that value.
//!
//! A constant of a single rule, such as the size of a log segment, is private and stands beside
//! that rule.

#[cfg(feature = "server")]
mod server;

use std::num::NonZeroU32;
use std::time::Duration;

#[cfg(feature = "server")]
pub(crate) use self::server::FEW_REQUESTS;
#[cfg(feature = "server")]
pub use self::server::{Limits, MAX_VISIBLE_BYTES, MIN_MEMORY, Quotas, Timing};

/// The longest election timeout that a member of a cluster accepts.
pub(crate) const MAX_ELECTION_TIMEOUT: Duration = Duration::from_mins(1);

/// The maximum number of servers in a list. 10: twice a large cluster of five, so that a cluster
/// can move to other machines. If no server answers, a clerk asks the last of ten after nine times
/// [`HEDGE_DELAY`], before it gives up on the first ([`ATTEMPT_TIMEOUT`]).
pub const MAX_SERVERS: usize = 10;

/// The default limit of unanswered calls on a connection. 1,024: a server refuses more.
pub const CALLS_PER_CONNECTION: usize = 1_024;

/// The maximum size of a frame on any connection, in bytes. A malicious length cannot cost more
/// memory than this. The largest message that is not split is a relayed client's request, at most
/// a third of it.
pub const MAX_FRAME_BYTES: usize = 64 * 1024;

/// The maximum size of a client's frame, in bytes: three times a call with the longest name. An
/// unfinished request takes this much memory, on each of thousands of connections.
pub const MAX_REQUEST_BYTES: usize = 4 * 1024;

/// The maximum payload of a batch of commands or a chunk of a snapshot, in bytes. The rest of the
/// frame is for tarpc.
pub const MAX_PAYLOAD_BYTES: usize = 48 * 1024;

/// The maximum payload of a batch after larger ones were lost, in bytes. 1 KiB: with its headers it
/// fits into one packet on any path that carries IPv6.
pub const MIN_PAYLOAD_BYTES: usize = 1024;

/// The size of a TCP segment on a path that loses large packets, in bytes. 500: every path carries
/// that.
pub const SMALL_SEGMENT_BYTES: u32 = 500;

/// How far a session's calls may be ahead of its first incomplete call. This limits the results
/// that a session keeps.
pub const CALL_WINDOW: u64 = 4_096;

/// The maximum number of locks that one session holds and waits for. 100,000: one command ends a
/// session, and with the longest names it must still take less than a peer timeout.
pub const MAX_SESSION_ENTRIES: NonZeroU32 = NonZeroU32::new(100_000).expect("it is not zero");

/// The maximum number of broken locks that a session has not released; further breaks are refused.
/// A live client releases a broken lock as soon as it is notified.
pub const MAX_BROKEN: usize = 32;

/// The maximum number of holders and waiters in the answer to `show`. See also [`MAX_SHOWN_BYTES`].
pub const MAX_ENTRIES_SHOWN: usize = 256;

/// The maximum size of the holders and waiters in the answer to `show`, in bytes: 256 with names of
/// 40 bytes, or 70 with the longest names and addresses.
pub const MAX_SHOWN_BYTES: usize = 32 * 1024;

/// The maximum number of reported outer sessions, the nearest first. Eight: commands under locks
/// are rarely nested more than two deep.
pub const MAX_NESTING: usize = 8;

/// How many bytes of names and addresses count as one session against [`Limits::clients`]: the size
/// of a session without them.
pub const TEXT_BYTES_PER_CLIENT: u64 = 256;

/// How many eighths of the memory for the state locks may take. The rest is for sessions, so that
/// clients can still connect and unlock.
pub(crate) const EIGHTHS_FOR_LOCKS: u64 = 7;

/// Into how many steps a primary divides a retention. After each step it replicates the remaining
/// time, from which a new primary continues. Four: a failover extends a retention by at most a
/// quarter. `engine/leader/retention_timer.rs` has the bounds of a step.
pub const RETENTION_STEPS: u32 = 4;

/// The maximum number of holders and waiters of each lock in a listing. Four: a lock rarely has
/// more, and a page has hundreds of locks.
pub const MAX_ENTRIES_LISTED: usize = 4;

/// The maximum size of a page of a listing, in bytes, unless it has a single lock. A server keeps
/// one for each connection whose client does not read it.
pub const MAX_PAGE_BYTES: usize = 16 * 1024;

/// The number of shards of the lock table, over which a listing spreads its cursors.
pub(crate) const LOCK_SHARDS: u32 = 1_024;

/// How many locks a listing visits in one step, apart from the rest of a shard. 65,536: calls wait
/// some milliseconds, and a million locks take 16 steps, each a round trip between the servers.
pub const LOCKS_LISTED: usize = 65_536;

/// The maximum number of notifications in an answer to a poll. The next poll gets the rest.
pub const MAX_NOTIFICATIONS: usize = 64;

/// The maximum number of queue entries in an answer to `holdings`. 512: less than 16 KiB, and few
/// requests after a failover even for a session with thousands of them.
pub const MAX_HOLDINGS: usize = 512;

/// The maximum number of commands in a batch. 1,024: the backup needs about a millisecond, so a
/// heartbeat or a probe never waits long. A server that is synced joins when the remaining commands
/// fit into one batch.
pub const MAX_BATCH_COMMANDS: usize = 1_024;

/// The maximum number of frames with a payload that a primary has in flight.
///
/// Too low: a distant pair is slow to sync. Too high: a renewal waits behind them on a slow link,
/// and a receiver of 0.17.0 may reorder them. 16: 7 MiB a second at a round trip of 100 ms.
#[cfg(feature = "server")]
pub(crate) const MAX_PAYLOADS_IN_FLIGHT: usize = 16;

/// The maximum number of unacknowledged commands, some 20 MiB. Above it, a primary refuses calls,
/// because its backup does not answer. During a sync, it slows clients down well before that.
pub const MAX_UNACKED_COMMANDS: usize = 256 * 1024;

/// The longest time that a request waits at a server, whatever its deadline. An hour: no caller
/// waits that long, and tarpc panics at deadlines of years.
pub const LONGEST_WAIT: Duration = Duration::from_hours(1);

/// How much later than its caller a server gives a request up. 10 s: far longer than a process is
/// kept waiting for a processor, and short for a server that works for a client which has vanished.
pub const DEADLINE_SLACK: Duration = Duration::from_secs(10);

/// The default timeout of a clerk's call.
///
/// Too low: calls fail during a failover. Too high: a caller learns late that no server answers. 10
/// s: the slowest failover takes one or two `peer_timeout`s.
pub const CALL_TIMEOUT: Duration = Duration::from_secs(10);

/// How long a server still answers a client that has closed its side of the connection. 10 s: its
/// calls have timed out by then, and a held poll would keep the connection for up to 15 min.
#[cfg(feature = "server")]
pub(crate) const HALF_CLOSED_TIMEOUT: Duration = CALL_TIMEOUT;

/// How long a clerk waits for one server, by default, before it asks the next one as well.
///
/// Too low: a slow answer costs two calls. Too high: a client waits that long when a server hangs.
/// 300 ms: a hundred times the latency of a slow network, and well below a `peer_timeout`.
pub const HEDGE_DELAY: Duration = Duration::from_millis(300);

/// How long a dial waits for one address of a host before it also tries the next one. 250 ms, as
/// RFC 8305 recommends: most connections open faster.
pub const CONNECTION_ATTEMPT_DELAY: Duration = Duration::from_millis(250);

/// How long a TCP connection is idle before the kernel sends a keepalive probe. 10 s: half of
/// [`TCP_USER_TIMEOUT`], and one small packet for each idle connection in that time.
pub const KEEPALIVE_IDLE: Duration = Duration::from_secs(10);

/// The interval between keepalive probes. 5 s: three in a row may be lost.
pub const KEEPALIVE_INTERVAL: Duration = Duration::from_secs(5);

/// How many keepalive probes may go unanswered before the kernel closes a connection, where it does
/// not support [`TCP_USER_TIMEOUT`].
pub const KEEPALIVE_PROBES: u32 = 3;

/// How long sent bytes and keepalive probes may go unacknowledged before the kernel closes a TCP
/// connection.
///
/// Too low: connections do not survive a short network failure. Too high: connections of hosts that
/// have vanished count against the limit for that long. 20 s: twice [`CALL_TIMEOUT`], so all
/// requests have timed out before.
pub const TCP_USER_TIMEOUT: Duration = Duration::from_secs(20);

/// The maximum number of addresses of a host name that are dialed. 64: a lock server has one or
/// two.
pub const MAX_ADDRESSES: usize = 64;

/// The maximum number of host names whose addresses are remembered. 64: a clerk and a server dial
/// one or two.
pub const MAX_NAMES: usize = 64;

/// How often a server looks up its peer's name without dialing it. 30 s: the usual lifetime of a
/// DNS entry where servers move.
pub const LOOK_UP_EVERY: Duration = Duration::from_secs(30);

/// The pause before a server looks up its peer's name again when it knows no address. 1 s: the
/// resolver may be overloaded.
pub const LOOK_UP_AGAIN: Duration = Duration::from_secs(1);

/// How long a dial may take before it is repeated. 2 s: one lost packet costs one second.
pub const DIAL_TIMEOUT: Duration = Duration::from_secs(2);

/// How long a clerk waits for a reply before it repeats the request: on a new connection, if the
/// server has not answered a status request either.
///
/// Too low: a clerk repeats attempts that a failover delays. Too high: a call through a connection
/// that a router has forgotten takes that much longer. 3 s: a failover takes a `peer_timeout` or
/// two.
pub const ATTEMPT_TIMEOUT: Duration = Duration::from_secs(3);

/// The shortest pause before a clerk asks the same server again. 5 ms: a takeover takes that long.
pub const RETRY_DELAY_MIN: Duration = Duration::from_millis(5);

/// The longest pause before a clerk asks the same server again. 250 ms: hardly noticeable, and a
/// thousand clerks make only a few thousand attempts a second.
pub const RETRY_DELAY_MAX: Duration = Duration::from_millis(250);

/// The first pause before a clerk dials a server again. 100 ms: no process restarts sooner.
pub const REDIAL_DELAY_MIN: Duration = Duration::from_millis(100);

/// The longest pause before a clerk dials a server again. 1 s: it finds a restarted server well
/// within a call's timeout.
pub const REDIAL_DELAY_MAX: Duration = Duration::from_secs(1);

/// How long a clerk awaits a dial that may be queued behind many others. 8 s: as long as possible
/// while a call has the time for another dial.
pub const OVERLOAD_REDIAL_DELAY: Duration = Duration::from_secs(8);

/// The longest pause before a holder repeats a failed renewal; at most a 20th of its lease.
///
/// Too low: a fleet's retries starve the election that they wait for. Too high: less of the lease
/// is left for it. 500 ms: about one attempt for each election timeout.
pub const HOLDER_RETRY_PAUSE: Duration = Duration::from_millis(500);

/// The longest pause before a session that waits for a lock repeats a failed request. 100 ms: the
/// next leader may have granted the lock.
pub const WAITER_RETRY_PAUSE: Duration = Duration::from_millis(100);

/// The longest time for which a clerk leaves a spare connection unused.
/// 4 min: by default, a server closes a connection that is idle for ten.
pub const SPARE_PROBE_INTERVAL: Duration = Duration::from_mins(4);

/// How often a clerk redials a lost spare connection within `SPARE_PROBE_INTERVAL`. Four: the spare
/// is back within a minute, and 10,000 clerks dial a server that is down some 200 times a second.
pub const SPARE_REDIALS: u32 = 4;

/// How many calls a clerk has in flight; others wait. 512: enough for full batches, and the rest of
/// [`CALLS_PER_CONNECTION`] is left for renewals and held requests.
pub const CALLS_IN_FLIGHT: usize = 512;

/// How long the end of a runtime waits for the locks of its clerks to be released. 500 ms: a
/// handshake and a call, and hardly noticeable if no server answers.
pub const EXIT_TIMEOUT: Duration = Duration::from_millis(500);

/// How long closing a clerk waits for the servers. 1 s: if its sessions have locks, the attempts go
/// on in the background, and otherwise they expire.
pub const CLOSE_SESSION_TIMEOUT: Duration = Duration::from_secs(1);

/// The default interval at which a server confirms that a watch has missed no change.
///
/// Too low: an idle watch costs many requests. Too high: a server that hangs is noticed late. 1 s:
/// soon enough for people.
pub const WATCH_EVERY: Duration = Duration::from_secs(1);

/// The default lease of a clerk's session: how long its owned locks outlive it.
///
/// Too low: a holder that is slow, or cut off during a failover, loses its locks. Too high: the
/// locks of a crashed holder stay held that long. 10 s: a failover takes a `peer_timeout` or two,
/// and three renewals in a row can fail.
pub const LEASE: Duration = Duration::from_secs(10);

/// The longest lease of a session that holds nothing and waits for a lock: how long a dead waiter
/// can delay a queue. The default lease, which outlasts a failover.
pub(crate) const WAITER_LEASE: Duration = LEASE;

/// How many times a session is renewed within a lease. A server also answers a `poll` after that
/// part of the lease at the latest. Four: a holder can wait as long for a slow server, and still
/// has half of the lease for a failover.
pub const RENEWALS_IN_LEASE: u32 = 4;

/// How long a server holds the poll of a session that renews by keepalives. 1 min: it adds a 24th
/// to the requests of an idle holder with the default lease.
pub const LONG_POLL_HOLD: Duration = Duration::from_mins(1);

/// How much of a lease is left, in percent, when a holder stops backing off from slow servers.
/// 37: time for a failover, before `lockc run` stops its command at 25.
pub const LEASE_LEFT_TO_HURRY: u32 = 37;

/// How often a session that waits for a lock checks that its server still reaches a leader. 2 s:
/// with [`HEDGE_DELAY`] on top, it learns of a grant by the next leader within 3 s.
pub const WAITER_PROBE_INTERVAL: Duration = Duration::from_secs(2);

/// The longest time between two renewals of a resumed ticket, which are how it learns of a break or
/// of a release by another process. 2 s: it costs the servers as much as a waiter.
pub const TICKET_CHECK_INTERVAL: Duration = Duration::from_secs(2);

/// The minimum pause between two renewals, and between two keepalives, of a session that nothing
/// happens to, whatever a server says.
pub const MIN_RENEWAL_PAUSE: Duration = Duration::from_millis(10);

/// The part of a lease that its holder does not rely on, because the servers' clocks may run faster
/// than its own. A 64th: a clock with an error of a 1,000th is broken, and corrections slew a clock
/// by a 2,000th. (Redlock allows a 100th.) The times of two clocks are never compared.
pub const LEASE_MARGIN: u32 = 64;

/// A lease is at risk when less than this part of it is left. A third: while renewals arrive in
/// time, three quarters are left.
pub const LEASE_AT_RISK: u32 = 3;

/// How many locks that it took by `lock` a clerk remembers, to warn a task that waits to acquire
/// one of them. 1,024: some 100 KiB. There is no warning for more.
pub const MAX_REMEMBERED_LOCKS: usize = 1_024;

/// How much of a lease is left, in percent, when the standby thread checks that the clerk's runtime
/// runs. 47: a clerk waits for a slow server until half is left, less [`LEASE_MARGIN`].
pub const LEASE_LEFT_TO_CHECK: u32 = 47;

/// How much of a lease is left, in percent, when the standby thread renews it, because the clerk's
/// runtime has not responded. 40: 4 s of the default lease are enough to dial twice.
pub const LEASE_LEFT_TO_STANDBY: u32 = 40;

/// How long at most a call depends on its caller's polls, before a task polls it too. 10 ms: few
/// calls take longer, and a program that stops polling hardly notices it.
pub const DRIVE_AFTER: Duration = Duration::from_millis(10);

/// How long a release may be pending before the standby thread pings the clerk's runtime, and how
/// long that may take to respond. 100 ms: twice that leaves most of [`EXIT_TIMEOUT`].
pub const RELEASE_OVERDUE: Duration = Duration::from_millis(100);

/// How often the standby thread pings a clerk's runtime, and how long that may take to respond,
/// while the lease is no measure of urgency: for a request for any of several locks, a waiter with
/// a lease above [`WAITER_LEASE`] or with a hold limit, and a resumed ticket. 500 ms: a busy
/// runtime responds by then.
pub(crate) const URGENT_CHECK: Duration = Duration::from_millis(500);

/// How long a lock stays held after its [`at_most`](crate::clerk::LockRequest::at_most) limit, so
/// that the work can stop. 1 s: enough for a program that still runs, and short for the waiters.
pub const AT_MOST_MARGIN: Duration = Duration::from_secs(1);

/// How many locks of dropped guards a session releases at a time. Enough to keep the servers
/// busy, and to leave room for other calls.
pub const RELEASES_IN_FLIGHT: usize = CALLS_IN_FLIGHT * 3 / 4;
