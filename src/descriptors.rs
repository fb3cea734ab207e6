//! The limit of open file descriptors.

use std::iter::successors;

use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};

/// The highest limit to ask for if there is no hard limit.
const HIGHEST: u64 = 1 << 20;

/// Raises the limit as far as this process may, and returns it. None if there is none.
#[allow(clippy::must_use_candidate, reason = "most callers only raise it")]
pub fn raise_limit() -> Option<u64> {
    let limit = getrlimit(Resource::Nofile);
    let is_granted = |wanted| {
        let current = Some(wanted);
        setrlimit(Resource::Nofile, Rlimit { current, ..limit }).is_ok()
    };
    // If no higher limit is granted, the old one stays in effect.
    let _ = higher_limits(limit).any(is_granted);
    getrlimit(Resource::Nofile).current
}

/// The limits to try, the highest first. macOS reports no hard limit, but refuses a limit above its
/// own, which differs between machines.
fn higher_limits(limit: Rlimit) -> impl Iterator<Item = u64> {
    let highest = limit.maximum.unwrap_or(HIGHEST);
    let limits = successors(Some(highest), |it| Some(it - it.div_ceil(8)));
    limits.take_while(move |it| limit.current.is_some_and(|current| *it > current))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_limits_descend_from_the_hard_limit_in_small_steps_and_lower_nothing() {
        let limits = |current, maximum| higher_limits(Rlimit { current, maximum });
        assert_eq!(limits(Some(256), Some(4_096)).next(), Some(4_096));
        let granted = limits(Some(256), None).find(|it| *it <= 24_576);
        assert!(granted.is_some_and(|it| it > 21_000), "{granted:?}");
        assert_eq!(limits(Some(4_096), Some(4_096)).next(), None);
        assert_eq!(limits(None, None).next(), None);
    }
}
