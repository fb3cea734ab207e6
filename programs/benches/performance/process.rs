//! Starts child processes that end with this one, and reads from the kernel what they use.

use std::collections::BTreeMap;
use std::ffi::OsStr;
use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::{Duration, Instant};

use lockservice::testkit::Process;
use tempfile::TempDir;

/// A directory on the disk of the build: the usual temporary one may be in memory.
pub(crate) const SCRATCH: &str = env!("CARGO_TARGET_TMPDIR");

pub(crate) fn directory() -> TempDir {
    TempDir::new_in(SCRATCH).expect("a directory")
}

pub(crate) fn this_program() -> PathBuf {
    std::env::current_exe().expect("the path of this program")
}

/// Runs a program that the kernel kills when this thread ends, however it ends.
pub(crate) const ENDS_WITH_PARENT: [&str; 2] = ["setpriv", "--pdeathsig=KILL"];

/// A command under [`ENDS_WITH_PARENT`].
pub(crate) fn command(program: impl AsRef<OsStr>) -> Command {
    let [wrapper, option] = ENDS_WITH_PARENT;
    let mut command = Command::new(wrapper);
    command.arg(option).arg(program);
    command
}

/// Starts a server, whose log is shown after a panic.
pub(crate) fn start(name: &str, command: &Command, directory: &Path) -> Process {
    let program = command.get_program();
    let log = directory.join(format!("{name}.log"));
    Process::start(name, program.as_ref(), command.get_args(), log).expect("setpriv is installed")
}

/// Lets a process, and all that it starts later, run only on one CPU.
pub(crate) fn pin(pid: u32, cpu: usize) {
    let mut taskset = Command::new("taskset");
    taskset.args([
        "--all-tasks",
        "--cpu-list",
        "--pid",
        &cpu.to_string(),
        &pid.to_string(),
    ]);
    output(&mut taskset).expect("two CPUs");
}

/// Runs a command that must succeed.
pub(crate) fn run(command: &mut Command) {
    let status = command.status().expect("the program is installed");
    assert!(status.success(), "{command:?}: {status}");
}

/// Returns what a command prints, or why it failed.
pub(crate) fn output(command: &mut Command) -> Result<String, String> {
    let output = command
        .output()
        .map_err(|it| format!("{command:?}: {it}"))?;
    let text = |bytes| String::from_utf8_lossy(bytes).trim().to_owned();
    if output.status.success() {
        Ok(text(&output.stdout))
    } else {
        Err(text(&output.stderr))
    }
}

/// Measures the CPU time of some processes from now on, with a resolution of 10 ms.
pub(crate) struct CpuMeter {
    pids: Vec<u32>,
    before: Duration,
    since: Instant,
}

impl CpuMeter {
    pub(crate) fn start(pids: impl IntoIterator<Item = u32>) -> Self {
        let pids: Vec<_> = pids.into_iter().collect();
        Self {
            before: pids.iter().copied().map(cpu_time).sum(),
            since: Instant::now(),
            pids,
        }
    }

    pub(crate) fn used(&self) -> Duration {
        let now: Duration = self.pids.iter().copied().map(cpu_time).sum();
        now.saturating_sub(self.before)
    }

    /// How many cores the processes have kept busy, on average.
    pub(crate) fn cores(&self) -> f64 {
        self.used().div_duration_f64(self.since.elapsed())
    }
}

/// What the threads of a process have done, together.
#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct Scheduled {
    pub(crate) running: Duration,
    /// How long they could have run, but had no processor.
    pub(crate) waiting: Duration,
}

/// Reads the scheduler's account of a process from now on, which is finer than a [`CpuMeter`].
pub(crate) struct ScheduleMeter {
    pid: u32,
    /// The last reading of each thread, which outlives the thread.
    threads: BTreeMap<PathBuf, Scheduled>,
    before: Scheduled,
}

impl ScheduleMeter {
    pub(crate) fn start(pid: u32) -> Self {
        let mut meter = Self {
            pid,
            threads: BTreeMap::new(),
            before: Scheduled::default(),
        };
        meter.before = meter.read();
        meter
    }

    pub(crate) fn read(&mut self) -> Scheduled {
        let threads = fs::read_dir(format!("/proc/{}/task", self.pid));
        for thread in threads.expect("a running process on Linux").flatten() {
            let path = thread.path().join("schedstat");
            if let Ok(line) = fs::read_to_string(&path) {
                let time = |column| Duration::from_secs_f64(field(&line, "", column) / 1e9);
                let running = time(0);
                let waiting = time(1);
                self.threads.insert(path, Scheduled { running, waiting });
            }
        }
        let running: Duration = self.threads.values().map(|it| it.running).sum();
        let waiting: Duration = self.threads.values().map(|it| it.waiting).sum();
        Scheduled {
            running: running.saturating_sub(self.before.running),
            waiting: waiting.saturating_sub(self.before.waiting),
        }
    }
}

fn cpu_time(pid: u32) -> Duration {
    let stat = read(pid, "stat");
    let (_, after_name) = stat.rsplit_once(") ").expect("a name in parentheses");
    let user_and_system = after_name.split(' ').skip(11).take(2);
    let ticks: f64 = user_and_system.map(number).sum();
    Duration::from_secs_f64(ticks / rustix::param::clock_ticks_per_second() as f64)
}

/// The process, and those that have it as their parent.
pub(crate) fn with_children(pid: u32) -> Vec<u32> {
    let is_child = |other: &u32| {
        let status = fs::read_to_string(format!("/proc/{other}/status")).unwrap_or_default();
        status.contains(&format!("\nPPid:\t{pid}\n"))
    };
    let entries = fs::read_dir("/proc").expect("Linux").flatten();
    let others = entries.filter_map(|entry| entry.file_name().to_str()?.parse().ok());
    others.filter(is_child).chain([pid]).collect()
}

pub(crate) fn resident_bytes(pid: u32) -> f64 {
    field(&read(pid, "status"), "VmRSS:", 0) * 1024.0
}

/// The most that the process has had resident so far. `None` once it has exited.
pub(crate) fn peak_bytes(pid: u32) -> Option<f64> {
    let status = fs::read_to_string(format!("/proc/{pid}/status")).ok()?;
    let has_memory = status.contains("VmHWM:");
    has_memory.then(|| field(&status, "VmHWM:", 0) * 1024.0)
}

/// How much the process has sent to the disk.
pub(crate) fn written_bytes(pid: u32) -> f64 {
    field(&read(pid, "io"), "write_bytes:", 0)
}

/// How many TCP connections were attempted in the network namespace of the process.
pub(crate) fn dials(pid: u32) -> f64 {
    const ACTIVE_OPENS: usize = 4;
    field(&read(pid, "net/snmp"), "Tcp:", ACTIVE_OPENS)
}

pub(crate) fn read(pid: u32, file: &str) -> String {
    fs::read_to_string(format!("/proc/{pid}/{file}")).expect("a running process on Linux")
}

/// A column of the last line that starts with `label`.
fn field(text: &str, label: &str, column: usize) -> f64 {
    let line = text.lines().rev().find_map(|it| it.strip_prefix(label));
    let word = line.and_then(|it| it.split_whitespace().nth(column));
    number(word.expect("a field that Linux reports"))
}

fn number(word: &str) -> f64 {
    word.parse().expect("a number")
}
