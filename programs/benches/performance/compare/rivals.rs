//! Starts Redis or etcd on loopback, and builds a client that uses its usual library.

use std::path::{Path, PathBuf};
use std::process::Command;

use lockservice::testkit::{Process, Reserved};
use tempfile::TempDir;

use super::load::{Load, Span};
use crate::deployment::port;
use crate::process::{self, SCRATCH, command, output};
use crate::wait_for;

const SOURCES: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/benches");

/// Where Debian's packages put Go libraries.
const GOPATH: &str = "/usr/share/gocode";

pub(super) struct Rival {
    servers: Vec<Process>,
    client: PathBuf,
    /// Where the client finds the servers.
    endpoints: String,
    /// Of Redis: how many replicas must acknowledge a call.
    replicas: Option<usize>,
    ports: Vec<Reserved>,
    directory: TempDir,
}

impl Rival {
    /// Starts Redis without persistence, or returns what is not installed.
    pub(super) async fn redis(replicas: usize) -> Result<Self, String> {
        print_version("redis-server")?;
        let mut redis = Self::new(build_redis_client(), 1 + replicas);
        redis.replicas = Some(replicas);
        redis.endpoints = redis.ports[0].addr().to_string();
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
                let mut warm_up = command(&redis.client);
                warm_up.args([&redis.endpoints, "1", "1", "0", "0.1", &index.to_string()]);
                output(&mut warm_up).expect("a replicated call");
            }
        }
        Ok(redis)
    }

    /// Starts three members of etcd, or returns what is not installed.
    pub(super) async fn etcd() -> Result<Self, String> {
        print_version("etcd")?;
        let mut etcd = Self::new(build_etcd_client()?, 6);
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

    fn new(client: PathBuf, ports: usize) -> Self {
        let reserve = |_| Reserved::tcp().expect("a free port");
        Self {
            servers: Vec::new(),
            client,
            endpoints: String::new(),
            replicas: None,
            ports: (0..ports).map(reserve).collect(),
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

    pub(super) fn pids(&self) -> Vec<u32> {
        self.servers.iter().map(Process::id).collect()
    }

    pub(super) fn clients(&self, load: Load, span: Span) -> Command {
        // `WAIT` blocks its connection, so its users give each task a connection.
        let counts = match self.replicas {
            Some(1..) => [load.connections * load.tasks, 1],
            _ => [load.connections, load.tasks],
        };
        let mut client = command(&self.client);
        client.arg(&self.endpoints);
        client.args(counts.map(|it| it.to_string()));
        client.args([span.warm_up, span.measured].map(|it| it.as_secs_f64().to_string()));
        client.args(self.replicas.map(|it| it.to_string()));
        client
    }
}

fn print_version(program: &str) -> Result<(), String> {
    let version = output(command(program).arg("--version"))?;
    println!("{}", version.lines().next().unwrap_or_default());
    Ok(())
}

fn build_redis_client() -> PathBuf {
    let target = Path::new(SCRATCH).join("redis");
    let mut cargo = command(env!("CARGO"));
    cargo.current_dir(Path::new(SOURCES).join("redis"));
    cargo.args(["build", "--quiet", "--locked", "--target-dir"]);
    cargo.arg(&target);
    let profile = if cfg!(debug_assertions) {
        "debug"
    } else {
        cargo.arg("--release");
        "release"
    };
    process::run(&mut cargo);
    target.join(profile).join("redis-clients")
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
