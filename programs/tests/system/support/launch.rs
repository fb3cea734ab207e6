//! Starts `lockd` or `lockc` as a process whose log a test can read.

use std::fmt::Display;
use std::path::{Path, PathBuf};
use std::time::Duration;

use lockservice::testkit::{Process, wait_until};
use tempfile::NamedTempFile;

/// Far longer than any step takes, even on a busy machine.
pub(crate) const TIMEOUT: Duration = Duration::from_mins(1);

/// A command line, and the surroundings of its process. The environment starts out empty.
#[must_use = "nothing runs until it is spawned"]
pub(crate) struct Launch {
    wrapper: Vec<String>,
    setup: Vec<String>,
    variables: Vec<String>,
    command: Vec<String>,
    log: Option<PathBuf>,
}

impl Launch {
    pub(crate) fn lockd(args: impl IntoIterator<Item: Display>) -> Self {
        Self::new(env!("CARGO_BIN_EXE_lockd")).args(args)
    }

    pub(crate) fn lockc(args: impl IntoIterator<Item: Display>) -> Self {
        Self::new(env!("CARGO_BIN_EXE_lockc")).args(args)
    }

    fn new(program: &str) -> Self {
        Self {
            wrapper: Vec::new(),
            setup: Vec::new(),
            variables: Vec::new(),
            command: vec![program.to_owned()],
            log: None,
        }
    }

    pub(crate) fn args(mut self, args: impl IntoIterator<Item: Display>) -> Self {
        self.command.extend(strings(args));
        self
    }

    pub(crate) fn env(mut self, name: &str, value: impl Display) -> Self {
        self.variables.push(format!("{name}={value}"));
        self
    }

    /// Runs a shell command first, such as `ulimit`, in the process that becomes the program.
    pub(crate) fn after(mut self, command: impl Display) -> Self {
        self.setup.push(format!("{command} && "));
        self
    }

    /// Runs everything through a command that executes its arguments, such as `unshare`.
    pub(crate) fn under(mut self, wrapper: impl IntoIterator<Item: Display>) -> Self {
        self.wrapper.extend(strings(wrapper));
        self
    }

    /// Appends the log to a file. By default, each process has a log of its own.
    pub(crate) fn log_to(mut self, file: PathBuf) -> Self {
        self.log = Some(file);
        self
    }

    /// Starts the process, with `dir` as its working directory.
    pub(crate) fn spawn(self, dir: &Path) -> Process {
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
    pub(crate) async fn run(self, dir: &Path) -> (Option<i32>, String) {
        let mut process = self.spawn(dir);
        (process.wait(TIMEOUT).await.code(), process.log())
    }
}

/// Waits until a process has logged `text`.
pub(crate) async fn wait_for_log(process: &Process, text: &str) {
    let has_logged = async || process.log().contains(text);
    wait_until(&format!("a log of `{text}`"), TIMEOUT, has_logged).await;
}

fn strings(words: impl IntoIterator<Item: Display>) -> impl Iterator<Item = String> {
    words.into_iter().map(|word| word.to_string())
}
