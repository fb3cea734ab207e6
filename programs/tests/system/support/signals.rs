//! Gives the tests' programs the default action for SIGHUP, SIGINT and SIGQUIT.
//!
//! `nohup cargo test` ignores SIGHUP, and `cargo test &` in a script ignores SIGINT and SIGQUIT. A
//! child inherits an ignored signal, and would never react to it.

use std::process::Command;
use std::sync::Arc;

use signal_hook::consts::{SIGHUP, SIGINT, SIGQUIT};

/// Replaces ignoring with a handler that has no effect, because a child does not inherit a handler.
/// It runs before `main`, so that the order of the tests does not matter.
#[allow(unsafe_code, reason = "it needs nothing that Rust sets up for `main`")]
#[ctor::ctor(unsafe)]
fn catch_the_ignored_signals() {
    for signal in [SIGHUP, SIGINT, SIGQUIT] {
        if is_ignored(signal) {
            signal_hook::flag::register(signal, Arc::default()).expect("a handler");
        }
    }
}

/// Asks a shell, which cannot trap a signal that it has inherited as ignored.
fn is_ignored(signal: i32) -> bool {
    let script = format!("trap 'exit 1' {signal}; kill -{signal} $$; exit 0");
    let status = Command::new("/bin/sh").args(["-c", &script]).status();
    status.expect("there is a shell").success()
}
