//! Makes a test on a paused clock repeat. Clerks and servers draw their jitter from the thread's
//! generator of `fastrand`, so the state of that generator is the seed.

use std::cell::Cell;
use std::ffi::OsStr;

use tokio::runtime::{self, Handle};

/// The variable that replaces the seed of every test.
const VARIABLE: &str = "TESTKIT_SEED";

thread_local! {
    /// The runtime whose seed this thread has printed last.
    static SEEDED: Cell<Option<runtime::Id>> = const { Cell::new(None) };
}

/// Seeds the thread for the first servers of a runtime, and prints how to repeat that.
///
/// Later servers continue from there unless they are `given` a seed, because the tasks of earlier
/// ones may still draw from the generator. So one number repeats the whole runtime.
#[expect(clippy::disallowed_methods, reason = "libtest owns the command line")]
pub(super) fn seed_thread(given: Option<u64>) {
    let runtime = Some(Handle::current().id());
    if SEEDED.replace(runtime) == runtime {
        if let Some(seed) = given {
            fastrand::seed(seed);
            eprintln!("further servers start with `.seed({seed})`");
        }
        return;
    }
    let variable = std::env::var_os(VARIABLE).filter(|it| !it.is_empty());
    // The generator's own state changes nothing, so a test may also seed that itself.
    let seed = variable.map(|it| parse(&it)).or(given);
    let seed = seed.unwrap_or_else(fastrand::get_seed);
    fastrand::seed(seed);
    // The harness shows this if the test fails, whether by a panic or by an error.
    eprintln!("to repeat this run, set {VARIABLE}={seed}");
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

    #[tokio::test]
    async fn later_servers_of_a_runtime_change_the_generator_only_by_their_own_seed() {
        seed_thread(None);
        let state = fastrand::get_seed();
        seed_thread(None);
        assert_eq!(fastrand::get_seed(), state);
        seed_thread(Some(7));
        assert_eq!(fastrand::get_seed(), 7);
    }
}
