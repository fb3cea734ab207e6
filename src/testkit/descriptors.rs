//! Gives the tests of a process enough file descriptors.
//!
//! Servers and their proxies take many, and tests run in parallel. The usual soft limit is 1,024 on
//! Linux, and 256 on macOS. A test without descriptors fails by a timeout, far from the cause.

use std::cell::Cell;
use std::sync::LazyLock;

use crate::descriptors::raise_limit;

/// A lower limit may be the cause of a failure: ten clusters at once need over 1,024.
const AMPLE: u64 = 4_096;

/// The limit, which is raised once.
static LIMIT: LazyLock<Option<u64>> = LazyLock::new(raise_limit);

thread_local! {
    /// Whether the failure on this thread has named the limit.
    static IS_NAMED: Cell<bool> = const { Cell::new(false) };
}

/// Belongs to everything that uses descriptors. If a test fails, it names a low limit.
#[derive(Debug)]
pub(super) struct Descriptors {
    limit: Option<u64>,
}

impl Descriptors {
    /// Raises the soft limit of this process to its hard limit.
    pub(super) fn raise() -> Self {
        Self { limit: *LIMIT }
    }
}

impl Drop for Descriptors {
    fn drop(&mut self) {
        if let Some(limit) = self.limit.filter(|limit| *limit < AMPLE)
            && std::thread::panicking()
            && !IS_NAMED.replace(true)
        {
            eprintln!(
                "--- this process may have only {limit} file descriptors, which can fail a test: \
                 raise the hard limit (ulimit -Hn), or pass a lower --test-threads"
            );
        }
    }
}

#[cfg(test)]
mod tests {
    use std::process::Command;

    use crate::testkit::Reserved;

    #[test]
    #[should_panic(expected = "on purpose")]
    fn a_test_has_more_ports_than_a_low_soft_limit() {
        let _ports = [(); 100].map(|()| Reserved::tcp().expect("a port"));
        panic!("on purpose");
    }

    #[test]
    fn the_soft_limit_is_raised_and_a_failure_names_a_low_hard_limit_once() {
        let script = r#"ulimit -n 200 && ulimit -Sn 50 && exec "$0" --nocapture more_ports_than"#;
        let this = std::env::current_exe().expect("it runs");
        let output = Command::new("sh").args(["-c", script]).arg(this).output();
        let output = output.expect("sh runs");
        assert!(output.status.success(), "{output:?}");
        let said = String::from_utf8_lossy(&output.stderr);
        assert_eq!(said.matches("only 200 file descriptors").count(), 1);
    }
}
