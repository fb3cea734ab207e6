//! The resource usage of this process, as the operating system reports it.

use std::fs;

use rustix::param::page_size;
use rustix::process::{Resource, getrlimit};

/// The resident memory of this process, in bytes. `None` if the system does not report it.
pub(super) fn resident_bytes() -> Option<u64> {
    let statm = fs::read_to_string("/proc/self/statm").ok()?;
    let pages: u64 = statm.split(' ').nth(1)?.parse().ok()?;
    Some(pages * page_size() as u64)
}

/// How many file descriptors this process has open. `None` if the system does not report it.
pub(super) fn open_descriptors() -> Option<u64> {
    Some(fs::read_dir("/proc/self/fd").ok()?.count() as u64)
}

/// How many file descriptors this process may have open. `None` without a limit.
pub(super) fn max_descriptors() -> Option<u64> {
    getrlimit(Resource::Nofile).current
}
