//! Starts another system on loopback, and builds a client that uses its usual library.

use std::fs;
use std::os::unix::fs::PermissionsExt as _;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use lockservice::testkit::{Process, Reserved};
use lockservice::transport::Addr;
use rustix::process::geteuid;
use tempfile::TempDir;

use super::load::{Load, Span};
use crate::deployment::port;
use crate::process::{self, SCRATCH, command, output};
use crate::{TIMEOUT, wait_for};

const SOURCES: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/benches");

/// Where Debian's packages put Go libraries.
const GOPATH: &str = "/usr/share/gocode";

/// Where Debian puts each version of the PostgreSQL server.
const POSTGRES: &str = "/usr/lib/postgresql";

/// Debian's ZooKeeper, and a logger that prints to stderr.
const ZOOKEEPER: &str = "/usr/share/java/zookeeper.jar";
const ZOOKEEPER_LOGGER: &str = "/usr/share/java/slf4j-simple.jar";

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Kind {
    Floor,
    Postgres,
    Redis,
    RedisWait,
    Etcd,
    ZooKeeper,
}

pub(super) struct Rival {
    kind: Kind,
    servers: Vec<Process>,
    client: PathBuf,
    /// Where the client finds the servers.
    endpoints: String,
    ports: Vec<Reserved>,
    directory: TempDir,
}

impl Rival {
    /// Starts the two processes that only pass messages.
    pub(super) async fn floor(clients: &Path) -> Self {
        let mut floor = Self::new(Kind::Floor, clients.to_owned(), 2);
        let backup = floor.ports[1].addr().to_string();
        floor.start(command(&floor.client).args(["floor-backup", &backup]));
        floor.wait_for_log(0, "listening").await;
        floor.start(command(&floor.client).args(["floor-primary", &floor.endpoints, &backup]));
        floor.wait_for_log(1, "listening").await;
        floor
    }

    /// Starts Debian's PostgreSQL, or returns what is not installed.
    pub(super) async fn postgres(clients: &Path) -> Result<Self, String> {
        let versions = fs::read_dir(POSTGRES).into_iter().flatten().flatten();
        let programs = versions.map(|version| version.path().join("bin"));
        let programs = programs.filter(|it| it.join("initdb").exists()).max();
        let programs = programs.ok_or("Debian's postgresql is not installed")?;
        let program = |name: &str| {
            // PostgreSQL refuses to run as root.
            let user = ["--reuid=postgres", "--regid=postgres", "--clear-groups"];
            let mut command = Command::new("setpriv");
            command.args(user.iter().filter(|_| geteuid().is_root()));
            command.arg("--pdeathsig=QUIT").arg(programs.join(name));
            command
        };
        println!("{}", output(program("postgres").arg("--version"))?);
        let mut postgres = Self::new(Kind::Postgres, clients.to_owned(), 1);
        // The user `postgres` may have no access to the build directory. The system's temporary
        // directory serves as well, because advisory locks write nothing to disk.
        postgres.directory = TempDir::new().expect("a directory");
        let directory = postgres.directory.path();
        let port = port(postgres.ports[0].addr());
        fs::set_permissions(directory, fs::Permissions::from_mode(0o1777)).expect("it is ours");
        let data = directory.join("data");
        let options = ["--no-sync", "--auth=trust", "--username=bench"];
        output(program("initdb").args(options).arg(&data))?;
        let mut server = program("postgres");
        server.args(["-h", "127.0.0.1", "-p", &port.to_string(), "-k", ""]);
        server.args(["--max_connections=250", "--log_min_error_statement=panic"]);
        postgres.start(server.arg("--autovacuum=off").arg("-D").arg(data));
        postgres.wait_for_log(0, "ready to accept").await;
        Ok(postgres)
    }

