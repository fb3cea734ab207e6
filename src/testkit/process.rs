//! A server as a process, which can receive signals. If a test fails, it shows the process's log.
//!
//! Dropping it leaves no process behind. It stays in the process group of the test, so an interrupt
//! from the keyboard reaches it too.

use std::ffi::OsStr;
use std::fs::{File, OpenOptions};
use std::io;
use std::os::unix::fs::FileExt as _;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, ExitStatus, Stdio};
use std::time::Duration;

use rustix::process::{Pid, Signal, WaitId, WaitIdOptions, kill_process, waitid};

use super::descriptors::Descriptors;
use super::wait::Wait;

/// How many lines of a log a failed test shows.
const SHOWN_LINES: usize = 60;

/// A process that runs or has ended.
#[derive(Debug)]
#[must_use = "the process is killed once this is dropped"]
pub struct Process {
    name: String,
    child: Child,
    /// The log file is kept open, because its directory may be deleted before a failed test prints
    /// the log.
    log: File,
    _descriptors: Descriptors,
}

impl Process {
    /// Starts `program`, and appends its standard output and error to the file `log`. A failed test
    /// refers to it as `name`.
    ///
    /// # Errors
    ///
    /// If the program cannot be run, or the file cannot be written.
    ///
    /// # Examples
    ///
    /// ```
    /// use std::time::Duration;
    /// use lockservice::testkit::Process;
    ///
    /// # #[tokio::main(flavor = "current_thread")] async fn main() -> std::io::Result<()> {
    /// let directory = tempfile::tempdir()?;
    /// let log = directory.path().join("log");
    /// let mut process = Process::start("greeter", "echo".as_ref(), ["hello"], log)?;
    /// assert!(process.wait(Duration::from_secs(10)).await.success());
    /// assert_eq!(process.log(), "hello\n");
    /// # Ok(())
    /// # }
    /// ```
    pub fn start<A: AsRef<OsStr>>(
        name: impl Into<String>,
        program: &Path,
        args: impl IntoIterator<Item = A>,
        log: PathBuf,
    ) -> io::Result<Self> {
        Self::spawn(name.into(), Command::new(program).args(args), log)
    }

    pub(super) fn spawn(name: String, command: &mut Command, log: PathBuf) -> io::Result<Self> {
        let descriptors = Descriptors::raise();
        let mut options = OpenOptions::new();
        let log = options.create(true).read(true).append(true).open(log)?;
        let child = command
            .stdin(Stdio::null())
            .stdout(log.try_clone()?)
            .stderr(log.try_clone()?)
            .spawn()?;
        Ok(Self {
            name,
            child,
            log,
            _descriptors: descriptors,
        })
    }

    /// The process id.
    #[must_use]
    pub fn id(&self) -> u32 {
        self.child.id()
    }

    /// Kills the process (`SIGKILL`), even if it is paused. It has ended when this returns.
    ///
    /// # Panics
    ///
    /// If the system refuses.
    pub fn kill(&mut self) -> ExitStatus {
        self.child.kill().expect("one may kill one's own child");
        self.child.wait().expect("a killed child ends")
    }

    /// Pauses the process (`SIGSTOP`) until [`Self::wake`]. Its connections stay open. It is paused
    /// when this returns.
    #[doc(alias = "pause")]
    pub fn stop(&self) {
        self.signal(Signal::STOP);
        // `waitid` fails only if the process has ended, and then it does not run either.
        let _ = waitid(WaitId::Pid(self.pid()), WaitIdOptions::STOPPED);
    }

    /// Continues a paused process (`SIGCONT`).
    #[doc(alias = "resume")]
    pub fn wake(&self) {
        self.signal(Signal::CONT);
    }

    /// Asks the process to end (`SIGTERM`).
    pub fn terminate(&self) {
        self.signal(Signal::TERM);
    }

    /// Returns the exit status, if the process has ended.
    ///
    /// # Panics
    ///
    /// If the system does not know the process, which would be a bug of this type.
    pub fn status(&mut self) -> Option<ExitStatus> {
        self.child.try_wait().expect("it is our child")
    }

    /// Waits until the process has ended.
    ///
    /// # Panics
    ///
    /// If it has not ended within `timeout`.
    ///
    /// # Cancel safety
    ///
    /// Safe.
    pub async fn wait(&mut self, timeout: Duration) -> ExitStatus {
        let what = format!("the end of {} ({})", self.name, self.id());
        let wait = Wait::new(&what, timeout);
        loop {
            if let Some(status) = self.status() {
                return status;
            }
            wait.pause().await;
        }
    }

