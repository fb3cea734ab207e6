//! A pair or a cluster whose servers speak HTTP, and requests to them.

use std::io;
use std::path::Path;
use std::time::Duration;

use assert_cmd::Command;
use lockservice::testkit::{Process, wait_until};
use lockservice::{Clerk, Servers};
use rustix::process::{Pid, Signal, kill_process};
use serde_json::Value;
use tempfile::TempDir;
use tokio::io::{AsyncRead, AsyncReadExt as _, AsyncWrite, AsyncWriteExt as _};
use tokio::net::UnixStream;

use super::memory;

/// Far longer than anything here takes, even on a busy machine.
pub(crate) const TIMEOUT: Duration = Duration::from_mins(1);

/// A pair or a cluster on Unix sockets. Each server is a process.
pub(crate) struct Group {
    dir: TempDir,
    names: &'static [&'static str],
    /// What each server is given on top.
    options: Vec<String>,
    processes: Vec<Process>,
}

/// The answer to an HTTP request.
#[derive(Debug)]
pub(crate) struct Answer {
    pub(crate) status: u16,
    pub(crate) headers: String,
    pub(crate) body: String,
}

impl Group {
    /// Makes room for a pair. No server runs yet.
    pub(crate) fn pair() -> Self {
        Self::new(&["primary", "backup"])
    }

    /// Makes room for a cluster of three. No server runs yet.
    pub(crate) fn cluster() -> Self {
        Self::new(&["1", "2", "3"])
    }

    fn new(names: &'static [&'static str]) -> Self {
        Self {
            dir: tempfile::tempdir().expect("a directory for sockets"),
            names,
            options: Vec::new(),
            processes: Vec::new(),
        }
    }

    /// Gives each server these options, with its name in place of `{}`.
    pub(crate) fn with(mut self, options: &[String]) -> Self {
        self.options.extend_from_slice(options);
        self
    }

    pub(crate) fn path(&self) -> &Path {
        self.dir.path()
    }

    pub(crate) fn servers(&self) -> Servers {
        let path = self.path().display();
        let addresses = self.names.iter().map(|name| format!("unix:{path}/{name}"));
        Servers::of(addresses).expect("a list")
    }

    pub(crate) fn lockc(&self) -> Command {
        let mut lockc = Command::new(env!("CARGO_BIN_EXE_lockc"));
        lockc.timeout(TIMEOUT).env_clear();
        lockc.env("LOCK_SERVERS", self.servers().to_string());
        lockc
    }

    /// Starts the next server, and returns when its admin listener is there.
    pub(crate) async fn start_next(&mut self) {
        let (name, path) = (self.names[self.processes.len()], self.path());
        let place = |file: &str| path.join(file).display().to_string();
        let admin = format!("--admin=unix:{}", place(&format!("admin-{name}")));
        let args = if self.names.len() == 2 {
            vec![format!("--servers={}", self.servers()), name.to_owned()]
        } else {
            let data = format!("--data-dir={}", place(&format!("data-{name}")));
            vec![
                "member".to_owned(),
                data,
                format!("--listen=unix:{}", place(name)),
            ]
        };
        let args = args.into_iter().chain([admin]);
        let options = self.options.iter().map(|option| option.replace("{}", name));
        let args = args.chain(options);
        let lockd = Path::new(env!("CARGO_BIN_EXE_lockd"));
        let log = path.join(format!("{name}.log"));
        let process = Process::start(name, lockd, args, log).expect("lockd starts");
        let listens = async || process.log().contains("health checks");
        wait_until("the admin listener is there", TIMEOUT, listens).await;
        self.processes.push(process);
    }

    /// Starts all servers, and waits until they are whole.
    pub(crate) async fn start_all(&mut self) {
        while self.processes.len() < self.names.len() {
            self.start_next().await;
        }
        if self.names.len() > 2 {
            let begun = self.lockc().args(["members", "init"]).output();
            assert!(begun.expect("lockc runs").status.success());
        }
        let is_whole = async || self.get(0, "/whole").await.status == 200;
        wait_until("all are in sync", TIMEOUT, is_whole).await;
    }

    pub(crate) async fn clerk(&self) -> Clerk {
        Clerk::connect(self.servers())
            .await
            .expect("a server answers")
    }

    pub(crate) fn log(&self, server: usize) -> String {
        self.processes[server].log()
    }

    pub(crate) fn server(&mut self, server: usize) -> &mut Process {
        &mut self.processes[server]
    }

    pub(crate) fn signal(&self, server: usize, signal: Signal) {
        let pid = Pid::from_raw(self.processes[server].id().cast_signed());
        kill_process(pid.expect("not zero"), signal).expect("it runs");
    }

    /// Returns the memory that a server uses, in KiB.
    pub(crate) fn memory(&self, server: usize) -> u64 {
        memory(&self.processes[server], "VmRSS")
    }

    /// How many servers there are.
    pub(crate) const fn size(&self) -> usize {
        self.names.len()
    }

    pub(crate) async fn get(&self, server: usize, path: &str) -> Answer {
        let request = format!("GET {path} HTTP/1.1\r\nHost: localhost\r\n");
        self.request(server, &request).await
    }

    /// Sends a request without its last header and its end.
    pub(crate) async fn request(&self, server: usize, request: &str) -> Answer {
        let path = self.path().join(format!("admin-{}", self.names[server]));
        let stream = UnixStream::connect(path).await.expect("it listens");
        let request = format!("{request}Connection: close\r\n\r\n");
        let answer = exchange(stream, &request).await;
        answer.expect("it answers")
    }

    pub(crate) async fn json(&self, server: usize, path: &str) -> Value {
        let answer = self.get(server, path).await;
        assert_eq!(answer.status, 200, "{answer:?}");
        serde_json::from_str(&answer.body).expect("JSON")
    }
}

/// Sends a request that closes the connection, and reads the answer.
pub(crate) async fn exchange(
    mut stream: impl AsyncRead + AsyncWrite + Unpin,
    request: &str,
) -> io::Result<Answer> {
    stream.write_all(request.as_bytes()).await?;
    let mut answer = String::new();
    stream.read_to_string(&mut answer).await?;
    let (headers, body) = answer
        .split_once("\r\n\r\n")
        .ok_or(io::ErrorKind::UnexpectedEof)?;
    Ok(Answer {
        status: headers[9..12].parse().expect("a status"),
        headers: headers.to_owned(),
        body: body.to_owned(),
    })
}
