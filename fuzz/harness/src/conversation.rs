//! Talks to one or two live servers on several connections at once, as clients and as a peer.
//! Afterwards, the servers must serve an honest clerk.

use std::future::pending;
use std::sync::Arc;
use std::time::Duration;

use arbitrary::{Arbitrary, Unstructured};
use lockservice::clerk::{RoleName, ServerReport, status};
use lockservice::internals::rpc::{Purpose, RunId, client_transport, dial};
use lockservice::internals::server::ServerConfig;
use lockservice::protocol::{Extensible, LockServiceClient};
use lockservice::transport::{MemoryNetwork, Network, Stream};
use lockservice::types::ClientId;
use lockservice::{Clerk, Server, ServerId, Servers};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::task::JoinSet;
use tokio::time::{sleep, timeout};

use super::false_server::{FalseAnswer, answer};
use super::message::{Known, Message};

/// The most steps of one conversation.
const MOST_STEPS: usize = 64;

/// How long the servers may take to recover afterwards.
const TIMEOUT: Duration = Duration::from_mins(1);

#[derive(Debug, Arbitrary)]
struct Conversation {
    peer: Peer,
    steps: Vec<Step>,
}

/// What listens at server B's address.
#[derive(Debug, Arbitrary)]
enum Peer {
    None,
    Real,
    /// A false server.
    False(Vec<FalseAnswer>),
}

#[derive(Debug, Arbitrary)]
struct Step {
    /// One of eight connections: four to each server, as a client or as its peer.
    connection: u8,
    action: Action,
}

#[derive(Debug, Arbitrary)]
enum Action {
    Send(Box<Message>),
    Receive,
    /// In units of eight milliseconds: up to two seconds.
    Wait(u8),
    Disconnect,
}

/// Carries out the conversation that the input describes.
pub fn conversation(data: &[u8]) {
    if let Ok(conversation) = Conversation::arbitrary_take_rest(Unstructured::new(data)) {
        super::block_on(converse(conversation));
    }
}

async fn converse(conversation: Conversation) {
    let fixture = Fixture::start(matches!(conversation.peer, Peer::Real)).await;
    let known = fixture.learn().await;
    let Conversation { peer, steps } = conversation;
    if let Peer::False(answers) = peer {
        let listener = fixture
            .network
            .listen(fixture.servers.address(ServerId::B))
            .await;
        let answering = async {
            // When the false server has no answers left, it stops listening at B's address.
            answer(listener.expect("the address is free"), &known, answers).await;
            pending::<()>().await;
        };
        tokio::select! {
            () = answering => {}
            () = fixture.carry_out(&known, steps) => {}
        }
    } else {
        fixture.carry_out(&known, steps).await;
    }
    fixture.serves_an_honest_clerk().await;
}

impl Fixture {
    /// Carries out the steps of the input.
    async fn carry_out(&self, known: &Known, steps: Vec<Step>) {
        let mut connections: [Option<Stream>; 8] = Default::default();
        for step in steps.into_iter().take(MOST_STEPS) {
            let number = usize::from(step.connection) % connections.len();
            let connection = &mut connections[number];
            match step.action {
                Action::Send(message) => {
                    if connection.is_none() {
                        *connection = self.connect(number).await;
                    }
                    let bytes = message.bytes(known);
                    if !send(connection, &bytes).await {
                        *connection = None;
                    }
                }
                Action::Receive => receive(connection).await,
                Action::Wait(units) => sleep(Duration::from_millis(8) * units.into()).await,
                Action::Disconnect => *connection = None,
            }
        }
    }
}

/// Returns false if the other side has closed the connection, or does not read.
async fn send(connection: &mut Option<Stream>, bytes: &[u8]) -> bool {
    let Some(stream) = connection else {
        return false;
    };
    let sending = timeout(Duration::from_millis(10), stream.write_all(bytes));
    matches!(sending.await, Ok(Ok(())))
}

/// Reads what has arrived.
async fn receive(connection: &mut Option<Stream>) {
    let mut bytes = [0; 1024];
    while let Some(stream) = connection {
        match timeout(Duration::from_millis(1), stream.read(&mut bytes)).await {
            Ok(Ok(1..)) => {}
            Ok(_) => *connection = None,
            Err(_) => return,
        }
    }
}

