//! Tests that cannot run on this machine. With `FAIL_ON_SKIP` set, they fail.

use std::io::{self, Write as _};

use libtest_mimic::Completion;

/// Reports that the current test cannot run here, and why. The standard harness still counts it as
/// passed, so prefer `#[ignore]` where the reason is known at compile time.
pub fn skip(reason: &str) {
    assert_may_skip(reason);
    // The harness captures `eprintln`, and hides its output if the test passes.
    let thread = std::thread::current();
    let test = thread.name().unwrap_or_default();
    let _ = io::stderr().write_all(format!("\ntest {test} ... SKIPPED: {reason}\n").as_bytes());
}

/// The same for a trial of `libtest_mimic`, which counts it as ignored.
pub fn skipped(reason: &str) -> Completion {
    assert_may_skip(reason);
    Completion::ignored_with(reason)
}

#[expect(clippy::disallowed_methods, reason = "libtest owns the command line")]
fn assert_may_skip(reason: &str) {
    let may_skip = std::env::var_os("FAIL_ON_SKIP").is_none_or(|it| it.is_empty());
    assert!(
        may_skip,
        "FAIL_ON_SKIP is set, but the test cannot run: {reason}"
    );
}
