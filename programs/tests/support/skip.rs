//! Tests that cannot run on this machine. With `FAIL_ON_SKIP` set, they fail.

use std::io::{self, Write as _};

use libtest_mimic::Completion;

/// Reports that the current test cannot run here, and why. The standard harness still counts it as
/// passed, so prefer `#[ignore]` where the reason is known at compile time.
pub fn skip(reason: &str) {
    assert_may_skip(reason);
    report(reason);
}

/// The same for a test of the default run that lacks a right of root. `.ci/run` runs the tests
/// without root, and then as root those that it names in `RUN_AS_ROOT`.
pub fn skip_without_root(reason: &str) {
    let Some(listed) = variable("RUN_AS_ROOT") else {
        return skip(reason);
    };
    let test = current_test();
    assert!(
        listed.split(' ').any(|name| test.ends_with(name)),
        "no step would run this test: add it to RUN_AS_ROOT in .ci/steps.sh"
    );
    report(reason);
}

fn report(reason: &str) {
    // The harness captures `eprintln`, and hides its output if the test passes.
    let line = format!("\ntest {} ... SKIPPED: {reason}\n", current_test());
    let _ = io::stderr().write_all(line.as_bytes());
}

fn current_test() -> String {
    std::thread::current().name().unwrap_or_default().to_owned()
}

/// The same for a trial of `libtest_mimic`, which counts it as ignored.
pub fn skipped(reason: &str) -> Completion {
    assert_may_skip(reason);
    Completion::ignored_with(reason)
}

fn assert_may_skip(reason: &str) {
    assert!(
        variable("FAIL_ON_SKIP").is_none(),
        "FAIL_ON_SKIP is set, but the test cannot run: {reason}"
    );
}

#[expect(clippy::disallowed_methods, reason = "libtest owns the command line")]
fn variable(name: &str) -> Option<String> {
    std::env::var(name).ok().filter(|it| !it.is_empty())
}