    /// Starts Redis without persistence, or returns what is not installed.
    pub(super) async fn redis(clients: &Path, replicas: usize) -> Result<Self, String> {
        print_version("redis-server")?;
        let kind = [Kind::Redis, Kind::RedisWait][replicas];
        let mut redis = Self::new(kind, clients.to_owned(), 1 + replicas);
        let ports: Vec<_> = redis.ports.iter().map(|it| port(it.addr())).collect();
        for (index, port) in ports.iter().enumerate() {
            let mut server = command("redis-server");
            server.args(["--bind", "127.0.0.1", "--port", &port.to_string()]);
            server.args(["--save", "", "--repl-diskless-sync-delay", "0"]);
            server.arg("--dir").arg(redis.directory.path());
            if index > 0 {
                server.args(["--replicaof", "127.0.0.1", &ports[0].to_string()]);
            }
            redis.start(&server);
            redis.wait_for_log(index, "Ready to accept").await;
            if index > 0 {
                redis.wait_for_log(index, "Finished with success").await;
                // Replication begins only after the replica's first acknowledgement.
                let span = Span {
                    warm_up: Duration::ZERO,
                    measured: Duration::from_millis(100),
                };
                output(&mut redis.clients(Load::calls(1, 1), span)).expect("a replicated call");
            }
        }
        Ok(redis)
    }

    /// Starts three members of etcd, or returns what is not installed.
    pub(super) async fn etcd() -> Result<Self, String> {
        print_version("etcd")?;
        let mut etcd = Self::new(Kind::Etcd, build_etcd_client()?, 6);
        let url = |port: &Reserved| format!("http://{}", port.addr());
        let urls: Vec<_> = etcd.ports.iter().map(url).collect();
        let (clients, peers) = urls.split_at(3);
        etcd.endpoints = clients.join(",");
        let cluster = [0, 1, 2].map(|member| format!("{member}={}", peers[member]));
        for (member, (client, peer)) in clients.iter().zip(peers).enumerate() {
            etcd.start(command("etcd").args([
                format!("--name={member}"),
                format!("--data-dir={}/{member}", etcd.directory.path().display()),
                format!("--listen-client-urls={client}"),
                format!("--advertise-client-urls={client}"),
                format!("--listen-peer-urls={peer}"),
                format!("--initial-advertise-peer-urls={peer}"),
                format!("--initial-cluster={}", cluster.join(",")),
            ]));
        }
        for member in 0..clients.len() {
            etcd.wait_for_log(member, "ready to serve client").await;
        }
        Ok(etcd)
    }

    /// Starts three servers of Debian's ZooKeeper, and runs each load for `warm_up`, so that the
    /// JVMs have compiled their code. Returns what is not installed.
    pub(super) async fn zookeeper(clients: &Path, warm_up: Duration) -> Result<Self, String> {
        let jar = fs::canonicalize(ZOOKEEPER).map_err(|_| "Debian's zookeeper is not installed")?;
        println!("{}", jar.display());
        let mut zookeeper = Self::new(Kind::ZooKeeper, clients.to_owned(), 9);
        let ports: Vec<_> = zookeeper.ports.iter().map(|it| port(it.addr())).collect();
        let (ports, _) = ports.as_chunks::<3>();
        let mut config = "tickTime=2000\ninitLimit=10\nsyncLimit=5\nmaxClientCnxns=0\n\
                          admin.enableServer=false\n"
            .to_owned();
        let mut endpoints = Vec::new();
        for (id, [client, quorum, election]) in (1..).zip(ports) {
            let server = format!("server.{id}=127.0.0.1:{quorum}:{election};127.0.0.1:{client}\n");
            config.push_str(&server);
            endpoints.push(format!("127.0.0.1:{client}"));
        }
        zookeeper.endpoints = endpoints.join(",");
        for id in 1..=ports.len() {
            let data = zookeeper.directory.path().join(id.to_string());
            let file = data.join("zoo.cfg");
            fs::create_dir(&data).expect("a directory");
            fs::write(data.join("myid"), id.to_string()).expect("a file");
            fs::write(&file, format!("{config}dataDir={}", data.display())).expect("a file");
            let mut java = command("java");
            java.args(["-cp", &format!("{ZOOKEEPER_LOGGER}:{ZOOKEEPER}")]);
            zookeeper.start(
                java.arg("org.apache.zookeeper.server.quorum.QuorumPeerMain")
                    .arg(file),
            );
        }
        for server in 0..ports.len() {
            zookeeper.wait_for_log(server, "ing - broadcast").await;
        }
        let span = Span {
            warm_up: Duration::ZERO,
            measured: warm_up,
        };
        for load in ["1x64", "16w", "1x1"] {
            output(&mut zookeeper.clients(load.parse()?, span))?;
        }
        Ok(zookeeper)
    }

