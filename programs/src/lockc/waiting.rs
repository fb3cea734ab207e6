//! The messages that `lockc` prints while it waits for a lock, and when the lock is not granted.

use std::convert::Infallible;
use std::fmt::Write as _;
use std::future::pending;
use std::io::{self, IsTerminal as _};
use std::time::{Duration, SystemTime};

use rustix::termios::tcgetpgrp;
use tokio::time::{sleep, timeout};

use crate::escape::escaped;
use crate::exit::complain;
use crate::phrases::{HolderName, pause};
use crate::platform::process_group;
use crate::progress::Line;
use lockservice::clerk::{Clerk, InspectError, Unavailable};
use lockservice::inspect::LockInfo;
use lockservice::internals::config::CALL_TIMEOUT;
use lockservice::types::{ClientPrefix, LockName};

/// How long a wait lasts before the message appears: most are over by then.
const QUIET: Duration = Duration::from_millis(500);

/// How often the message is updated. An inspection costs the servers about as much as a call.
const EVERY: Duration = Duration::from_secs(1);

/// Shows on the terminal what the command waits for. Dropping the future clears the line. If
/// `is_verbose`, also prints it once as a message, which stays in a log.
///
/// # Cancel safety
///
/// Safe.
pub(super) async fn tell(clerk: &Clerk, names: &[LockName], is_verbose: bool) -> Infallible {
    sleep(QUIET).await;
    if is_verbose {
        // This line is never updated, so it waits through a failover for the holder's name.
        complain("lockc", &waiting_now(clerk, names, CALL_TIMEOUT).await);
    }
    if !io::stderr().is_terminal() {
        pending::<()>().await;
    }
    let line = Line::new();
    loop {
        // A background process must not write into the line that the user is typing.
        if process_group(None).is_some_and(|own| tcgetpgrp(io::stderr()) == Ok(own)) {
            line.say(&waiting_now(clerk, names, EVERY).await);
        }
        sleep(EVERY).await;
    }
}

async fn waiting_now(clerk: &Clerk, names: &[LockName], limit: Duration) -> String {
    let [name] = names else {
        return format!("waiting for any of {}", listed(names));
    };
    match timeout(limit, clerk.show(name.as_str())).await {
        // The access policy may let this client wait for the lock but not inspect it.
        Ok(Err(InspectError::Unavailable(Unavailable::Denied(_)))) => waiting_for(name),
        shown => {
            let seen = shown.ok().and_then(Result::ok);
            waiting(name, seen.as_ref(), clerk.client(), SystemTime::now())
        }
    }
}

/// Explains in one line why the lock was not granted.
///
/// # Cancel safety
///
/// Safe.
pub(super) async fn refusal(
    clerk: &Clerk,
    names: &[LockName],
    exit: u8,
    is_chosen: bool,
) -> String {
    let hint = if is_chosen {
        ""
    } else {
        " (-E chooses another)"
    };
    format!("{}; exit code {exit}{hint}", why_held(clerk, names).await)
}

/// `jobs/nightly is held by deploy@web-3 for 12s`.
///
/// # Cancel safety
///
/// Safe.
pub(super) async fn why_held(clerk: &Clerk, names: &[LockName]) -> String {
    let why = if let [name] = names {
        // The outcome is known, so the name of the holder is not worth a long wait.
        let shown = timeout(EVERY, clerk.show(name.as_str())).await;
        let seen = shown.ok().and_then(Result::ok);
        let why = seen.and_then(|lock| held_by(&lock, SystemTime::now()));
        why.unwrap_or_else(|| "was held by others".to_owned())
    } else {
        "were all held by others".to_owned()
    };
    format!("{} {why}", listed(names))
}

fn listed(names: &[LockName]) -> String {
    let names: Vec<_> = names.iter().map(LockName::as_str).collect();
    escaped(&names.join(", ")).to_string()
}

fn waiting_for(name: &LockName) -> String {
    format!("waiting for {}", escaped(name.as_str()))
}

