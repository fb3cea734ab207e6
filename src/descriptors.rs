//! The limit of open file descriptors.

use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};

/// The limit that macOS always grants. macOS reports no hard limit, but has one.
const OPEN_MAX: u64 = 10_240;

/// Raises the limit as far as this process may, and returns it. None if there is none.
#[allow(clippy::must_use_candidate, reason = "most callers only raise it")]
pub fn raise_limit() -> Option<u64> {
    let Rlimit { current, maximum } = getrlimit(Resource::Nofile);
    let current = maximum.or_else(|| Some(current?.max(OPEN_MAX)));
    // If `setrlimit` fails, the old limit stays in effect.
    let _ = setrlimit(Resource::Nofile, Rlimit { current, maximum });
    getrlimit(Resource::Nofile).current
}