    fn new(kind: Kind, client: PathBuf, ports: usize) -> Self {
        let reserve = |_| Reserved::tcp().expect("a free port");
        let ports: Vec<_> = (0..ports).map(reserve).collect();
        Self {
            kind,
            servers: Vec::new(),
            client,
            endpoints: ports[0].addr().to_string(),
            ports,
            directory: process::directory(),
        }
    }

    fn start(&mut self, server: &Command) {
        let name = format!("rival-{}", self.servers.len());
        let server = process::start(&name, server, self.directory.path());
        self.servers.push(server);
    }

    async fn wait_for_log(&self, server: usize, text: &str) {
        wait_for(text, async || self.servers[server].log().find(text)).await;
    }

    /// The process ids of the servers and of their children: PostgreSQL has a child for each
    /// connection.
    pub(super) fn pids(&self) -> Vec<u32> {
        let servers = self.servers.iter().map(Process::id);
        servers.flat_map(process::with_children).collect()
    }

    /// Whether the system has a counterpart to `load`.
    pub(super) const fn takes(&self, load: Load) -> bool {
        match self.kind {
            Kind::Floor => load.tasks == 1 && !load.is_contended,
            Kind::Postgres => load.tasks == 1,
            Kind::Redis | Kind::RedisWait | Kind::Etcd | Kind::ZooKeeper => true,
        }
    }

    pub(super) fn is_postgres(&self) -> bool {
        self.kind == Kind::Postgres
    }

    /// The address of the first server.
    pub(super) fn address(&self) -> &Addr {
        self.ports[0].addr()
    }

    pub(super) fn client(&self) -> Command {
        command(&self.client)
    }

    pub(super) fn clients(&self, load: Load, span: Span) -> Command {
        let counts = match self.kind {
            // `WAIT` blocks its connection, so applications that use it give each task a connection
            // of its own.
            Kind::RedisWait => [load.connections * load.tasks, 1],
            _ => [load.connections, load.tasks],
        };
        let mut client = self.client();
        client.args(match self.kind {
            Kind::Floor => Some("floor"),
            Kind::Postgres => Some("postgres"),
            Kind::Redis => Some("redis"),
            Kind::RedisWait => Some("redis-wait"),
            Kind::ZooKeeper => Some("zookeeper"),
            Kind::Etcd => None,
        });
        client.arg(&self.endpoints);
        client.args(counts.map(|it| it.to_string()));
        client.args([span.warm_up, span.measured].map(|it| it.as_secs_f64().to_string()));
        client.arg(if load.is_contended { "shared" } else { "own" });
        client
    }

    /// Stops PostgreSQL gracefully, so that it frees its shared memory. Other servers are killed on
    /// drop.
    pub(super) async fn stop(mut self) {
        if self.is_postgres() {
            self.servers[0].terminate();
            self.servers[0].wait(TIMEOUT).await;
        }
    }
}

fn print_version(program: &str) -> Result<(), String> {
    let version = output(command(program).arg("--version"))?;
    println!("{}", version.lines().next().unwrap_or_default());
    Ok(())
}

pub(super) fn build_rust_clients(is_test: bool) -> PathBuf {
    let target = Path::new(SCRATCH).join("rivals");
    let mut cargo = command(env!("CARGO"));
    cargo.current_dir(Path::new(SOURCES).join("rivals"));
    cargo.args(["build", "--quiet", "--locked", "--target-dir"]);
    cargo.arg(&target);
    let profile = if is_test {
        "debug"
    } else {
        cargo.arg("--release");
        "release"
    };
    process::run(&mut cargo);
    target.join(profile).join("rivals")
}

fn build_etcd_client() -> Result<PathBuf, String> {
    output(command("go").arg("version"))?;
    if !Path::new(GOPATH)
        .join("src/go.etcd.io/etcd/clientv3")
        .exists()
    {
        return Err("Debian 12's golang-etcd-server-dev is not installed".to_owned());
    }
    let program = Path::new(SCRATCH).join("etcd-clients");
    let mut go = command("go");
    go.envs([("GO111MODULE", "off"), ("GOPATH", GOPATH)]);
    go.args(["build", "-o"]).arg(&program);
    process::run(go.arg(Path::new(SOURCES).join("etcd/main.go")));
    Ok(program)
}
