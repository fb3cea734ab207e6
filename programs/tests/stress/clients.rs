//! The driver processes: starts them, sends them requests, and records their reports.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::env::current_exe;
use std::fs::{self, File};
use std::os::unix::fs::symlink;
use std::path::Path;
use std::rc::Rc;
use std::time::Duration;

use lockservice::testkit::Proxy;
use lockservice_test_support::process_group::{OutputLines, ProcessGroup, clean_command};
use lockservice_test_support::wait::{Verdict, ensure, until};
use rustix::process::Signal;
use tokio::io::AsyncWriteExt as _;
use tokio::process::Command;
use tokio::sync::{mpsc, oneshot};
use tokio::task::spawn_local;
use tokio::time::timeout;

use crate::driver;
use crate::history::{Attempt, Client, Grant, History};
use crate::protocol::{Event, Outcome, Report, Request, Time, now};
use crate::settings::{Settings, root};
use crate::ways::Language;

/// More lines than a client has callers, each of which waits for its last line.
const BACKLOG: usize = 4_096;

/// The history of a run while it is written.
pub(crate) struct Recorder {
    pub(crate) history: RefCell<History>,
    /// The callers of the unfinished requests, by id.
    callers: RefCell<BTreeMap<usize, oneshot::Sender<Outcome>>>,
    start: Time,
}

impl Recorder {
    pub(crate) fn new(history: History) -> Self {
        Self {
            history: RefCell::new(history),
            callers: RefCell::default(),
            start: now(),
        }
    }

    pub(crate) fn now(&self) -> Time {
        now().saturating_sub(self.start)
    }

    pub(crate) fn is_idle(&self) -> bool {
        self.callers.borrow().is_empty()
    }

    fn record(&self, report: Report) -> Verdict {
        let time = |micros| Duration::from_micros(micros).saturating_sub(self.start);
        let mut history = self.history.borrow_mut();
        let attempt = history.attempts.get_mut(report.id).ok_or("unknown id")?;
        match report.event {
            Event::Asked => attempt.asked = time(report.at),
            Event::Began(tokens) => {
                attempt.began = Some(time(report.at));
                for (name, token) in tokens {
                    attempt.grants.push(Grant {
                        name,
                        token: token.parse()?,
                    });
                }
            }
            Event::Ended {
                held,
                told,
                succeeded,
            } => {
                attempt.ended = Some(time(report.at));
                attempt.held = held.map(time);
                attempt.was_told = told;
                attempt.has_succeeded = succeeded;
            }
            Event::Finished(outcome) => self.finish(attempt, time(report.at), outcome),
        }
        Ok(())
    }

    fn finish(&self, attempt: &mut Attempt, at: Time, outcome: Outcome) {
        if let Some(caller) = self.callers.borrow_mut().remove(&attempt.request.id) {
            attempt.finished = Some(at);
            attempt.outcome = Some(outcome.clone());
            // The send fails if the caller has stopped waiting.
            let _ = caller.send(outcome);
        }
    }

    fn finish_all(&self, client: Client, outcome: &Outcome) {
        let attempts = &mut self.history.borrow_mut().attempts;
        for attempt in attempts.iter_mut().filter(|it| it.client == client) {
            self.finish(attempt, self.now(), outcome.clone());
        }
    }

    async fn read(self: Rc<Self>, client: Client, mut lines: OutputLines) {
        while let Ok(Some(line)) = lines.next_line().await {
            let report = serde_json::from_str(&line).map_err(Into::into);
            if let Err(error) = report.and_then(|it| self.record(it)) {
                let text = format!("invalid report `{line}`: {error:?}");
                self.finish_all(client, &Outcome::Unexpected(text));
            }
        }
    }
}

pub(crate) struct Driver {
    pub(crate) client: Client,
    /// Its only way to the servers. A client without proxies cannot be cut off.
    pub(crate) proxies: Vec<Proxy>,
    command: RefCell<Command>,
    process: RefCell<Process>,
    recorder: Rc<Recorder>,
}

impl Driver {
    pub(crate) fn start(
        client: Client,
        mut command: Command,
        proxies: Vec<Proxy>,
        recorder: Rc<Recorder>,
    ) -> Verdict<Self> {
        let process = RefCell::new(Process::spawn(client, &mut command, &recorder)?);
        Ok(Self {
            client,
            proxies,
            command: RefCell::new(command),
            process,
            recorder,
        })
    }

    /// Returns the ids that the next `count` requests get.
    pub(crate) fn next_ids(&self, count: usize) -> Vec<usize> {
        let first = self.recorder.history.borrow().attempts.len();
        (first..first + count).collect()
    }

