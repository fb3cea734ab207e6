//! A pair, or a cluster of three, whose servers are processes.

use std::net::{Ipv4Addr, SocketAddr};
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::Arc;
use std::time::{Duration, SystemTime};

use clap::ValueEnum;
use futures::StreamExt as _;
use futures::stream::FuturesUnordered;
use lockservice::clerk::{self, Clerk, ClerkBuilder, ServerStatus};
use lockservice::testkit::{Process, Proxy, Reserved};
use lockservice::transport::{Addr, Network, Servers, SystemNetwork, Tls, TlsFiles};
use tempfile::TempDir;

use crate::{TIMEOUT, process, wait_for};

/// How long to wait for a server that may hang.
const STATUS_TIMEOUT: Duration = Duration::from_secs(2);

/// The certificate that `lockc cert init` makes for clients.
const CLIENT: &str = "client";

#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub(crate) enum Engine {
    Pair,
    Cluster,
}

impl Engine {
    const fn servers(self) -> usize {
        match self {
            Self::Pair => 2,
            Self::Cluster => 3,
        }
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub(crate) enum Fault {
    /// SIGKILL
    Kill,
    /// SIGSTOP
    Hang,
    /// SIGTERM
    Term,
}

/// What to start.
#[derive(Debug, Clone)]
pub(crate) struct Plan {
    pub(crate) engine: Engine,
    /// The directory with `lockd` and `lockc`.
    pub(crate) programs: PathBuf,
    pub(crate) host: Ipv4Addr,
    pub(crate) has_tls: bool,
    /// Whether the servers reach each other through proxies.
    pub(crate) has_proxies: bool,
    /// Whether each server has an admin listener and the HTTP API.
    pub(crate) has_http: bool,
    /// Further options of `lockd`.
    pub(crate) options: Vec<String>,
}

impl Plan {
    pub(crate) fn new(engine: Engine) -> Self {
        Self {
            engine,
            programs: Path::new(env!("CARGO_BIN_EXE_lockd")).with_file_name(""),
            host: Ipv4Addr::LOCALHOST,
            has_tls: false,
            has_proxies: false,
            has_http: false,
            options: Vec::new(),
        }
    }

    /// Starts the servers, and waits until they are whole.
    pub(crate) async fn start(self) -> Deployment {
        let reserve = |_| Reserved::tcp().expect("a free port");
        let ports: Vec<_> = (0..self.engine.servers()).map(reserve).collect();
        let at_host = |it: &Reserved| Addr::from(SocketAddr::from((self.host, port(it.addr()))));
        let servers = Servers::of(ports.iter().map(at_host)).expect("distinct addresses");
        let mut proxies = Vec::new();
        if self.has_proxies {
            for address in servers.addresses() {
                proxies.push(Proxy::start(address.clone()).await.expect("a free port"));
            }
        }
        let listeners = 0..ports.len() * usize::from(self.has_http);
        let mut deployment = Deployment {
            admin: listeners.clone().map(reserve).collect(),
            http: listeners.map(reserve).collect(),
            plan: self,
            servers,
            proxies,
            network: Arc::new(SystemNetwork::default()),
            processes: Vec::new(),
            directory: process::directory(),
            _ports: ports,
        };
        deployment.bootstrap().await;
        deployment
    }
}

/// Running servers.
pub(crate) struct Deployment {
    plan: Plan,
    pub(crate) servers: Servers,
    pub(crate) proxies: Vec<Proxy>,
    pub(crate) network: Arc<dyn Network>,
    /// The ports of each server's admin listener and HTTP API, if it has them.
    pub(crate) admin: Vec<Reserved>,
    pub(crate) http: Vec<Reserved>,
    processes: Vec<Process>,
    directory: TempDir,
    _ports: Vec<Reserved>,
}

impl Deployment {
    async fn bootstrap(&mut self) {
        if let Some(directory) = self.certificates() {
            let mut lockc = process::command(self.plan.programs.join("lockc"));
            lockc.arg(format!("--servers={}", self.servers));
            process::output(lockc.args(["cert", "init"]).arg(&directory)).expect("certificates");
            self.network = client_tls(&directory).over(self.network.clone());
        }
        let servers = 0..self.plan.engine.servers();
        self.processes = servers.map(|server| self.spawn(server)).collect();
        if self.plan.engine == Engine::Cluster {
            let listens = |member: &Process| member.log().contains("listens on");
            let all_listen = async || self.processes.iter().all(listens).then_some(());
            wait_for("listening members", all_listen).await;
            let mut init = tokio::process::Command::from(self.lockc(&self.advertised()));
            let output = init.args(["members", "init"]).output().await;
            let output = output.expect("lockc runs");
            assert!(output.status.success(), "{output:?}");
        }
        self.wait_whole().await;
    }

    fn spawn(&self, server: usize) -> Process {
        let directory = self.directory.path();
        let advertised = self.advertised();
        let mut lockd = process::command(self.plan.programs.join("lockd"));
        match self.plan.engine {
            Engine::Pair => lockd
                .arg(["primary", "backup"][server])
                .arg(format!("--servers={advertised}")),
            Engine::Cluster => lockd
                .arg("member")
                .arg(format!("--data-dir={}", self.data_dir(server).display()))
                .arg(format!("--advertise={}", advertised.addresses()[server])),
        };
        lockd.arg(format!("--listen={}", self.servers.addresses()[server]));
        lockd.args(
            self.admin
                .get(server)
                .map(|it| format!("--admin={}", it.addr())),
        );
        lockd.args(
            self.http
                .get(server)
                .map(|it| format!("--http={}", it.addr())),
        );
        lockd.args(&self.plan.options);
        lockd.args((!self.plan.has_tls).then_some("--tls=off"));
        self.add_tls(&mut lockd, &self.plan.host.to_string());
        process::start(&format!("lockd-{server}"), &lockd, directory)
    }

    pub(crate) fn data_dir(&self, server: usize) -> PathBuf {
        self.directory.path().join(server.to_string())
    }

    /// `lockd restore`, for the first server's address.
    pub(crate) fn restore(&self) -> Command {
        let mut lockd = process::command(self.plan.programs.join("lockd"));
        lockd.args(["restore", &format!("--servers={}", self.servers)]);
        lockd.arg(format!("--listen={}", self.servers.addresses()[0]));
        self.add_tls(&mut lockd, &self.plan.host.to_string());
        lockd
    }

    fn advertised(&self) -> Servers {
        if self.proxies.is_empty() {
            return self.servers.clone();
        }
        Servers::of(self.proxies.iter().map(|it| it.addr().clone())).expect("distinct addresses")
    }

    pub(crate) fn certificates(&self) -> Option<PathBuf> {
        self.plan.has_tls.then(|| self.directory.path().join("tls"))
    }

    fn add_tls(&self, command: &mut Command, name: &str) {
        if let Some(directory) = self.certificates() {
            let files = tls_files(&directory, name);
            command.arg("--tls-cert").arg(files.cert);
            command.arg("--tls-key").arg(files.key);
            command.arg("--tls-ca").arg(files.ca);
        }
    }

    pub(crate) fn lockc(&self, servers: &Servers) -> Command {
        let mut lockc = process::command(self.plan.programs.join("lockc"));
        lockc.arg(format!("--servers={servers}"));
        self.add_tls(&mut lockc, CLIENT);
        lockc
    }

    /// Returns a builder for clerks that connect directly to the leader, bypassing any proxy.
    pub(crate) async fn builder(&self) -> ClerkBuilder {
        Clerk::builder(self.leader_first().await)
            .network(self.network.clone())
            .discovery(self.proxies.is_empty())
            .timeout(TIMEOUT)
    }

    pub(crate) async fn clerk(&self) -> Clerk {
        let clerk = self.builder().await;
        clerk.connect().await.expect("servers that answer")
    }

    pub(crate) fn pids(&self) -> Vec<u32> {
        self.processes.iter().map(Process::id).collect()
    }

    /// Waits for a leader, and returns its index and status.
    pub(crate) async fn leader(&self) -> (usize, ServerStatus) {
        wait_for("a leader", async || {
            let ask = |it| clerk::status_of(&self.network, &self.servers, it, STATUS_TIMEOUT);
            let mut reports: FuturesUnordered<_> = self.servers.ids().map(ask).collect();
            while let Some(report) = reports.next().await {
                if let Some(status) = report.status.ok().filter(|it| it.role.leads()) {
                    return Some((report.server.index(), status));
                }
            }
            None
        })
        .await
    }

    pub(crate) async fn leader_first(&self) -> Servers {
        let mut addresses = self.servers.addresses().to_vec();
        addresses.rotate_left(self.leader().await.0);
        Servers::of(addresses).expect("the same addresses")
    }

    /// Returns the time from which the server has answered nothing.
    pub(crate) async fn fail(&mut self, server: usize, fault: Fault) -> SystemTime {
        let process = &mut self.processes[server];
        let signalled = SystemTime::now();
        match fault {
            Fault::Kill => _ = process.kill(),
            Fault::Hang => process.stop(),
            Fault::Term => {
                process.terminate();
                process.wait(TIMEOUT).await;
                return SystemTime::now();
            }
        }
        signalled
    }

    /// Replaces the process of a server, and waits until it has caught up.
    pub(crate) async fn restart(&mut self, server: usize) {
        self.processes[server].kill();
        self.processes[server] = self.spawn(server);
        self.wait_whole().await;
    }

    async fn wait_whole(&self) {
        let (_, leader) = self.leader().await;
        wait_for("whole servers", async || {
            let reports = clerk::status(&self.network, &self.servers, STATUS_TIMEOUT).await;
            let mut statuses = reports.iter().flat_map(|it| &it.status);
            (clerk::is_whole(&reports) && statuses.all(|it| it.op >= leader.op)).then_some(())
        })
        .await;
    }
}

pub(crate) fn port(address: &Addr) -> u16 {
    let address: SocketAddr = address.to_string().parse().expect("an IP address");
    address.port()
}

pub(crate) fn client_tls(certificates: &Path) -> Tls {
    Tls::new(tls_files(certificates, CLIENT)).expect("valid certificates")
}

fn tls_files(certificates: &Path, name: &str) -> TlsFiles {
    let file = |stem: &str| certificates.join(format!("{stem}.pem"));
    TlsFiles::new(file(name), file(&format!("{name}-key")), file("ca"))
}
