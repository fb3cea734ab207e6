//! The accept loop, which accepts and counts connections.

use std::sync::Arc;
use std::time::Duration;

use tokio::task::{JoinSet, yield_now};
use tokio::time::sleep;

use super::Shared;
use super::connection;
use super::greeting::Greetings;
use crate::engine::ConnectionNumber;
use crate::engine::task;
use crate::transport::{Listener, Stream};

/// The pause after a connection could not be accepted, in which others may free file descriptors.
const PAUSE: Duration = Duration::from_millis(50);

/// How many connections are accepted between two of the scheduler's slices. If it were one, a busy
/// leader would be slow to accept, and new clients would settle at followers, which would then
/// relay all their renewals.
const BATCH: usize = 16;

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
        let mut in_a_row = 0;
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
                        in_a_row += 1;
                        // At the connection limit, `admit` closes the oldest pending handshake.
                        // Yielding lets the task of that connection free its file descriptor.
                        if in_a_row == BATCH || self.is_full() {
                            in_a_row = 0;
                            yield_now().await;
                        }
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

    fn limit(&self) -> usize {
        self.shared.limits.connections + self.shared.limits.greetings
    }

    fn is_full(&self) -> bool {
        self.connections.len() >= self.limit()
    }

    fn admit(&mut self, stream: Stream, who: String) {
        // Connections are numbered in the order of arrival, so that an older connection never
        // replaces the stream of a newer one.
        let number = self.next_number;
        self.next_number = number.next();
        if self.is_full() && !self.greetings.end_oldest() {
            let most = self.limit();
            if let Some(skipped) = self.shared.warnings.pass("too many connections") {
                tracing::warn!(%who, "closed a connection: limit of {most} reached{skipped}");
            }
            return;
        }
        let shared = self.shared.clone();
        let greeting = self.greetings.begin();
        let serving = connection::serve(shared, number, stream, who, greeting);
        self.connections.spawn(task::child(serving));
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
