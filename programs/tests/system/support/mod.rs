//! What the tests of several features have in common.

pub(crate) mod edition;
pub(crate) mod fixture;
pub(crate) mod group;
pub(crate) mod load;
pub(crate) mod lockc;
pub(crate) mod one_sided;
pub(crate) mod preload;
pub(crate) mod program;
mod signals;
pub(crate) mod traced;
#[path = "../../../../tests/library/owned/vanish.rs"]
pub(crate) mod vanish;
pub(crate) mod whole;

use std::fs;
use std::process::Command;

use lockservice::testkit::Process;

/// Returns why `unshare` cannot create namespaces with these options, or `None` if it can.
pub(crate) fn missing_namespaces(options: &[&str]) -> Option<&'static str> {
    let can_unshare = succeeds(&[&["unshare"], options, &["true"]].concat());
    (!can_unshare).then_some("it needs root, and `unshare`")
}

/// Probes for a program or a right. Root in a container lacks most rights too.
pub(crate) fn succeeds(command: &[&str]) -> bool {
    let output = Command::new(command[0]).args(&command[1..]).output();
    output.is_ok_and(|output| output.status.success())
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
