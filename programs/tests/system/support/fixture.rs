//! A running pair of `lockd` processes, its clients, and a directory for a test's files.

use std::path::PathBuf;
use std::time::Duration;

use lockservice::Clerk;
use lockservice::testkit::Pair;
use tempfile::TempDir;

use super::load::processes;
use super::lockc::Lockc;
use super::program::{Ended, Program};

pub(crate) struct Fixture {
    pub(crate) pair: Pair,
    directory: TempDir,
}

impl Fixture {
    pub(crate) async fn new() -> Self {
        Self {
            pair: Pair::start(processes().unix()).await,
            directory: tempfile::tempdir().expect("a directory"),
        }
    }

    pub(crate) fn path(&self, name: &str) -> PathBuf {
        self.directory.path().join(name)
    }

    /// Connects a clerk whose lease does not end by chance.
    pub(crate) async fn clerk(&self) -> Clerk {
        let builder = Clerk::builder(self.pair.servers().clone()).lease(Duration::from_mins(1));
        builder.connect().await.expect("a server answers")
    }

    pub(crate) fn lockc(&self) -> Lockc {
        Lockc::at(self.pair.servers())
    }

    /// Starts `lockc` with arguments that are separated by whitespace.
    pub(crate) fn start(&self, words: &str) -> Program {
        self.lockc().words(words).start()
    }

    /// Runs `lockc` to its end.
    pub(crate) async fn output(&self, words: &str) -> Ended {
        self.lockc().words(words).output().await
    }
}