    /// Has the driver start these requests at once. They run on if the receivers are dropped.
    pub(crate) fn submit(&self, mut requests: Vec<Request>) -> Vec<oneshot::Receiver<Outcome>> {
        let attempts = &mut self.recorder.history.borrow_mut().attempts;
        let mut outcomes = Vec::new();
        for request in &mut requests {
            request.id = attempts.len();
            attempts.push(Attempt::new(
                self.client,
                request.clone(),
                self.recorder.now(),
            ));
            let (caller, outcome) = oneshot::channel();
            self.recorder
                .callers
                .borrow_mut()
                .insert(request.id, caller);
            outcomes.push(outcome);
        }
        self.send(serde_json::to_string(&requests).expect("requests are plain data"));
        outcomes
    }

    fn send(&self, line: String) {
        self.process
            .borrow()
            .stdin
            .try_send(line + "\n")
            .expect("the backlog has room");
    }

    pub(crate) async fn call(&self, request: Request) -> Outcome {
        let outcome = self.submit(vec![request]).remove(0);
        outcome.await.expect("the recorder outlives its drivers")
    }

    pub(crate) fn signal(&self, signal: Signal) {
        self.process.borrow().group.signal(signal);
    }

    pub(crate) fn kill_and_replace(&self) -> Verdict {
        let next = Process::spawn(self.client, &mut self.command.borrow_mut(), &self.recorder)?;
        drop(self.process.replace(next));
        self.recorder.finish_all(self.client, &Outcome::Killed);
        Ok(())
    }

    /// Has the program end by itself, and kills it if that takes longer than `limit`.
    pub(crate) async fn end(&self, limit: Duration) -> Verdict {
        self.ensure_running()?;
        // What a request reports while its runtime shuts down reaches no caller.
        self.recorder.finish_all(self.client, &Outcome::Killed);
        self.send(String::new());
        let exit = until("an exit", async || Ok(self.ensure_running().is_err()));
        if timeout(limit, exit).await.is_err() {
            self.signal(Signal::KILL);
            return Ok(());
        }
        let status = self.process.borrow_mut().group.leader.try_wait()?;
        let has_succeeded = status.is_some_and(|it| it.success());
        ensure!(
            has_succeeded,
            "{} has crashed at its exit: {status:?}",
            self.client
        );
        Ok(())
    }

    pub(crate) fn ensure_running(&self) -> Verdict {
        match self.process.borrow_mut().group.leader.try_wait()? {
            Some(status) => Err(format!("the driver {} has exited: {status}", self.client).into()),
            None => Ok(()),
        }
    }
}

/// The running process of a driver, whose group is killed when this is dropped.
struct Process {
    group: ProcessGroup,
    stdin: mpsc::Sender<String>,
}

impl Process {
    fn spawn(client: Client, command: &mut Command, recorder: &Rc<Recorder>) -> Verdict<Self> {
        let spawned = ProcessGroup::spawn(command);
        let program = command.as_std().get_program().display();
        let (group, mut pipe, stdout) =
            spawned.map_err(|error| format!("cannot run {program}: {error}"))?;
        spawn_local(Rc::clone(recorder).read(client, stdout));
        let (stdin, mut lines) = mpsc::channel::<String>(BACKLOG);
        spawn_local(async move {
            while let Some(line) = lines.recv().await {
                // The write fails if the driver has exited, which `ensure_running` reports.
                let _ = pipe.write_all(line.as_bytes()).await;
            }
        });
        Ok(Self { group, stdin })
    }
}

/// Returns the command that starts a driver, but for the variables that name the servers.
pub(crate) fn command(client: Client, settings: &Settings, dir: &Path) -> Verdict<Command> {
    let mut command = clean_command(match client.language {
        // The rival is a control, so it always has today's library.
        Language::Rust if client.index > 0 => settings.rust_driver.clone(),
        Language::Rust | Language::Lockc => current_exe()?,
        Language::Python => settings.python.clone(),
        Language::Node => "node".into(),
    });
    match client.language {
        Language::Rust if client.index.is_multiple_of(2) => command.env(driver::ROLE, "rust"),
        Language::Rust => command.env(driver::ROLE, "rust-with-workers"),
        Language::Lockc => command.env(driver::ROLE, "lockc").arg(&settings.lockc),
        Language::Python => command
            .arg("-B")
            .arg(root().join("python/tests/stress/stress_driver.py")),
        Language::Node => command.arg("stress.mjs"),
    };
    command.env("LOCK_SESSION_NAME", client.to_string());
    command.stderr(File::create(dir.join(format!("{client}.log")))?);
    command.current_dir(dir);
    Ok(command)
}

/// Makes `dir` a project that has the Node driver, and depends on the package under test.
pub(crate) fn install_node_driver(package: &Path, dir: &Path) -> Verdict {
    fs::copy(root().join("node/build/stress.mjs"), dir.join("stress.mjs"))
        .map_err(|error| format!("no Node driver ({error}): `node/run-tests` builds it"))?;
    fs::create_dir(dir.join("node_modules"))?;
    Ok(symlink(package, dir.join("node_modules/lockservice"))?)
}
