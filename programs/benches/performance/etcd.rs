//! Three members of etcd, loaded by clients that use etcd's own library.

use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use lockservice::testkit::{Process, Reserved, wait_until};
use tempfile::TempDir;

use super::Scale;
use super::loads::{Figures, run_clients};
use super::process_cluster::on_disk;

const TIMEOUT: Duration = Duration::from_mins(1);

/// Three member processes, and the program that loads them.
pub(crate) struct Etcd {
    members: [Process; 3],
    /// Where clients reach the members, with commas.
    endpoints: String,
    program: PathBuf,
    _addresses: [[Reserved; 2]; 3],
    _directory: TempDir,
}

impl Etcd {
    /// Starts three members, and waits until they answer.
    ///
    /// # Errors
    ///
    /// If etcd is not installed, or its clients cannot be built. Says why.
    pub(crate) async fn start() -> Result<Self, String> {
        let directory = on_disk();
        let version = output(Command::new("etcd").arg("--version"))?;
        println!("{}", version.lines().next().unwrap_or_default());
        let program = build(directory.path())?;
        let reserve = || Reserved::tcp().expect("a free port");
        let addresses = [(); 3].map(|()| [reserve(), reserve()]);
        let url = |address: &Reserved| format!("http://{}", address.addr());
        let clients = addresses.each_ref().map(|[client, _]| url(client));
        let peers = addresses.each_ref().map(|[_, peer]| url(peer));
        let named = peers.iter().enumerate();
        let cluster: Vec<_> = named
            .map(|(member, url)| format!("{member}={url}"))
            .collect();
        let start = |member: usize| {
            let (client, peer) = (&clients[member], &peers[member]);
            let arguments = [
                format!("--name={member}"),
                format!("--data-dir={}/{member}", directory.path().display()),
                format!("--listen-client-urls={client}"),
                format!("--advertise-client-urls={client}"),
                format!("--listen-peer-urls={peer}"),
                format!("--initial-advertise-peer-urls={peer}"),
                format!("--initial-cluster={}", cluster.join(",")),
            ];
            let log = directory.path().join(format!("{member}.log"));
            Process::start(format!("etcd {member}"), "etcd".as_ref(), arguments, log)
        };
        let members = [0, 1, 2].map(|member| start(member).expect("etcd starts"));
        wait_until("etcd answers", TIMEOUT, async || {
            let is_ready = |it: &Process| it.log().contains("ready to serve client requests");
            members.iter().all(is_ready)
        })
        .await;
        Ok(Self {
            members,
            endpoints: clients.join(","),
            program,
            _addresses: addresses,
            _directory: directory,
        })
    }

    /// Lets `clients` put and delete a key each.
    pub(crate) fn run(&self, clients: usize, scale: &Scale) -> Figures {
        let mut command = Command::new(&self.program);
        command.args([&self.endpoints, &clients.to_string()]);
        command.args([scale.warm_up.as_secs_f64(), scale.seconds].map(|it| it.to_string()));
        run_clients(&mut command, &self.members)
    }
}

/// Builds the clients, with the libraries of Debian 12's packages.
fn build(directory: &Path) -> Result<PathBuf, String> {
    let program = directory.join("clients");
    let source = concat!(env!("CARGO_MANIFEST_DIR"), "/benches/etcd/main.go");
    let mut go = Command::new("go");
    go.envs([("GO111MODULE", "off"), ("GOPATH", "/usr/share/gocode")]);
    go.args(["build", "-o"]).arg(&program).arg(source);
    output(&mut go)?;
    Ok(program)
}

fn output(command: &mut Command) -> Result<String, String> {
    let program = command.get_program().display().to_string();
    let output = command
        .output()
        .map_err(|error| format!("{program}: {error}"))?;
    if output.status.success() {
        Ok(String::from_utf8_lossy(&output.stdout).into_owned())
    } else {
        let told = String::from_utf8_lossy(&output.stderr);
        Err(format!("{program}: {}", told.trim()))
    }
}
