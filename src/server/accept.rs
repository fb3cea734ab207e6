//! The accept loop, which accepts and counts connections.

use std::sync::Arc;
use std::time::Duration;

use tokio::task::{JoinSet, yield_now};
use tokio::time::sleep;

use super::Shared;
use super::connection;
use super::greeting::Greetings;
use crate::engine::ConnectionNumber;
use crate::transport::{Listener, Stream};

/// The pause after a connection could not be accepted, in which others may free file descriptors.
const PAUSE: Duration = Duration::from_millis(50);

/// Accepts connections, and owns their tasks.
pub(super) struct Acceptor {
    listener: Option<Listener>,
    shared: Arc<Shared>,
    connections: JoinSet<()>,
    greetings: Greetings,
    next_number: ConnectionNumber,
}

impl Acceptor {
    pub(super) fn new(listener: Listener, shared: Arc<Shared>) -> Self {
        Self {
            listener: Some(listener),
            shared,
            connections: JoinSet::new(),
            greetings: Greetings::default(),
            next_number: ConnectionNumber::default(),
        }
    }

    /// Accepts connections for ever.
    ///
    /// # Cancel safety
    ///
    /// Safe: accepted connections continue.
    pub(super) async fn run(&mut self) {
        loop {
            let Some(listener) = &mut self.listener else {
                return;
            };
            tokio::select! {
                biased;
                Some(_) = self.connections.join_next() => {}
                accepted = listener.accept() => match accepted {
                    Ok((stream, who)) => {
                        self.admit(stream, who);
                        // A connection that ends for this one frees its descriptor.
                        yield_now().await;
                    }
                    Err(error) => {
                        if let Some(skipped) = self.shared.warnings.pass(&error.to_string()) {
                            tracing::warn!("cannot accept a connection: {error}{skipped}");
                        }
                        sleep(PAUSE).await;
                    }
                },
            }
        }
    }

    fn admit(&mut self, stream: Stream, who: String) {
        let limits = &self.shared.limits;
        // Numbered in the order of arrival, so that a connection never replaces the stream of a
        // newer one.
        let number = self.next_number;
        self.next_number = number.next();
        let most = limits.connections + limits.greetings;
        if self.connections.len() >= most && !self.greetings.end_oldest() {
            if let Some(skipped) = self.shared.warnings.pass("too many connections") {
                tracing::warn!(%who, "closed a connection: limit of {most} reached{skipped}");
            }
            return;
        }
        let shared = self.shared.clone();
        let greeting = self.greetings.begin();
        let serving = connection::serve(shared, number, stream, who, greeting);
        self.connections.spawn(serving);
    }

    /// Accepts until `done` completes.
    pub(super) async fn accept_until(&mut self, done: impl Future<Output = ()>) {
        tokio::select! {
            biased;
            () = done => {}
            () = self.run() => {}
        }
    }

    /// Waits until every connection has ended, and stops listening. It does not wait for
    /// connections that arrive meanwhile: it serves those of the peer, to answer its probes, and
    /// closes those of clients.
    pub(super) async fn drain(&mut self) {
        let mut connections = std::mem::take(&mut self.connections);
        let ended = async { while connections.join_next().await.is_some() {} };
        self.accept_until(ended).await;
        self.listener = None;
    }
}
