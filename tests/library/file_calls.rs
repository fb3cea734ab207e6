//! Records the system calls by which a process makes files durable, through a preloaded library.
//!
//! Killing a process cannot reveal a missing sync, because the kernel keeps what was written.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

/// A write that contains this text is recorded as `write-marker`, and its file's next sync is slow.
pub(crate) const MARKER: &str = "the-marked-write";

/// Compiles the library in `directory`, and returns its path, for `LD_PRELOAD`.
pub(crate) fn compile(directory: &Path) -> PathBuf {
    let source = directory.join("file_calls.c");
    let library = source.with_extension("so");
    fs::write(&source, include_str!("file_calls.c")).expect("it is written");
    let mut cc = Command::new("cc");
    cc.args(["-shared", "-fPIC", &format!("-DMARKER=\"{MARKER}\""), "-o"]);
    let status = cc.arg(&library).arg(source).status();
    assert!(status.expect("cc runs").success());
    library
}

/// Returns the completed calls of the process whose working directory this is, in their order.
pub(crate) fn read(directory: &Path) -> Vec<String> {
    let calls = fs::read_to_string(directory.join("calls")).expect("the library was loaded");
    calls.lines().map(str::to_owned).collect()
}