    /// The log so far, including that of earlier processes with the same file.
    #[must_use]
    pub fn log(&self) -> String {
        let bytes = self.log.metadata().map_or(0, |log| log.len());
        let mut bytes = vec![0; usize::try_from(bytes).unwrap_or_default()];
        let read = self.log.read_at(&mut bytes, 0).unwrap_or_default();
        bytes.truncate(read);
        String::from_utf8_lossy(&bytes).into_owned()
    }

    fn pid(&self) -> Pid {
        Pid::from_child(&self.child)
    }

    fn signal(&self, signal: Signal) {
        // An error means that the process has ended, which the test notices if it matters.
        let _ = kill_process(self.pid(), signal);
    }

    fn show_log(&self) {
        let log = self.log();
        let lines: Vec<_> = log.lines().collect();
        let shown = &lines[lines.len().saturating_sub(SHOWN_LINES)..];
        eprintln!("--- the last of what {} ({}) wrote:", self.name, self.id());
        for line in shown {
            eprintln!("{line}");
        }
    }
}

impl Drop for Process {
    fn drop(&mut self) {
        if std::thread::panicking() {
            self.show_log();
        }
        // Errors are ignored, because the process may have ended already.
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}

#[cfg(test)]
mod tests {
    use std::fs;
    use std::os::unix::process::ExitStatusExt;

    use super::*;
    use crate::testkit::wait_until;

    const SOON: Duration = Duration::from_secs(10);

    struct Shell {
        process: Process,
        directory: tempfile::TempDir,
    }

    fn shell(script: &str) -> Shell {
        let directory = tempfile::tempdir().expect("a directory");
        let log = directory.path().join("log");
        let process = Process::start("a shell", "sh".as_ref(), ["-c", script], log);
        Shell {
            process: process.expect("there is a shell"),
            directory,
        }
    }

    impl Shell {
        async fn wrote(&self, text: &str) {
            wait_until(text, SOON, async || self.process.log().contains(text)).await;
        }
    }

    fn state(process: &Process) -> Option<char> {
        let stat = fs::read_to_string(format!("/proc/{}/stat", process.id())).ok()?;
        stat.rsplit_once(") ")?.1.chars().next()
    }

    #[tokio::test]
    async fn the_output_and_the_exit_code_are_available() {
        let mut shell = shell("echo out; echo err >&2; exit 7");
        assert_eq!(shell.process.wait(SOON).await.code(), Some(7));
        assert_eq!(shell.process.log(), "out\nerr\n");
        assert_eq!(shell.process.kill().code(), Some(7));
        drop(shell.directory);
        assert_eq!(shell.process.log(), "out\nerr\n");
    }

    #[tokio::test]
    #[cfg_attr(not(target_os = "linux"), ignore = "needs /proc")]
    async fn a_paused_process_does_nothing_until_it_is_woken() {
        let mut shell = shell("echo up; read line; while :; do :; done");
        shell.wrote("up").await;
        for _ in 0..20 {
            shell.process.stop();
            assert_eq!(state(&shell.process), Some('T'));
            shell.process.wake();
            assert_ne!(state(&shell.process), Some('T'));
        }
        shell.process.stop();
        assert_eq!(shell.process.kill().signal(), Some(9));
        shell.process.stop();
    }

    #[tokio::test]
    async fn a_terminated_process_may_finish_first() {
        let mut shell =
            shell("trap 'echo bye; exit 3' TERM; echo up; while :; do sleep 0.01; done");
        shell.wrote("up").await;
        assert_eq!(shell.process.status(), None);
        shell.process.terminate();
        assert_eq!(shell.process.wait(SOON).await.code(), Some(3));
        assert!(shell.process.log().ends_with("bye\n"));
    }

    #[tokio::test]
    #[cfg_attr(not(target_os = "linux"), ignore = "needs /proc")]
    async fn no_process_is_left_behind_even_if_it_was_paused() {
        let shell = shell("trap '' TERM; echo up; exec sleep 1000");
        shell.wrote("up").await;
        shell.process.stop();
        let id = shell.process.id();
        drop(shell.process);
        assert!(!Path::new(&format!("/proc/{id}")).exists());
        drop(shell.directory);
    }
}
