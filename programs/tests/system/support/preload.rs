//! Changes the system calls of a program by a library for `LD_PRELOAD`.

use std::fs;
use std::process::Command;

use lockservice_test_support::testbed::Testbed;

/// Compiles the library, and returns its path.
pub(crate) fn compile(bed: &Testbed, source: &str) -> String {
    fs::write(bed.path().join("preload.c"), source).expect("it is written");
    let mut cc = Command::new("cc");
    cc.args(["-shared", "-fPIC", "-o", "preload.so", "preload.c"]);
    let status = cc.current_dir(bed.path()).status();
    assert!(status.expect("cc runs").success());
    bed.path().join("preload.so").display().to_string()
}
