//! The Linux-specific features of the programs, and their POSIX fallbacks, as on macOS.
//!
//! A debug build uses the portable code if [`PORTABLE`] is set, so that tests on Linux cover that
//! code.

use std::ffi::CStr;
use std::fs;
use std::io;
use std::os::fd::{OwnedFd, RawFd};
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::time::Duration;

use nix::sys::signal::{SigSet, SigmaskHow};
use rustix::process::{Pid, Resource, Signal, getrlimit, setrlimit};
use rustix::time::{ClockId, clock_gettime};

/// The variable that makes a debug build behave as on macOS.
const PORTABLE: &str = "LOCKSERVICE_TEST_PORTABLE";

/// A clock that all processes share, and that counts a suspend.
const BOOT_CLOCK: ClockId = cfg_select! {
    target_os = "linux" => ClockId::Boottime,
    _ => ClockId::Monotonic,
};

#[expect(
    clippy::disallowed_methods,
    reason = "a switch for tests, not an option"
)]
fn is_linux() -> bool {
    cfg!(target_os = "linux") && !(cfg!(debug_assertions) && std::env::var_os(PORTABLE).is_some())
}

/// What a process of this program needs in an otherwise empty environment.
pub(crate) fn environment() -> Option<(&'static str, &'static str)> {
    (!is_linux()).then_some((PORTABLE, "1"))
}

/// The file system that describes processes, if the system has one.
pub(crate) fn procfs() -> Option<&'static Path> {
    is_linux().then(|| Path::new("/proc"))
}

/// The file of this program. On Linux it is the running one, even if it was replaced since.
pub(crate) fn this_program() -> io::Result<PathBuf> {
    match procfs() {
        Some(procfs) => Ok(procfs.join("self/exe")),
        None => std::env::current_exe()?.canonicalize(),
    }
}

/// The path by which an inherited descriptor is opened.
pub(crate) fn descriptor_path(descriptor: RawFd) -> PathBuf {
    let directory = procfs().map_or_else(|| "/dev/fd".into(), |procfs| procfs.join("self/fd"));
    directory.join(descriptor.to_string())
}

/// The time since the machine started, including suspends.
pub(crate) fn since_boot() -> Duration {
    clock_gettime(BOOT_CLOCK).try_into().unwrap_or_default()
}

/// Returns a descriptor that becomes readable when [`since_boot`] reaches `at`, even if that is
/// during a suspend. None if the system cannot provide one.
pub(crate) fn alarm(at: Duration) -> Option<OwnedFd> {
    #[cfg(target_os = "linux")]
    if is_linux() {
        use rustix::time::{self, TimerfdClockId, TimerfdFlags, TimerfdTimerFlags};
        let timer = time::timerfd_create(TimerfdClockId::Boottime, TimerfdFlags::CLOEXEC).ok()?;
        let once = time::Itimerspec {
            it_interval: time::Timespec::default(),
            it_value: at.try_into().ok()?,
        };
        time::timerfd_settime(&timer, TimerfdTimerFlags::ABSTIME, &once).ok()?;
        return Some(timer);
    }
    let _ = at;
    None
}

/// Makes this process a subreaper, which adopts its orphaned descendants, because PID 1 of a
/// container may never reap them. On macOS launchd reaps orphans, and with [`PORTABLE`] this
/// process stands in for launchd.
#[allow(clippy::unnecessary_wraps, reason = "it can fail on Linux")]
pub(crate) fn adopt_orphans() -> io::Result<()> {
    #[cfg(target_os = "linux")]
    rustix::process::set_child_subreaper(Some(rustix::process::getpid()))?;
    Ok(())
}

/// Sets the name by which `killall` finds this process, if the system can.
pub(crate) fn set_process_name(name: &CStr) {
    let _ = cfg_select! {
        target_os = "linux" => rustix::thread::set_name(name),
        _ => name,
    };
}

