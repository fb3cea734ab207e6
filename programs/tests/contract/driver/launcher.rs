//! Starts the processes of a cell, each in a process group of its own.

use std::fs::{self, File};
use std::io;
use std::path::{Path, PathBuf};
use std::process::ExitStatus;
use std::time::Duration;

use lockservice_test_support::deployment::Variables;
use lockservice_test_support::process_group::{OutputLines, ProcessGroup, clean_command};
use rustix::process::Signal;
use tempfile::TempDir;
use tokio::io::AsyncWriteExt as _;
use tokio::process::{ChildStdin, Command};

use crate::protocol::Order;
use crate::servers::LOCKC;
use crate::situations::Situation;
use crate::variable;
use crate::ways::{Ability, Way};

/// The settings and the directory of a cell's processes.
pub(crate) struct Launcher {
    pub(crate) names: Vec<String>,
    pub(crate) lease: Duration,
    variables: Variables,
    dir: TempDir,
}

impl Launcher {
    /// Adds the settings of the cell `name` to the `variables` of its servers.
    pub(crate) fn new(
        name: &str,
        situation: &Situation,
        way: &Way,
        variables: Variables,
    ) -> io::Result<Self> {
        let count = match (way.can(Ability::Any), way.can(Ability::All)) {
            (true, _) => situation.choices,
            (_, true) => 3,
            _ => 1,
        };
        let mut launcher = Self {
            names: (0..count).map(|it| format!("{name}/{it:02}")).collect(),
            lease: situation.lease,
            variables,
            dir: tempfile::tempdir()?,
        };
        let programs = Path::new(LOCKC).parent().expect("a directory").display();
        let seconds = |time: Duration| time.as_secs().to_string();
        let settings = [
            (
                "PATH",
                variable("PATH").map(|it| format!("{programs}:{it}")),
            ),
            ("LOCK_TIMEOUT", situation.timeout.map(seconds)),
            ("CONTRACT_NAMES", Some(launcher.names.join(" "))),
            ("CONTRACT_LEASE", Some(seconds(situation.lease))),
            (
                "CONTRACT_UNBLOCK",
                launcher.unblock().to_str().map(Into::into),
            ),
            ("CONTRACT_AT_MOST", situation.at_most.map(seconds)),
            ("CONTRACT_HANGS", situation.hangs.then(|| "true".to_owned())),
            (
                "CONTRACT_CRASHES",
                situation.crashes.then(|| "true".to_owned()),
            ),
            ("CONTRACT_NESTING", situation.nesting.map(Into::into)),
        ];
        let settings = settings.into_iter();
        let settings = settings.filter_map(|(name, value)| Some((name, value?)));
        launcher.variables.extend(settings);
        Ok(launcher)
    }

    pub(super) fn variable(&self, name: &str) -> Option<&str> {
        Some(&self.variables.iter().find(|it| it.0 == name)?.1)
    }

    pub(super) fn path(&self) -> &Path {
        self.dir.path()
    }

    pub(crate) fn unblock(&self) -> PathBuf {
        self.path().join("unblock")
    }

    /// What the processes of this cell have written to stderr.
    pub(crate) fn stderr(&self) -> String {
        fs::read_to_string(self.path().join("stderr")).unwrap_or_default()
    }

    pub(super) fn command(&self, program: &str) -> Command {
        let mut command = clean_command(program);
        command.envs(self.variables.iter().cloned());
        command.current_dir(self.path());
        command
    }

    pub(super) fn spawn(&self, command: &mut Command) -> io::Result<Process> {
        let stderr = self.path().join("stderr");
        command.stderr(File::options().create(true).append(true).open(stderr)?);
        let (group, stdin, stdout) = ProcessGroup::spawn(command)?;
        Ok(Process {
            group,
            stdin,
            stdout,
            is_terminated: false,
        })
    }
}

/// The leader of a process group, which is killed when this is dropped.
pub(super) struct Process {
    group: ProcessGroup,
    stdin: ChildStdin,
    stdout: OutputLines,
    /// Whether it was sent SIGTERM.
    pub(super) is_terminated: bool,
}

impl Process {
    /// Does nothing if the process has exited, which its stdout tells.
    pub(super) async fn write(&mut self, line: &str) {
        let _ = self.stdin.write_all(format!("{line}\n").as_bytes()).await;
    }

    /// Returns none at the end of stdout. Cancel safe.
    pub(super) async fn line(&mut self) -> Option<String> {
        self.stdout.next_line().await.ok().flatten()
    }

    /// Cancel safe.
    pub(super) async fn exited(&mut self) -> io::Result<ExitStatus> {
        self.group.leader.wait().await
    }

    /// Executes [`Order::Terminate`] or [`Order::Kill`].
    pub(super) fn signal(&mut self, order: Order) {
        let signal = match order {
            Order::Terminate => Signal::TERM,
            Order::Kill => Signal::KILL,
            _ => panic!("a program cannot be told `{order}`"),
        };
        self.is_terminated |= signal == Signal::TERM;
        self.group.signal(signal);
    }
}
