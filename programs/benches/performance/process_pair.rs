//! A pair whose servers are processes, with no proxy between them and their clients.

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use clap::ValueEnum;
use lockservice::clerk::{self, Clerk, ClerkBuilder, ServerReport};
use lockservice::service::ServerStatus;
use lockservice::testkit::{Process, Reserved, wait_until};
use lockservice::transport::{Network, Servers, SystemNetwork, Tls};
use lockservice::types::ServerId;
use serde::{Deserialize, Serialize};
use tempfile::TempDir;

use super::certificates::Certificates;
use super::usage;

const TIMEOUT: Duration = Duration::from_mins(1);

const ROLES: [&str; 2] = ["primary", "backup"];

/// The certificate of the clients.
const CLIENT: &str = "client";

/// The kind of socket.
#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub(crate) enum Sockets {
    Tcp,
    Unix,
}

impl Sockets {
    /// Reserves an address. For a Unix socket, `name` is a file in `directory`.
    pub(crate) fn reserve(self, directory: &Path, name: &str) -> Reserved {
        match self {
            Self::Tcp => Reserved::tcp().expect("a free port"),
            Self::Unix => Reserved::unix(directory.join(name)),
        }
    }
}

/// A pair of server processes.
pub(crate) struct ProcessPair {
    pub(crate) servers: Servers,
    processes: [Process; 2],
    _addresses: [Reserved; 2],
    directory: TempDir,
    /// None without TLS.
    certificates: Option<Certificates>,
    /// Whether each server has an admin listener.
    has_admin: bool,
}

impl ProcessPair {
    /// Starts both servers and waits until the pair is whole.
    pub(crate) async fn start(sockets: Sockets) -> Self {
        Self::start_with(sockets, false, |_, _| None).await
    }

    /// The same with admin listeners.
    pub(crate) async fn start_with_admin() -> Self {
        Self::start_with(Sockets::Tcp, true, |_, _| None).await
    }

    /// The same with TLS.
    pub(crate) async fn start_with_tls() -> Self {
        let make = |directory: &Path, servers: &_| Some(Certificates::make(directory, servers));
        Self::start_with(Sockets::Tcp, false, make).await
    }

    /// The same with an access policy, which knows the clients `client` and `noisy`.
    pub(crate) async fn start_with_policy(policy: &str) -> Self {
        let make = |directory: &Path, servers: &_| {
            Some(Certificates::make(directory, servers).with_policy(policy, "noisy"))
        };
        Self::start_with(Sockets::Tcp, false, make).await
    }

    async fn start_with(
        sockets: Sockets,
        has_admin: bool,
        certificates: impl FnOnce(&Path, &Servers) -> Option<Certificates>,
    ) -> Self {
        let directory = TempDir::new().expect("a directory");
        let addresses = ["a", "b"].map(|name| sockets.reserve(directory.path(), name));
        let [a, b] = [&addresses[0], &addresses[1]].map(|reserved| reserved.addr().clone());
        let servers = Servers::new(a, b).expect("two addresses");
        let certificates = certificates(directory.path(), &servers);
        let given = certificates.as_ref();
        let start = |server| start(server, &servers, directory.path(), given, has_admin);
        let pair = Self {
            processes: ServerId::BOTH.map(start),
            has_admin,
            certificates,
            servers,
            _addresses: addresses,
            directory,
        };
        pair.wait_whole().await;
        pair
    }

    pub(crate) fn process(&mut self, server: ServerId) -> &mut Process {
        &mut self.processes[server.index()]
    }

    /// Starts a server that has ended.
    pub(crate) fn restart(&mut self, server: ServerId) {
        let certificates = self.certificates.as_ref();
        let directory = self.directory.path();
        let process = start(
            server,
            &self.servers,
            directory,
            certificates,
            self.has_admin,
        );
        self.processes[server.index()] = process;
    }

