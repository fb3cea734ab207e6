//! Where a server runs: in its own process, on a thread of this one, or on the test's runtime.

use std::io;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use crate::clerk::environment::TLS_FILES;
use crate::server::ServerConfig;
use crate::testkit::Process;
use crate::testkit::in_memory::InMemory;
use crate::testkit::task::{Task, serve};
use crate::testkit::wait::Wait;
use crate::types::ServerId;

/// How to run the servers of a pair.
#[derive(Debug, Clone)]
pub(super) enum Hosting {
    /// As processes of `program`, which takes the arguments of `lockd`, and `args` in addition.
    Processes { program: PathBuf, args: Vec<String> },
    /// Each on its own thread of this process.
    Threads,
    /// As tasks of the test's runtime, without sockets.
    Memory,
}

impl Hosting {
    /// Starts a server. A process writes its log to `directory`.
    pub(super) fn run(&self, config: ServerConfig, directory: &Path) -> io::Result<Host> {
        let name = format!("server {}", config.me);
        match self {
            Self::Processes { program, args } => {
                let mut lockd = lockd(program, has_tls_mode());
                lockd.args(arguments(&config)).args(args);
                let log = log_file(directory, config.me);
                Process::spawn(name, &mut lockd, log).map(Host::Process)
            }
            Self::Threads => Task::start(name, |stop| {
                let stop = async { stop.await.expect("the sender waits for the server to end") };
                serve(config, stop)
            })
            .map(Host::Thread),
            Self::Memory => Ok(Host::Memory(InMemory::start(|stop| serve(config, stop)))),
        }
    }
}

/// A command for `lockd`, which would take a client's certificate in the user's shell for its own.
/// Only servers have a TLS mode, so with one the files are meant for them.
fn lockd(program: &Path, has_tls_mode: bool) -> Command {
    let mut lockd = Command::new(program);
    if !has_tls_mode {
        for variable in TLS_FILES {
            lockd.env_remove(variable);
        }
    }
    lockd
}

#[expect(clippy::disallowed_methods, reason = "the servers inherit it")]
fn has_tls_mode() -> bool {
    std::env::var_os("LOCK_TLS").is_some_and(|mode| !mode.is_empty())
}

/// The log file of a server that runs as a process.
pub(super) fn log_file(directory: &Path, server: ServerId) -> PathBuf {
    directory.join(format!("{server}.log"))
}

/// The arguments for `lockd`.
fn arguments(config: &ServerConfig) -> impl Iterator<Item = String> {
    let command = match config.me {
        ServerId::A => "primary",
        _ => "backup",
    };
    let mut args = vec![command.to_owned()];
    args.extend(["--servers".to_owned(), config.servers.to_string()]);
    let addresses = [
        ("--listen", &config.listen),
        ("--peer-addr", &config.peer_addr),
    ];
    for (flag, addr) in addresses {
        args.extend(
            addr.iter()
                .flat_map(|addr| [flag.to_owned(), addr.to_string()]),
        );
    }
    let peer_timeout = humantime::format_duration(config.timing.peer_timeout);
    args.extend(["--peer-timeout".to_owned(), peer_timeout.to_string()]);
    args.extend(config.alone.then(|| "--alone".to_owned()));
    args.into_iter()
}

/// A server that was started.
#[derive(Debug)]
pub(super) enum Host {
    Process(Process),
    Thread(Task),
    Memory(InMemory),
}

impl Host {
    pub(super) fn kill(&mut self) {
        match self {
            Self::Process(process) => drop(process.kill()),
            Self::Thread(task) => task.kill(),
            Self::Memory(server) => server.kill(),
        }
    }

    pub(super) fn stop(&mut self) {
        match self {
            Self::Process(process) => process.stop(),
            Self::Thread(task) => task.stop(),
            Self::Memory(server) => server.tasks.pause(),
        }
    }

    pub(super) fn wake(&mut self) {
        match self {
            Self::Process(process) => process.wake(),
            Self::Thread(task) => task.wake(),
            Self::Memory(server) => server.tasks.resume(),
        }
    }

    /// Asks it to stop.
    pub(super) fn terminate(&mut self) {
        match self {
            Self::Process(process) => process.terminate(),
            Self::Thread(task) => task.terminate(),
            Self::Memory(server) => server.shutdown.cancel(),
        }
    }

    /// Waits until it has ended. Fails the test if it ends with an error.
    pub(super) async fn wait(&mut self, timeout: Duration) {
        match self {
            Self::Process(process) => {
                let status = process.wait(timeout).await;
                assert!(status.success(), "the server ended with {status}");
            }
            Self::Thread(task) => {
                let wait = Wait::new("the end of the server", timeout);
                while !task.is_over() {
                    wait.pause().await;
                }
                task.kill();
            }
            Self::Memory(server) => {
                let ended = tokio::time::timeout(timeout, &mut server.task).await;
                ended
                    .expect("the server ends in time, as it is not paused")
                    .expect("the server does not panic");
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn servers_inherit_the_files_for_tls_only_with_a_mode() {
        let removed = |has_mode| lockd(Path::new("lockd"), has_mode).get_envs().count();
        assert_eq!([removed(false), removed(true)], [TLS_FILES.len(), 0]);
    }
}
