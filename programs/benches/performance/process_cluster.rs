//! A cluster of three whose members are processes, with its data on the disk of the build.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::Arc;
use std::time::Duration;

use lockservice::clerk::{self, Clerk, ServerReport};
use lockservice::service::{MemberStatus, RoleName};
use lockservice::testkit::{Process, Reserved, wait_until};
use lockservice::transport::{Addr, Network, Servers, SystemNetwork};
use tempfile::TempDir;

const TIMEOUT: Duration = Duration::from_mins(1);

/// How often to ask whether a member is back: seldom, so that it does not notice.
const POLL_INTERVAL: Duration = Duration::from_millis(10);

/// The length of each file of the log, as in `src/engine/quorum/disk/wal.rs`.
const SEGMENT_BYTES: u64 = 4 << 20;

/// Three member processes.
pub(crate) struct ProcessCluster {
    /// The member that leads comes first, so that clerks ask it.
    servers: Servers,
    members: [Process; 3],
    addresses: [Reserved; 3],
    directory: TempDir,
}

impl ProcessCluster {
    /// Starts three members, and waits until they are a whole cluster.
    pub(crate) async fn start() -> Self {
        let directory = on_disk();
        let addresses = [(); 3].map(|()| Reserved::tcp().expect("a free port"));
        let member = |index: usize| start(index, addresses[index].addr(), directory.path());
        let mut cluster = Self {
            servers: Servers::of(addresses.iter().map(|it| it.addr().clone())).expect("three"),
            members: [0, 1, 2].map(member),
            addresses,
            directory,
        };
        wait_until("the members listen", TIMEOUT, async || {
            let mut members = cluster.members.iter();
            members.all(|member| member.log().contains("listens on"))
        })
        .await;
        let mut lockc = Command::new(env!("CARGO_BIN_EXE_lockc"));
        lockc.args(cluster.lockc_options());
        lockc.args(["members", "init"]);
        let begun = lockc.output().expect("lockc runs");
        assert!(begun.status.success(), "{begun:?}");
        wait_until("the cluster is whole", TIMEOUT, async || {
            clerk::is_whole(&cluster.reports().await)
        })
        .await;
        cluster.servers = cluster.leader_first().await;
        cluster
    }

    /// The options with which `lockc` reaches the cluster.
    pub(crate) fn lockc_options(&self) -> Vec<String> {
        vec![format!("--servers={}", self.servers)]
    }

    pub(crate) async fn clerk(&self) -> Clerk {
        let clerk = Clerk::connect(self.servers.clone()).await;
        clerk.expect("a cluster")
    }

    /// Kills the last member.
    pub(crate) fn kill_last(&mut self) {
        self.members[2].kill();
    }

    /// Starts the last member again, and waits until it has everything that the others have.
    pub(crate) async fn bring_back_last(&mut self) {
        let applied = |reports: &[ServerReport]| {
            let members = reports.iter().filter_map(member);
            members.map(|it| it.applied).collect::<Vec<_>>()
        };
        let newest = applied(&self.reports().await).into_iter().max();
        self.members[2] = start(2, self.addresses[2].addr(), self.directory.path());
        loop {
            let reports = self.reports().await;
            let applied = applied(&reports);
            if clerk::is_whole(&reports) && applied.iter().all(|it| Some(*it) >= newest) {
                return;
            }
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    }

    /// Returns how much log the first member has written, in bytes.
    pub(crate) fn log_bytes(&self) -> u64 {
        let files = fs::read_dir(data_dir(self.directory.path(), 0)).expect("its data");
        let numbers = files.filter_map(|file| {
            let name = file.ok()?.file_name();
            name.to_str()?.strip_prefix("log-")?.parse::<u64>().ok()
        });
        numbers.max().unwrap_or_default() * SEGMENT_BYTES
    }

    async fn reports(&self) -> Vec<ServerReport> {
        let network: Arc<dyn Network> = Arc::new(SystemNetwork::default());
        clerk::status(&network, &self.servers, TIMEOUT).await
    }

    /// The addresses, with that of the leader first.
    async fn leader_first(&self) -> Servers {
        let leads = |report: &ServerReport| {
            let status = report.status.as_ref();
            status.is_ok_and(|status| status.role == RoleName::Leader)
        };
        let mut reports = self.reports().await;
        reports.sort_by_key(|report| !leads(report));
        Servers::of(reports.into_iter().map(|report| report.address)).expect("the same three")
    }
}

/// A directory on the disk of the build: the usual one for such data may be in memory.
pub(crate) fn on_disk() -> TempDir {
    TempDir::new_in(env!("CARGO_TARGET_TMPDIR")).expect("a directory")
}

fn member(report: &ServerReport) -> Option<&MemberStatus> {
    report.status.as_ref().ok()?.member.as_ref()
}

fn data_dir(directory: &Path, member: usize) -> PathBuf {
    directory.join(format!("data{member}"))
}

fn start(member: usize, address: &Addr, directory: &Path) -> Process {
    let data_dir = data_dir(directory, member);
    let arguments = [
        "member".to_owned(),
        format!("--data-dir={}", data_dir.display()),
        format!("--listen={address}"),
    ];
    let lockd = Path::new(env!("CARGO_BIN_EXE_lockd"));
    let log = directory.join(format!("{member}.log"));
    Process::start(format!("member {member}"), lockd, arguments, log).expect("lockd starts")
}
