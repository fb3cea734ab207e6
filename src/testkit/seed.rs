//! Makes a test on a paused clock repeat. Clerks and servers draw their jitter from the thread's
//! generator of `fastrand`, so the state of that generator is the seed.

use std::cell::RefCell;
use std::ffi::OsStr;
use std::sync::{Arc, Weak};

/// The variable that replaces the seed of every test.
const VARIABLE: &str = "TESTKIT_SEED";

thread_local! {
    static IN_USE: RefCell<Weak<u64>> = const { RefCell::new(Weak::new()) };
}

/// The seed of the servers in memory that run on this thread.
#[derive(Debug)]
pub(super) struct Seed {
    _in_use: Arc<u64>,
}

impl Seed {
    /// Seeds the thread, and prints how to repeat that. Servers that start while others run share
    /// the seed of those, so that one number repeats the whole test.
    #[expect(clippy::disallowed_methods, reason = "libtest owns the command line")]
    pub(super) fn begin(given: Option<u64>) -> Self {
        if let Some(running) = IN_USE.with_borrow(Weak::upgrade) {
            return Self { _in_use: running };
        }
        let variable = std::env::var_os(VARIABLE).filter(|it| !it.is_empty());
        // The generator's own state changes nothing, so a test may also seed that itself.
        let seed = variable.map(|it| parse(&it)).or(given);
        let seed = seed.unwrap_or_else(fastrand::get_seed);
        fastrand::seed(seed);
        // The harness shows this if the test fails, whether by a panic or by an error.
        eprintln!("to repeat this run, set {VARIABLE}={seed}");
        let in_use = Arc::new(seed);
        IN_USE.set(Arc::downgrade(&in_use));
        Self { _in_use: in_use }
    }
}

fn parse(value: &OsStr) -> u64 {
    let seed = value.to_str().and_then(|it| it.trim().parse().ok());
    seed.unwrap_or_else(|| {
        let found = value.display();
        panic!("{VARIABLE} must be a whole number below 2^64, but is `{found}`")
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    #[should_panic(expected = "TESTKIT_SEED must be a whole number below 2^64, but is `-1`")]
    fn an_invalid_seed_is_not_ignored() {
        parse("-1".as_ref());
    }

    #[test]
    fn only_the_first_servers_of_a_thread_seed_it() {
        fastrand::seed(7);
        let first = Seed::begin(None);
        let seed = fastrand::get_seed();
        let second = Seed::begin(Some(8));
        assert_eq!(fastrand::get_seed(), seed);
        drop((first, second));
        fastrand::seed(9);
        let _later = Seed::begin(Some(7));
        assert_eq!(fastrand::get_seed(), seed);
    }
}
