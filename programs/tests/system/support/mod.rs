//! What the tests of several features have in common.

pub(crate) mod edition;
pub(crate) mod group;
pub(crate) mod load;
pub(crate) mod one_sided;
pub(crate) mod program;
mod signals;
pub(crate) mod traced;
pub(crate) mod vanish;

use std::fmt::Display;
use std::fs;
use std::io::{self, Write as _};
use std::process::Command;

use lockservice::testkit::Process;

/// Reports that the current test cannot run here, and why. The standard harness still counts it as
/// passed, so prefer `#[ignore]` where the reason is known at compile time.
///
/// With `FAIL_ON_SKIP` set, the test fails instead.
#[expect(clippy::disallowed_methods, reason = "libtest owns the command line")]
pub(crate) fn say_skipped(why: impl Display) {
    let may_skip = std::env::var_os("FAIL_ON_SKIP").is_none_or(|it| it.is_empty());
    assert!(
        may_skip,
        "FAIL_ON_SKIP is set, but the test cannot run: {why}"
    );
    // The harness captures `eprintln`, and hides its output if the test passes.
    let thread = std::thread::current();
    let test = thread.name().unwrap_or_default();
    let _ = io::stderr().write_all(format!("\ntest {test} ... SKIPPED: {why}\n").as_bytes());
}

/// Returns why `unshare` cannot create namespaces with these options, or `None` if it can.
pub(crate) fn missing_namespaces(options: &[&str]) -> Option<&'static str> {
    let unshared = Command::new("unshare").args(options).arg("true").output();
    let can_unshare = unshared.is_ok_and(|output| output.status.success());
    (!can_unshare).then_some("it needs root, and `unshare`")
}

/// Returns what the system says about the memory of a process, in KiB: `VmRSS` is what it uses now,
/// and `VmHWM` the most that it has used.
pub(crate) fn memory(process: &Process, what: &str) -> u64 {
    let status = fs::read_to_string(format!("/proc/{}/status", process.id()));
    let status = status.expect("the process runs");
    let mut lines = status.lines().filter_map(|line| line.split_once(':'));
    let (_, kib) = lines.find(|(name, _)| *name == what).expect("its memory");
    let kib = kib.trim().strip_suffix(" kB").expect("a unit");
    kib.parse().expect("a number")
}