/// From now on, this process leaves no core dump.
pub(crate) fn disable_core_dumps() {
    // Linux ignores `RLIMIT_CORE` if it pipes core dumps to a program.
    #[cfg(target_os = "linux")]
    if is_linux() {
        use rustix::process::{DumpableBehavior, set_dumpable_behavior};
        let _ = set_dumpable_behavior(DumpableBehavior::NotDumpable);
        return;
    }
    let mut limit = getrlimit(Resource::Core);
    limit.current = Some(0);
    let _ = setrlimit(Resource::Core, limit);
}

/// Returns the process group of a process, or of this one. None if it is unknown: a group from
/// outside a PID namespace has the number 0 inside it, which the calls of rustix cannot return.
pub(crate) fn process_group(process: Option<Pid>) -> Option<Pid> {
    let group = nix::unistd::getpgid(process.map(nix_pid)).ok()?;
    Pid::from_raw(group.as_raw())
}

/// Returns the number of the session of a process, or of this one. It is 0 for a session that was
/// made outside the PID namespace.
pub(crate) fn session(process: Option<Pid>) -> Option<i32> {
    let session = nix::unistd::getsid(process.map(nix_pid)).ok()?;
    Some(session.as_raw())
}

pub(crate) fn nix_pid(process: Pid) -> nix::unistd::Pid {
    nix::unistd::Pid::from_raw(process.as_raw_pid())
}

/// Calls `start` with all signals blocked, so that what it starts handles none.
pub(crate) fn without_signals<T>(start: impl FnOnce() -> T) -> io::Result<T> {
    let before = SigSet::all().thread_swap_mask(SigmaskHow::SIG_BLOCK)?;
    let started = start();
    before.thread_set_mask()?;
    Ok(started)
}

/// Returns those of `signals` that this process does not ignore. Only with [`procfs`] is the
/// answer right for SIGPIPE.
pub(crate) fn not_ignored(signals: &[Signal]) -> io::Result<Vec<Signal>> {
    let Some(procfs) = procfs() else {
        return trapped_by_a_shell(signals);
    };
    let status = fs::read_to_string(procfs.join("self/status"))?;
    let mask = status.lines().find_map(|line| line.strip_prefix("SigIgn:"));
    let mask = mask.and_then(|mask| u64::from_str_radix(mask.trim(), 16).ok());
    let mask = mask.ok_or(io::ErrorKind::InvalidData)?;
    let is_heeded = |signal: &Signal| mask & (1 << (signal.as_raw() - 1)) == 0;
    Ok(signals.iter().copied().filter(is_heeded).collect())
}

/// Returns those of `signals` that a shell can trap. `sigaction` has no safe wrapper, but a child
/// inherits ignored signals, and POSIX forbids a shell to trap them.
fn trapped_by_a_shell(signals: &[Signal]) -> io::Result<Vec<Signal>> {
    const SCRIPT: &str = r#"for n in "$@"; do trap "echo $n" $n; kill -$n $$; done; echo end"#;
    let number = |signal: &Signal| signal.as_raw().to_string();
    let mut shell = Command::new("/bin/sh")
        .args(["-c", SCRIPT, "sh"])
        .args(signals.iter().map(number))
        .env_clear()
        .stdin(Stdio::null())
        .stdout(Stdio::piped())
        .stderr(Stdio::null())
        .spawn()?;
    let trapped = shell.stdout.take().map(io::read_to_string).transpose();
    // `wait` fails if SIGCHLD is ignored, so its result is not checked.
    let _ = shell.wait();
    let trapped = trapped?.filter(|text| text.contains("end"));
    let trapped = trapped.ok_or_else(|| io::Error::other("/bin/sh exited unexpectedly"))?;
    let is_trapped = |signal: &Signal| trapped.lines().any(|line| line == number(signal));
    Ok(signals.iter().copied().filter(is_trapped).collect())
}
