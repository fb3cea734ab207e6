//! Builds a `lockc` command. A `Testbed` has its own, for its servers and its directory.

use std::ffi::OsStr;
use std::fmt::Display;
use std::path::Path;
use std::process::Command;

use super::program::{Ended, Program, TIMEOUT};

/// The path of `lockc`, for a script or another program that starts it.
pub(crate) const LOCKC: &str = env!("CARGO_BIN_EXE_lockc");

/// The directory of `lockc` and `lockd`, for the `PATH` of a script.
pub(crate) fn programs() -> &'static Path {
    Path::new(LOCKC).parent().expect("a directory")
}

/// A command line. The environment starts out empty, so a developer's settings reach no test.
#[must_use = "nothing runs until it is started"]
pub(crate) struct Lockc(Command);

impl Lockc {
    pub(crate) fn new() -> Self {
        Self::under(&[])
    }

    /// Addresses these servers.
    pub(crate) fn at(servers: impl Display) -> Self {
        Self::new().servers(servers)
    }

    /// Runs it through a command that executes its arguments, such as `nohup`.
    pub(crate) fn under(wrapper: &[&str]) -> Self {
        let mut words = wrapper.iter().chain(&[LOCKC]);
        let mut command = Command::new(words.next().expect("a program"));
        command.args(words).env_clear();
        Self(command)
    }

    pub(crate) fn servers(self, servers: impl Display) -> Self {
        self.env("LOCK_SERVERS", servers)
    }

    pub(crate) fn env(mut self, name: &str, value: impl Display) -> Self {
        self.0.env(name, value.to_string());
        self
    }

    pub(crate) fn args(mut self, args: impl IntoIterator<Item: AsRef<OsStr>>) -> Self {
        self.0.args(args);
        self
    }

    /// Adds arguments that are separated by whitespace.
    pub(crate) fn words(self, words: &str) -> Self {
        self.args(words.split_whitespace())
    }

    pub(crate) fn start(self) -> Program {
        Program::start(self.into_tokio())
    }

    /// Runs it to its end, without input.
    pub(crate) async fn output(self) -> Ended {
        self.start().ended().await
    }

    pub(crate) fn into_std(self) -> Command {
        self.0
    }

    /// The process is killed when it is dropped.
    pub(crate) fn into_tokio(self) -> tokio::process::Command {
        let mut command = tokio::process::Command::from(self.0);
        command.kill_on_drop(true);
        command
    }

    /// The process is killed after [`TIMEOUT`].
    pub(crate) fn into_assert(self) -> assert_cmd::Command {
        let mut command = assert_cmd::Command::from_std(self.0);
        command.timeout(TIMEOUT);
        command
    }
}
