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
use lockservice::testkit::{Proxy, Reserved};
use lockservice::transport::{Addr, Network, Servers, SystemNetwork, Tls, TlsFiles};
pub(crate) use lockservice_test_support::deployment::Engine;
use lockservice_test_support::launch::{Launch, programs, succeed};
use lockservice_test_support::testbed::{Testbed, layer};

use crate::{TIMEOUT, process, wait_for};

/// How long to wait for a server that may hang.
const STATUS_TIMEOUT: Duration = Duration::from_secs(2);

/// The certificate that `lockc cert init` makes for clients.
const CLIENT: &str = "client";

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
            programs: programs(),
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
            testbed: Testbed::new(&self.programs, process::directory()),
            plan: self,
            servers,
            proxies,
            network: Arc::new(SystemNetwork::default()),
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
    testbed: Testbed,
    _ports: Vec<Reserved>,
}

layer!(Deployment);

impl Deployment {
    async fn bootstrap(&mut self) {
        let advertised = |(server, address): (usize, &Addr)| {
            self.proxies
                .get(server)
                .map_or(address, Proxy::addr)
                .to_string()
        };
        let addresses = self.servers.addresses().iter().enumerate();
        self.testbed.addresses = addresses.map(advertised).collect();
        if let Some(directory) = self.certificates() {
            self.init_tls().await.expect("certificates");
            self.network = client_tls(&directory).over(self.network.clone());
        }
        for server in 0..self.size() {
            self.testbed.spawn(server, self.launch(server));
        }
        if self.plan.engine == Engine::Cluster {
            for server in 0..self.size() {
                self.logs(server, "listens on").await;
            }
            let mut lockc = self.lockc(&self.testbed.servers());
            lockc.args(["members", "init"]);
            succeed(lockc).await.expect("a new cluster");
        }
        self.wait_whole().await;
    }

    fn launch(&self, server: usize) -> Launch {
        let listen = self.servers.addresses()[server].to_string();
        let lockd = match self.plan.engine {
            Engine::Pair => self.lockd(server).args(["--listen", &listen]),
            Engine::Cluster => self
                .member(server, &listen)
                .args(["--advertise", &self.addresses[server]]),
        };
        lockd
            .args(
                self.admin
                    .get(server)
                    .map(|it| format!("--admin={}", it.addr())),
            )
            .args(
                self.http
                    .get(server)
                    .map(|it| format!("--http={}", it.addr())),
            )
            .args(&self.plan.options)
            .args((!self.plan.has_tls).then_some("--tls=off"))
            .args(self.tls(&self.plan.host.to_string()))
            .under(process::ENDS_WITH_PARENT)
            .log_to(self.log_file(server))
    }

    /// `lockd restore`, for the first server's address.
    pub(crate) fn restore(&self) -> Command {
        let mut lockd = process::command(self.plan.programs.join("lockd"));
        lockd.args(["restore", &format!("--servers={}", self.servers)]);
        lockd.arg(format!("--listen={}", self.servers.addresses()[0]));
        lockd.args(self.tls(&self.plan.host.to_string()));
        lockd
    }

    pub(crate) fn certificates(&self) -> Option<PathBuf> {
        self.plan.has_tls.then(|| self.path().join("tls"))
    }

    fn tls(&self, name: &str) -> impl Iterator<Item = String> {
        let options = self.plan.has_tls.then(|| self.tls_options(name));
        options.into_iter().flatten()
    }

    pub(crate) fn lockc(&self, servers: &Servers) -> Command {
        let mut lockc = process::command(self.plan.programs.join("lockc"));
        lockc.arg(format!("--servers={servers}"));
        lockc.args(self.tls(CLIENT));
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
        (0..self.size()).map(|it| self.process(it).id()).collect()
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
        let process = self.process_mut(server);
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
        self.respawn(server);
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
    let file = |stem: &str| certificates.join(format!("{stem}.pem"));
    let files = TlsFiles::new(file(CLIENT), file(&format!("{CLIENT}-key")), file("ca"));
    Tls::new(files).expect("valid certificates")
}