/// The servers and their network.
struct Fixture {
    network: Arc<MemoryNetwork>,
    servers: Servers,
    running: JoinSet<()>,
}

impl Fixture {
    async fn start(pair: bool) -> Self {
        let network = Arc::new(MemoryNetwork::new());
        let servers = Servers::new("memory:a", "memory:b").expect("two addresses");
        let mut running = JoinSet::new();
        for me in &ServerId::BOTH[..=usize::from(pair)] {
            let mut config = ServerConfig::new(servers.clone(), *me);
            config.network = network.clone();
            config.alone = !pair;
            let server = Server::bind(config).await.expect("the address is free");
            running.spawn(async {
                server.run(pending()).await.expect("a server goes on");
            });
        }
        Self {
            network,
            servers,
            running,
        }
    }

    /// Opens a session, as any client can, and reads the server's status.
    async fn learn(&self) -> Known {
        let addr = self.servers.address(ServerId::A);
        let id = ClientId::from_u128(1);
        loop {
            // The loop retries, because a server that joins a cluster closes the client connections
            // whose preface named no cluster.
            let stream = dial(&*self.network, addr, Purpose::Client).await;
            let transport = client_transport(stream.expect("a welcome"), 64 * 1024);
            let config = tarpc::client::Config::default();
            let client = LockServiceClient::new(config, transport).spawn();
            let opened = client
                .open_session(tarpc::context::current(), id, None)
                .await;
            let Ok(Ok(opened)) = opened else {
                sleep(Duration::from_millis(1)).await;
                continue;
            };
            let status = client.status(tarpc::context::current()).await;
            let Extensible(status) = status.expect("an answer");
            return Known {
                client: id,
                session: opened.session,
                cluster: status.cluster.expect("it serves"),
                view: status.view.expect("it serves"),
                op: status.op,
            };
        }
    }

    /// Connections 0 to 3 lead to A, the others to B. Even ones are a client's, odd ones a peer's.
    async fn connect(&self, number: usize) -> Option<Stream> {
        let to = ServerId::BOTH[number / 4];
        let purpose = match number % 2 {
            0 => Purpose::Client,
            _ => Purpose::Peer {
                from: to.peer(),
                servers: self.servers.fingerprint(),
                run: RunId(7),
            },
        };
        let dialled = dial(&*self.network, self.servers.address(to), purpose);
        // The dial needs a timeout, because a false server answers one connection at a time.
        timeout(Duration::from_secs(1), dialled).await.ok()?.ok()
    }

    async fn serves_an_honest_clerk(mut self) {
        let mut running = std::mem::take(&mut self.running);
        let serving = timeout(TIMEOUT, async {
            let builder = Clerk::builder(self.servers.clone()).network(self.network.clone());
            let clerk = loop {
                if let Ok(clerk) = builder.clone().connect().await {
                    break clerk;
                }
            };
            // The clerk may have opened its session at a false server, so its first calls may fail.
            while clerk.lock("honest").await.is_err() {}
            assert!(clerk.unlock("honest").await.is_ok_and(|released| released));
            clerk.close().await;
            while !self.is_as_at_first().await {
                sleep(Duration::from_millis(100)).await;
            }
        });
        tokio::select! {
            served = serving => served.expect("an honest clerk is served"),
            Some(ended) = running.join_next() => panic!("a server has ended: {ended:?}"),
        }
    }

    /// Returns whether the running servers have the roles of a healthy pair, or of a lone server.
    async fn is_as_at_first(&self) -> bool {
        let network: Arc<dyn Network> = self.network.clone();
        let reports = status(&network, &self.servers, Duration::from_secs(1)).await;
        let role = |report: &ServerReport| Some(report.status.as_ref().ok()?.role);
        match reports.iter().map(role).collect::<Vec<_>>()[..] {
            [Some(RoleName::Standalone), None] => true,
            [Some(a), Some(b)] => matches!(
                (a, b),
                (RoleName::Primary, RoleName::Backup) | (RoleName::Backup, RoleName::Primary)
            ),
            _ => false,
        }
    }
}
