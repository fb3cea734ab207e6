//! A cluster in memory for tests on Tokio's paused clock, and the warnings that it logs.

use std::fs;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use tempfile::NamedTempFile;
use tokio::task::AbortHandle;
use tokio::time::sleep;
use tokio_util::sync::CancellationToken;
use tracing::subscriber::{DefaultGuard, NoSubscriber, set_default};
use tracing::{Dispatch, Level};

use crate::administration::{Client, connect, form};
use crate::clerk::{Clerk, status};
use crate::engine::simulated::SimulatedDisk;
use crate::rpc::{Purpose, dial, without_deadline};
use crate::server::{Server, member::MemberOptions};
use crate::service::ServerStatus;
use crate::testkit::wait_until;
use crate::transport::{Addr, MemoryNetwork, Network, Servers, Stream};
use crate::types::{ClusterId, MemberId};

pub(crate) const TIMEOUT: Duration = Duration::from_mins(1);

/// A running member, without a memory limit.
pub(crate) struct Member {
    pub(crate) id: MemberId,
    pub(crate) address: Addr,
    pub(crate) disk: SimulatedDisk,
    pub(crate) administrator: Client,
    pub(crate) task: AbortHandle,
    stop: CancellationToken,
}

impl Member {
    pub(crate) async fn start(
        network: &Arc<dyn Network>,
        address: Addr,
        disk: SimulatedDisk,
    ) -> Self {
        Self::start_on(network, network, address, disk).await
    }

    /// Starts a member that has its `own` view of the network.
    pub(crate) async fn start_on(
        own: &Arc<dyn Network>,
        network: &Arc<dyn Network>,
        address: Addr,
        disk: SimulatedDisk,
    ) -> Self {
        let mut options = MemberOptions::new("unused".into(), address.clone());
        options.network = own.clone();
        options.timing.drain_timeout = Duration::from_hours(2);
        let server = Server::bind_simulated(options, &disk).await.unwrap();
        let stop = CancellationToken::new();
        let task = tokio::spawn(server.run(stop.clone().cancelled_owned())).abort_handle();
        let administrator = connect(network, &address).await.unwrap();
        let description = administrator.describe(without_deadline()).await.unwrap();
        Self {
            id: description.member,
            address,
            disk,
            administrator,
            task,
            stop,
        }
    }

    /// Asks the member to stop. It drains the returned connections for longer than `TIMEOUT`.
    pub(crate) async fn drain(&self, network: &Arc<dyn Network>) -> Vec<Stream> {
        let mut clients = Vec::new();
        for _ in 0..300 {
            let client = dial(&**network, &self.address, Purpose::Client).await;
            clients.push(client.unwrap());
        }
        self.stop();
        clients
    }

    /// Asks the member to stop.
    pub(crate) fn stop(&self) {
        self.stop.cancel();
    }

    pub(crate) async fn status(&self, network: &Arc<dyn Network>) -> ServerStatus {
        let servers = Servers::of([self.address.clone()]).unwrap();
        let report = status(network, &servers, TIMEOUT).await.remove(0);
        report.status.unwrap()
    }

    /// The number of members, if this one leads.
    pub(crate) async fn leads(&self) -> Option<usize> {
        let members = self.administrator.members(without_deadline()).await;
        members.unwrap().ok().map(|it| it.len())
    }

    /// Connects a clerk to this member only.
    pub(crate) async fn clerk(&self, network: &Arc<dyn Network>) -> Clerk {
        let servers = Servers::of([self.address.clone()]).unwrap();
        let builder = Clerk::builder(servers).network(network.clone());
        builder.discovery(false).connect().await.unwrap()
    }
}

/// Returns an idle cluster, whose first member leads.
pub(crate) async fn cluster() -> (Arc<dyn Network>, ClusterId, [Member; 3]) {
    cluster_on(Arc::new(MemoryNetwork::default())).await
}

pub(crate) async fn cluster_on(
    network: Arc<dyn Network>,
) -> (Arc<dyn Network>, ClusterId, [Member; 3]) {
    let start = |number: u64| {
        let address = format!("memory:{number}").parse().unwrap();
        Member::start(&network, address, SimulatedDisk::new(number << 32))
    };
    let mut members = [start(1).await, start(2).await, start(3).await];
    let addresses = members.each_ref().map(|it| it.address.clone());
    let cluster = form(&network, &addresses).await.unwrap();
    // The paused clock advances only while no member has work.
    sleep(Duration::from_secs(10)).await;
    wait_until("a member leads", TIMEOUT, async || {
        members.rotate_left(1);
        members[0].leads().await.is_some()
    })
    .await;
    (network, cluster, members)
}

/// Records what this thread logs.
pub(crate) struct Log {
    file: NamedTempFile,
    _default: DefaultGuard,
}

impl Log {
    pub(crate) fn record(level: Level) -> Self {
        // While there is only one subscriber, the thread of another test can disable an event for
        // all threads.
        static SECOND: OnceLock<Dispatch> = OnceLock::new();
        SECOND.get_or_init(|| Dispatch::new(NoSubscriber::new()));
        let file = NamedTempFile::new().unwrap();
        let subscriber = tracing_subscriber::fmt().with_writer(file.reopen().unwrap());
        Self {
            file,
            _default: set_default(subscriber.with_max_level(level).finish()),
        }
    }

    pub(crate) fn text(&self) -> String {
        fs::read_to_string(&self.file).unwrap()
    }
}
