//! `lockc run` on the fixture's pair, and a witness that shows whether a command still runs.

use std::fs::{self, File};
use std::path::PathBuf;

use lockservice::ServerId;
use lockservice::testkit::wait_until;
use rustix::process::Pid;

use crate::support::fixture::Fixture;
use crate::support::lockc::Lockc;
use crate::support::program::{Program, TIMEOUT};

impl Fixture {
    /// Starts `lockc run` with `words`, separated by blanks, and `script` as the command of a
    /// shell.
    pub(crate) fn run(&self, words: &str, script: &str) -> Program {
        self.run_by(&FROM_A_TERMINAL, words, script)
    }

    /// The same under nohup(1), so that the kernel's hangup of orphans ends nothing.
    pub(crate) fn run_without_hangup(&self, words: &str, script: &str) -> Program {
        self.run_by(&["nohup"], words, script)
    }

    /// The same, started by a program that executes it.
    pub(crate) fn run_by(&self, starter: &[&str], words: &str, script: &str) -> Program {
        let lockc = Lockc::under(starter).servers(self.pair.servers());
        let run = lockc.args(["run"]).words(words);
        run.args(["--", "sh", "-c", script]).start()
    }

    /// Runs it without input, and returns its exit code.
    pub(crate) async fn code(&self, words: &str, script: &str) -> Option<i32> {
        self.run(words, script).exited().await.code()
    }

    pub(crate) async fn break_lock(&self, name: &str, token: &str) {
        let words = format!("break {name} --reason test --token {token}");
        let broken = self.output(&words).await;
        assert_eq!(broken.code, Some(0), "{broken:?}");
    }

    pub(crate) fn kill_servers(&mut self) {
        for server in ServerId::BOTH {
            self.pair.kill(server);
        }
    }

    pub(crate) fn witness(&self, name: &str) -> Witness {
        Witness(self.path(name))
    }
}

/// Gives a program the signals of a terminal. The test runner may ignore hang-ups and interrupts,
/// which a child would inherit.
pub(crate) const FROM_A_TERMINAL: [&str; 2] = ["env", "--default-signal=HUP,INT,QUIT"];

impl Program {
    /// Reads a line, and checks that it is `expected`.
    pub(crate) async fn says(&mut self, expected: &str) {
        let line = self.line().await;
        assert_eq!(line, expected);
    }

    /// Reads a process id, and waits until that process is stopped.
    pub(crate) async fn says_that_it_stops(&mut self) {
        let number = self.line().await;
        is_stopped(&number).await;
    }

    /// Kills `lockc run` itself, and nothing else.
    pub(crate) async fn kill(&mut self) {
        self.child.kill().await.expect("it can be killed");
    }

    pub(crate) fn has_ended(&mut self) -> bool {
        self.child.try_wait().expect("it is ours").is_some()
    }

    /// Waits for its watchdog, and returns its id.
    pub(crate) async fn watchdog(&self) -> Pid {
        let mut watchdog = None;
        wait_until("there is a watchdog", TIMEOUT, async || {
            let children = children_of(self.pid());
            watchdog = children
                .into_iter()
                .find(|child| name_of(*child) == "lock-watchdog");
            watchdog.is_some()
        })
        .await;
        watchdog.expect("that was waited for")
    }
}

/// A file that a command locks. All processes that it starts inherit that lock, so the file shows
/// whether any is left, in whichever group or session.
pub(crate) struct Witness(PathBuf);

impl Witness {
    /// Returns a script that locks the file, and then runs `script`.
    pub(crate) fn of(&self, script: &str) -> String {
        format!("exec 9>>{}; flock 9; {script}", self.0.display())
    }

    /// Returns a command that exits with 0 if no watched process is left.
    pub(crate) fn check(&self) -> String {
        format!("flock -n {} true", self.0.display())
    }

    /// Returns whether no watched process is left, or none has started.
    pub(crate) fn is_free(&self) -> bool {
        File::options()
            .append(true)
            .create(true)
            .open(&self.0)
            .expect("a file")
            .try_lock()
            .is_ok()
    }

    pub(crate) async fn is_freed(&self) {
        wait_until("the command is gone", TIMEOUT, async || self.is_free()).await;
    }
}

/// Returns the name of a process.
pub(crate) fn name_of(process: Pid) -> String {
    let name = fs::read_to_string(format!("/proc/{process}/comm"));
    name.unwrap_or_default().trim_end().to_owned()
}

/// Returns the children of a process that have not ended.
pub(crate) fn children_of(parent: Pid) -> Vec<Pid> {
    let is_child = |process: &Pid| {
        let (state, of) = stat(*process).unwrap_or(('Z', 0));
        state != 'Z' && of == parent.as_raw_pid()
    };
    let entries = fs::read_dir("/proc").expect("a list of processes");
    let processes = entries.filter_map(|entry| {
        let name = entry.ok()?.file_name();
        Pid::from_raw(name.to_str()?.parse().ok()?)
    });
    processes.filter(is_child).collect()
}

/// Returns whether a process is gone, or a zombie.
pub(crate) fn has_exited(process: Pid) -> bool {
    stat(process).is_none_or(|(state, _)| state == 'Z')
}

/// Waits until the process with this id is stopped.
pub(crate) async fn is_stopped(number: &str) {
    let number = number.parse().expect("a number");
    let process = Pid::from_raw(number).expect("not zero");
    wait_until("it is stopped", TIMEOUT, async || {
        stat(process).is_some_and(|(state, _)| state == 'T')
    })
    .await;
}

/// Waits until the process with this number is not stopped.
pub(crate) async fn is_continued(number: &str) {
    let number = number.parse().expect("a number");
    let process = Pid::from_raw(number).expect("not zero");
    wait_until("it is continued", TIMEOUT, async || {
        stat(process).is_some_and(|(state, _)| state != 'T')
    })
    .await;
}

/// Waits until a process sleeps. One that was sent a stop signal does so only once it is continued.
pub(crate) async fn is_asleep(process: Pid) {
    wait_until("it sleeps", TIMEOUT, async || {
        stat(process).is_some_and(|(state, _)| state == 'S')
    })
    .await;
}

/// Waits until the run with this process id has a sentinel, and returns that.
pub(crate) async fn sentinel_of(run: &str) -> Pid {
    let run = Pid::from_raw(run.parse().expect("a number")).expect("not zero");
    let is_sentinel = |child: &Pid| name_of(*child) == "lock-sentinel";
    let find = || children_of(run).into_iter().find(is_sentinel);
    wait_until("it has a sentinel", TIMEOUT, async || find().is_some()).await;
    find().expect("it stays")
}

/// Returns the state (`T`: stopped, `Z`: ended) and the parent of a process.
fn stat(process: Pid) -> Option<(char, i32)> {
    let stat = fs::read_to_string(format!("/proc/{process}/stat")).ok()?;
    let mut fields = stat.rsplit_once(") ")?.1.split(' ');
    let state = fields.next()?.chars().next()?;
    Some((state, fields.next()?.parse().ok()?))
}