    pub(crate) async fn clerk(&self) -> Clerk {
        let clerk = Clerk::builder(self.servers.clone());
        let clerk = match &self.certificates {
            Some(certificates) => clerk.tls(certificates.tls(CLIENT)),
            None => clerk,
        };
        clerk.connect().await.expect("a pair")
    }

    /// The TLS of a client with this certificate.
    pub(crate) fn tls(&self, client: &str) -> Tls {
        let certificates = self.certificates.as_ref();
        certificates.expect("a pair with TLS").tls(client)
    }

    /// Where the admin listeners are.
    pub(crate) fn admin_sockets(&self) -> [PathBuf; 2] {
        ROLES.map(|role| admin_socket(self.directory.path(), role))
    }

    /// The options with which `lockc` reaches the pair.
    pub(crate) fn lockc_options(&self) -> Vec<String> {
        let certificates = self.certificates.as_ref();
        let tls = certificates.map(|it| it.options_of(CLIENT));
        let servers = format!("--servers={}", self.servers);
        [vec![servers], tls.unwrap_or_default()].concat()
    }

    /// Returns the builder of a clerk that reaches only `server`.
    pub(crate) fn clerk_through(&self, server: ServerId) -> ClerkBuilder {
        let reached = self.servers.address(server).clone();
        let nobody = Sockets::Unix.reserve(self.directory.path(), "nobody");
        let servers = Servers::new(reached, nobody.addr().clone());
        Clerk::builder(servers.expect("two addresses"))
    }

    async fn reports(&self) -> Vec<ServerReport> {
        let mut network: Arc<dyn Network> = Arc::new(SystemNetwork::default());
        if let Some(certificates) = &self.certificates {
            network = certificates.tls(CLIENT).over(network);
        }
        clerk::status(&network, &self.servers, TIMEOUT).await
    }

    /// Returns the status of each server that answers.
    pub(crate) async fn statuses(&self) -> Vec<Option<ServerStatus>> {
        let reports = self.reports().await.into_iter();
        reports.map(|report| report.status.ok()).collect()
    }

    pub(crate) async fn is_whole(&self) -> bool {
        clerk::is_whole(&self.reports().await)
    }

    pub(crate) async fn wait_whole(&self) {
        wait_until("the pair is whole", TIMEOUT, async || self.is_whole().await).await;
    }

    /// Returns the primary of the newest view.
    pub(crate) async fn primary(&self) -> ServerId {
        let statuses = self.statuses().await.into_iter().flatten();
        let views = statuses.filter_map(|status| status.view);
        views.max().expect("a server with a view").primary
    }

    /// Returns the CPU time that both servers have used.
    pub(crate) async fn cpu_time(&self) -> Duration {
        let statuses = self.statuses().await;
        let times = statuses.iter().flatten().map(|status| status.cpu_time);
        times.sum()
    }

    /// Returns the memory of a server, in bytes.
    pub(crate) fn memory_bytes(&self, server: ServerId) -> f64 {
        usage::memory_bytes(self.processes[server.index()].id())
    }
}

fn start(
    server: ServerId,
    servers: &Servers,
    directory: &Path,
    certificates: Option<&Certificates>,
    has_admin: bool,
) -> Process {
    let role = ROLES[server.index()];
    let arguments = [role.to_owned(), format!("--servers={servers}")];
    let tls = certificates.map(Certificates::server_options);
    let admin =
        has_admin.then(|| format!("--admin=unix:{}", admin_socket(directory, role).display()));
    let arguments = arguments
        .into_iter()
        .chain(tls.into_iter().flatten())
        .chain(admin);
    let lockd = Path::new(env!("CARGO_BIN_EXE_lockd"));
    let log = directory.join(format!("{role}.log"));
    Process::start(role, lockd, arguments, log).expect("lockd starts")
}

fn admin_socket(directory: &Path, role: &str) -> PathBuf {
    directory.join(format!("admin-{role}"))
}
