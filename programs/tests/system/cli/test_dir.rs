//! A directory in which a test starts each server of a pair itself.

use std::path::Path;
use std::time::Duration;

use lockservice_test_support::testbed::{Testbed, layer};
use tokio::time::timeout;

use crate::support::program::{Program, next_line};

/// Longer than any step takes, even on a busy machine.
pub(super) const TIMEOUT: Duration = Duration::from_secs(30);

/// A pair whose servers run as [`Program`]s, so that a test reads their stderr line by line.
pub(super) struct TestDir {
    testbed: Testbed,
}

layer!(TestDir);

impl TestDir {
    pub(super) fn new() -> Self {
        let testbed = Testbed::on_sockets(&["a", "b"]);
        Self { testbed }
    }

    pub(super) async fn listening(&self, args: &[&str]) -> Program {
        let mut lockd = self.start(args);
        lockd.line_with("listens on").await;
        lockd
    }

    pub(super) fn start(&self, args: &[&str]) -> Program {
        self.start_with(args, None)
    }

    pub(super) fn start_with(&self, args: &[&str], variable: Option<(&str, &Path)>) -> Program {
        let mut lockd = tokio::process::Command::new(env!("CARGO_BIN_EXE_lockd"));
        lockd.env_clear().env("LOCK_SERVERS", self.list());
        lockd.envs(variable).args(args);
        Program::start(lockd)
    }
}

impl Program {
    /// Reads stderr up to a line that contains `text`.
    pub(super) async fn line_with(&mut self, text: &str) -> String {
        let find = async {
            loop {
                let line = next_line(&mut self.stderr).await;
                if line.contains(text) {
                    return line;
                }
            }
        };
        timeout(TIMEOUT, find).await.expect(text)
    }

    pub(super) async fn exit_code(mut self) -> Option<i32> {
        let status = timeout(TIMEOUT, self.exited()).await;
        status.expect("it ends in time").code()
    }
}
