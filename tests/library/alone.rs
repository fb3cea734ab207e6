//! One server on the test's own runtime and in memory, so that the test can pause the clock.

use std::future::pending;
use std::sync::Arc;

use lockservice::{Clerk, MemoryNetwork, ServeError, Server, ServerId, Servers};
use tokio::task::JoinHandle;

pub(crate) struct Alone {
    pub(crate) network: Arc<MemoryNetwork>,
    pub(crate) servers: Servers,
    running: Option<JoinHandle<Result<(), ServeError>>>,
}

impl Alone {
    pub(crate) async fn start() -> Self {
        let mut alone = Self {
            network: Arc::new(MemoryNetwork::new()),
            servers: Servers::new("memory:a", "memory:b").expect("a pair"),
            running: None,
        };
        alone.restart().await;
        alone
    }

    pub(crate) async fn restart(&mut self) {
        let builder = Server::builder(self.servers.clone(), ServerId::A).alone(true);
        let server = builder.network(self.network.clone()).bind().await;
        self.running = Some(tokio::spawn(server.expect("a free address").run(pending())));
    }

    pub(crate) fn kill(&mut self) {
        self.running.take().inspect(JoinHandle::abort);
    }

    pub(crate) async fn clerk(&self) -> Clerk {
        let builder = Clerk::builder(self.servers.clone()).network(self.network.clone());
        builder.connect().await.expect("it answers")
    }
}
