//! Starts `lockd` or `lockc` as a process whose log a test can read.

use std::env;
use std::fmt::Display;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use lockservice::testkit::{Process, wait_until};
use tempfile::NamedTempFile;

use crate::wait::{Verdict, ensure};

/// Far longer than any step takes, even on a busy machine.
pub const TIMEOUT: Duration = Duration::from_mins(1);

/// A command line, and the surroundings of its process. The environment starts out empty.
#[derive(Clone)]
#[must_use = "nothing runs until it is spawned"]
pub struct Launch {
    wrapper: Vec<String>,
    setup: Vec<String>,
    variables: Vec<String>,
    command: Vec<String>,
    log: Option<PathBuf>,
}

impl Launch {
    pub fn lockd(args: impl IntoIterator<Item: Display>) -> Self {
        Self::new(&programs().join("lockd")).args(args)
    }

    pub fn lockc(args: impl IntoIterator<Item: Display>) -> Self {
        Self::new(&programs().join("lockc")).args(args)
    }

    pub(crate) fn new(program: &Path) -> Self {
        Self {
            wrapper: Vec::new(),
            setup: Vec::new(),
            variables: Vec::new(),
            command: vec![program.display().to_string()],
            log: None,
        }
    }

    pub fn args(mut self, args: impl IntoIterator<Item: Display>) -> Self {
        self.command.extend(strings(args));
        self
    }

    pub fn env(mut self, name: &str, value: impl Display) -> Self {
        self.variables.push(format!("{name}={value}"));
        self
    }

    /// Runs a shell command first, such as `ulimit`, in the process that becomes the program.
    pub fn after(mut self, command: impl Display) -> Self {
        self.setup.push(format!("{command} && "));
        self
    }

    /// Runs everything through a command that executes its arguments, such as `unshare`.
    pub fn under(mut self, wrapper: impl IntoIterator<Item: Display>) -> Self {
        self.wrapper.extend(strings(wrapper));
        self
    }

    /// Appends the log to a file. By default, each process has a log of its own.
    pub fn log_to(mut self, file: PathBuf) -> Self {
        self.log = Some(file);
        self
    }

    /// Starts the process, with `dir` as its working directory.
    pub fn spawn(self, dir: &Path) -> Process {
        // Each wrapper calls `exec` on the next, so signals reach the program itself.
        let script = format!(r#"cd "$0" && {}exec env -i "$@""#, self.setup.concat());
        let shell = strings(["sh", "-c", &script, dir.to_str().expect("UTF-8")]).collect();
        let name = self.command.join(" ");
        let words = [self.wrapper, shell, self.variables, self.command].concat();
        // `Process` keeps the log file open, so the temporary path may be deleted.
        let own_log = NamedTempFile::new().expect("a file");
        let log = self.log.unwrap_or_else(|| own_log.path().to_owned());
        Process::start(name, words[0].as_ref(), &words[1..], log).expect("the process starts")
    }

    /// Runs the process until it exits by itself. Returns its exit code and its log.
    pub async fn run(self, dir: &Path) -> (Option<i32>, String) {
        let mut process = self.spawn(dir);
        (process.wait(TIMEOUT).await.code(), process.log())
    }
}

/// Returns the directory of this build's `lockd` and `lockc`. Cargo tells it to the tests that it
/// runs. For a test that is started in another way, the programs are in a directory above it.
#[expect(
    clippy::disallowed_methods,
    reason = "only the tests' own package has it at compile time"
)]
pub fn programs() -> PathBuf {
    if let Some(lockd) = env::var_os("CARGO_BIN_EXE_lockd") {
        return Path::new(&lockd).with_file_name("");
    }
    let test = env::current_exe().expect("it runs");
    let found = test.ancestors().find(|it| it.join("lockd").is_file());
    found.expect("`lockd` is built").to_owned()
}

/// Runs a command without blocking the runtime, and fails with its output unless it succeeds.
pub async fn succeed(command: Command) -> Verdict {
    let mut command = tokio::process::Command::from(command);
    let output = command.output().await;
    let has_succeeded = output.as_ref().is_ok_and(|it| it.status.success());
    ensure!(has_succeeded, "{:?} failed: {output:?}", command.as_std());
    Ok(())
}

/// Waits until a process has logged `text`.
pub async fn wait_for_log(process: &Process, text: &str) {
    let has_logged = async || process.log().contains(text);
    wait_until(&format!("a log of `{text}`"), TIMEOUT, has_logged).await;
}

fn strings(words: impl IntoIterator<Item: Display>) -> impl Iterator<Item = String> {
    words.into_iter().map(|word| word.to_string())
}