/// `waiting for jobs/nightly, held by deploy@web-3 for 12s, 3 ahead`.
fn waiting(name: &LockName, seen: Option<&LockInfo>, me: ClientPrefix, now: SystemTime) -> String {
    let mut text = waiting_for(name);
    let Some(lock) = seen else {
        text.push_str("; no server answers at the moment");
        return text;
    };
    if let Some(held) = held_by(lock, now) {
        // Writing to a `String` cannot fail.
        let _ = write!(
            text,
            ", {}",
            held.trim_start_matches("is ").trim_start_matches("was ")
        );
    }
    let ahead = lock.queue().take_while(|entry| entry.client != me).count();
    if ahead == lock.queue().count() && lock.omitted_waiters() > 0 {
        let _ = write!(text, ", one of {} waiters", lock.waiters);
    } else if ahead > 0 {
        let _ = write!(text, ", {ahead} ahead");
    }
    text
}

/// `is held by deploy@web-3 and 1 more for 12s`. None if the lock is free.
fn held_by(lock: &LockInfo, now: SystemTime) -> Option<String> {
    if lock.is_unowned {
        return Some("is held by nobody, until `lockc unlock` frees it".to_owned());
    }
    let first = lock.holders().next()?;
    if let Some(pause) = pause(first, now) {
        return Some(format!("was paused by {pause}"));
    }
    if first.is_left {
        let more = first.retained_for.unwrap_or_default().as_secs();
        let more = humantime::format_duration(Duration::from_secs(more));
        return Some(format!("is retained for {more} more"));
    }
    let mut text = format!("is held by {}", HolderName(first));
    let others = lock.holders().count() - 1;
    if lock.may_omit_holders() {
        let _ = write!(text, " and at least {others} more");
    } else if others > 0 {
        let _ = write!(text, " and {others} more");
    }
    if let Some(since) = first.since {
        let held = now.duration_since(since.time()).unwrap_or_default();
        let held = humantime::format_duration(Duration::from_secs(held.as_secs()));
        let _ = write!(text, " for {held}");
    }
    Some(text)
}

#[cfg(test)]
mod tests {
    use super::*;
    use lockservice::internals::inspect::{free, lock, shared, unowned};
    use lockservice::types::UnixTime;

    /// The id of a client in the samples.
    fn client(number: u128) -> ClientPrefix {
        lockservice::types::ClientId::from_u128(number << 96).prefix()
    }

    fn said(lock: &LockInfo, me: u128) -> String {
        waiting(&lock.name, Some(lock), client(me), UnixTime(22).time())
    }

    #[test]
    fn it_says_who_has_the_lock_since_when_and_how_many_are_ahead() {
        let held = lock("a", &[(1, 10)], &[2, 3, 4]);
        assert_eq!(
            said(&held, 4),
            "waiting for a, held by 00000001/1 for 12s, 2 ahead"
        );
        assert_eq!(said(&held, 2), "waiting for a, held by 00000001/1 for 12s");
        let held = shared("a", &[(1, 10), (2, 11)], &[3]);
        assert_eq!(
            said(&held, 3),
            "waiting for a, held by 00000001/1 and 1 more for 12s"
        );
    }

    #[test]
    fn a_lock_that_belongs_to_nobody_is_told_for_nobody_may_ever_free_it() {
        assert_eq!(
            said(&unowned("a", &[1]), 1),
            "waiting for a, held by nobody, until `lockc unlock` frees it"
        );
    }

    #[test]
    fn a_truncated_listing_is_not_counted_as_complete() {
        let holders: Vec<_> = (1..=256).map(|session| (session, 10)).collect();
        let mut held = shared("a", &holders, &[]);
        held.waiters = 7;
        assert_eq!(
            said(&held, 999),
            "waiting for a, held by 00000001/1 and at least 255 more for 12s, one of 7 waiters"
        );
    }

    #[test]
    fn a_name_cannot_write_to_the_terminal() {
        assert!(!said(&free("a\x1b[2J"), 1).contains('\x1b'));
        let name = LockName::new("a").expect("a name");
        assert_eq!(
            waiting(&name, None, client(1), SystemTime::now()),
            "waiting for a; no server answers at the moment"
        );
    }
}
