//! A directory with a configuration file, and sockets for the servers.

use std::fs;
use std::path::PathBuf;

use tempfile::TempDir;
use tokio::process::Command;

use crate::support::program::{Program, next_line};

pub(crate) struct TestDir(TempDir);

impl TestDir {
    /// `config`: the text of the configuration file.
    pub(crate) fn new(config: &str) -> Self {
        let place = Self(tempfile::tempdir().expect("a directory"));
        place.configure(config);
        place
    }

    pub(crate) fn path(&self, name: &str) -> PathBuf {
        self.0.path().join(name)
    }

    pub(crate) fn config(&self) -> PathBuf {
        self.path("lockd.toml")
    }

    pub(crate) fn configure(&self, config: &str) {
        fs::write(self.config(), config).expect("a file");
    }

    /// `lockd` in this directory. The sockets of its servers are there too.
    pub(crate) fn lockd(&self, args: &[&str]) -> Command {
        let mut lockd = Command::new(env!("CARGO_BIN_EXE_lockd"));
        lockd.env_clear().current_dir(self.0.path());
        lockd.env("LOCK_SERVERS", "unix:a,unix:b").args(args);
        lockd
    }

    /// Runs `lockd` to its end. Returns its exit code, stdout and stderr.
    pub(crate) async fn ends(&self, args: &[&str]) -> (Option<i32>, String, String) {
        let mut program = Program::start(self.lockd(args));
        let (out, err) = program.rest().await;
        (program.exited().await.code(), out, err)
    }
}

/// Reads the log up to a line with `text`, and returns what came until then.
pub(crate) async fn log_until(program: &mut Program, text: &str) -> String {
    let mut log = String::new();
    while !log.contains(text) {
        log += &next_line(&mut program.stderr).await;
        log.push('\n');
    }
    log
}
