//! Servers whose clients are recorded.

use std::time::Duration;

use lockservice::clerk::Clerk;
use lockservice::testkit::{Proxy, RecordedClerk, Recorder, Verb, invariants, wait_until};
use lockservice::transport::Servers;
use lockservice::types::{OpNumber, ServerId};

use super::engines::Replicas;

/// How long a clerk waits for one server before it asks the next one too.
pub(crate) const HEDGE_DELAY: Duration = Duration::from_millis(300);

/// Whole servers, and the history of their clients.
pub(crate) struct Fixture {
    pub(crate) servers: Replicas,
    /// The server that orders the operations in the beginning. Clients ask it first.
    pub(crate) leader: ServerId,
    /// Another one.
    pub(crate) other: ServerId,
    pub(crate) recorder: Recorder,
    clients: u32,
}

impl Fixture {
    pub(crate) async fn new(servers: Replicas) -> Self {
        let leader = servers.leader().await;
        let other = servers.servers().ids().find(|server| *server != leader);
        if let Replicas::Pair(_) = servers {
            assert_eq!(leader, ServerId::A);
        }
        Self {
            servers,
            leader,
            other: other.expect("there are several"),
            recorder: Recorder::new(),
            clients: 0,
        }
    }

    pub(crate) async fn client(&mut self) -> RecordedClerk {
        self.client_with_hedge_delay(HEDGE_DELAY).await
    }

    pub(crate) async fn client_with_hedge_delay(&mut self, patience: Duration) -> RecordedClerk {
        let servers = self.servers.servers();
        let mut addresses = servers.addresses().to_vec();
        addresses.rotate_left(self.leader.index());
        let clerk = Clerk::builder(Servers::of(addresses).expect("the same list"))
            .hedge_delay(patience)
            .connect()
            .await
            .expect("a server answers");
        self.clients += 1;
        self.recorder.client(self.clients, clerk)
    }

    /// The proxy between clients and the leader.
    pub(crate) fn front(&self) -> &Proxy {
        match &self.servers {
            Replicas::Pair(pair) => pair.front(self.leader),
            Replicas::Cluster(cluster) => cluster.front(self.leader),
        }
    }

    /// Makes the leader execute requests, lose its replies, and refuse new connections.
    pub(crate) fn deafen_leader(&mut self) {
        match &mut self.servers {
            Replicas::Pair(pair) => pair.deafen(self.leader),
            Replicas::Cluster(cluster) => cluster.deafen(self.leader),
        }
    }

    /// The last operation that the other server has executed.
    pub(crate) async fn op_of_other(&self) -> OpNumber {
        let mut op = None;
        // On a busy machine, a request for the status can time out.
        wait_until("its status", Duration::from_secs(30), async || {
            let reports = self.servers.reports().await.into_iter();
            let mut statuses = reports.filter(|report| report.server == self.other);
            op = statuses.next().and_then(|it| Some(it.status.ok()?.op));
            op.is_some()
        })
        .await;
        op.expect("it was waited for")
    }

    /// Runs the server that was killed, waits until all are whole, and checks everything.
    pub(crate) async fn end_after_a_kill_of(mut self, server: ServerId) {
        self.servers.restore(server).await;
        if let Replicas::Pair(pair) = &self.servers {
            assert_eq!(pair.primary().await, Some(server.peer()));
        }
        self.end().await;
    }

    /// Checks the history, and that all servers end in the state that follows from it.
    pub(crate) async fn end(self) {
        let history = self.recorder.history();
        let end = match &self.servers {
            Replicas::Pair(pair) => pair.final_state(&history).await,
            Replicas::Cluster(cluster) => cluster.final_state(&history).await,
        };
        assert_eq!(end.servers.len(), self.servers.servers().ids().count());
        invariants::check_all(&history, &end).unwrap_or_else(|violation| panic!("{violation}"));
    }
}

/// Locks `name`, and returns the answer.
pub(crate) async fn lock(client: &RecordedClerk, name: &str) -> bool {
    client.lock(name).await.expect("an answer")
}

/// Unlocks `name`, and returns the answer.
pub(crate) async fn unlock(client: &RecordedClerk, name: &str) -> bool {
    client.unlock(name).await.expect("an answer")
}

/// Locks or unlocks `name`, and returns the answer.
pub(crate) async fn ask(client: &RecordedClerk, verb: Verb, name: &str) -> bool {
    match verb {
        Verb::Lock => lock(client, name).await,
        Verb::Unlock => unlock(client, name).await,
    }
}
