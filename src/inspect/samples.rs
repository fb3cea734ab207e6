//! Locks for tests. The numbers of a session and its client are equal, and so are the token and the
//! time of a grant.

use crate::service::{LockInfo, LockMode, QueueEntryInfo};
use crate::types::{ClientId, SessionId, Token, UnixTime};

fn entry(session: u64, mode: LockMode, token: Option<u64>) -> QueueEntryInfo {
    QueueEntryInfo {
        // The prefix of the client's id is the session's number.
        client: ClientId::from_u128(u128::from(session) << 96).prefix(),
        session: SessionId(session),
        mode,
        token: token.map(Token::new),
        since: token.map(UnixTime),
        name: None,
        address: None,
        inside: Vec::new(),
        retained_for: None,
        is_left: false,
        weight: 1,
        value: None,
    }
}

/// Makes a session run inside others, the nearest first.
pub fn inside(locks: &mut [LockInfo], session: u64, outer: &[u64]) {
    let entries = locks.iter_mut().flat_map(|lock| &mut lock.entries);
    for entry in entries.filter(|entry| entry.session.0 == session) {
        entry.inside = outer.iter().copied().map(SessionId).collect();
    }
}

fn with_mode(name: &str, mode: LockMode, holders: &[(u64, u64)], queue: &[u64]) -> LockInfo {
    let holders = holders
        .iter()
        .map(|(session, token)| entry(*session, mode, Some(*token)));
    let waiting = match mode {
        LockMode::Permits(_) => mode,
        _ => LockMode::Exclusive,
    };
    let waiters = queue.iter().map(|session| entry(*session, waiting, None));
    LockInfo {
        name: name.parse().expect("a good name"),
        is_unowned: false,
        entries: holders.chain(waiters).collect(),
        waiters: queue.len() as u64,
    }
}

/// Returns a lock with holders, given as session and token, and waiters.
#[must_use]
pub fn lock(name: &str, holders: &[(u64, u64)], queue: &[u64]) -> LockInfo {
    with_mode(name, LockMode::Exclusive, holders, queue)
}

/// Returns a shared lock with holders, given as session and token, and exclusive waiters.
#[must_use]
pub fn shared(name: &str, holders: &[(u64, u64)], queue: &[u64]) -> LockInfo {
    with_mode(name, LockMode::Shared, holders, queue)
}

/// Returns a lock with permits. Each waiter wants one as well.
#[must_use]
#[expect(clippy::missing_panics_doc, reason = "a test gives it permits")]
pub fn permits(name: &str, most: u32, holders: &[(u64, u64)], queue: &[u64]) -> LockInfo {
    let most = most.try_into().expect("not zero");
    with_mode(name, LockMode::Permits(most), holders, queue)
}

/// Returns a held unowned lock with waiters.
#[must_use]
pub fn unowned(name: &str, queue: &[u64]) -> LockInfo {
    LockInfo {
        is_unowned: true,
        ..lock(name, &[], queue)
    }
}

/// Returns a free lock.
#[must_use]
pub fn free(name: &str) -> LockInfo {
    lock(name, &[], &[])
}

/// A complete history of these grants.
#[must_use]
pub const fn history(grants: Vec<super::EndedGrant>) -> super::History {
    super::History {
        grants,
        complete_since: UnixTime(0),
        is_truncated: false,
    }
}
