//! The task that owns a proxy's listener and connections, and injects its faults.
//!
//! All proxies share a separate thread. So they continue while a test blocks its own thread, and
//! under a test's paused clock.

use std::future::pending;
use std::io;
use std::pin::Pin;
use std::sync::OnceLock;
use std::sync::mpsc::SyncSender;
use std::time::Duration;

use futures::StreamExt;
use futures::stream::FuturesUnordered;
use tokio::runtime::{Builder, Handle};
use tokio::sync::mpsc;
use tokio::time::{sleep, timeout};

use super::Control;
use super::active_faults::ActiveFaults;
use super::carry::{End, Gauge, carry, is_refusal};
use super::socket::{Listener, Socket};
use crate::transport::Addr;

/// How often a server that refuses connections is checked. Each check costs some 20 us.
const RETRY: Duration = Duration::from_millis(2);

/// After this time without a connection, the server counts as hung, not as dead.
const HUNG: Duration = Duration::from_millis(200);

/// A control, and the receiver of its result.
pub(super) type Command = (Control, SyncSender<io::Result<()>>);

/// Returns the runtime that all proxies of this process share.
pub(super) fn wires() -> &'static Handle {
    static WIRES: OnceLock<Handle> = OnceLock::new();
    WIRES.get_or_init(|| {
        let runtime = Builder::new_current_thread()
            .enable_all()
            .build()
            .expect("a runtime for the proxies");
        let handle = runtime.handle().clone();
        std::thread::Builder::new()
            .name("testkit-proxies".to_owned())
            .spawn(move || runtime.block_on(pending::<()>()))
            .expect("a thread for the proxies");
        handle
    })
}

/// Whether the proxy listens.
#[derive(Debug)]
enum Reach {
    Listening(Listener),
    /// A control has closed it.
    Closed,
    /// The server refuses connections, so the proxy does too.
    Mirrored,
}

pub(super) struct Wire {
    listen: Addr,
    upstream: Addr,
    reach: Reach,
    faults: ActiveFaults,
    gauge: Gauge,
    connections: FuturesUnordered<Pin<Box<dyn Future<Output = End> + Send>>>,
}

impl Wire {
    pub(super) fn new(listen: Addr, upstream: Addr, faults: ActiveFaults, gauge: Gauge) -> Self {
        Self {
            listen,
            upstream,
            reach: Reach::Closed,
            faults,
            gauge,
            connections: FuturesUnordered::new(),
        }
    }

    /// Listens, if the server does. An unplugged host cannot refuse a connection either.
    pub(super) async fn open(&mut self) -> io::Result<()> {
        if !self.faults.now().is_plugged() || is_up(&self.upstream).await {
            self.listen().await
        } else {
            self.reach = Reach::Mirrored;
            Ok(())
        }
    }

    /// Serves until the proxy is dropped.
    pub(super) async fn run(mut self, mut commands: mpsc::Receiver<Command>) {
        loop {
            tokio::select! {
                biased;
                command = commands.recv() => match command {
                    Some((control, done)) => {
                        let result = self.execute(control).await;
                        // The receiver is gone if the test was cancelled.
                        let _ = done.send(result);
                    }
                    None => return,
                },
                Some(end) = self.connections.next() => self.ended(end),
                client = accept(&self.reach) => self.connect(client),
                () = comes_back(&self.reach, &self.upstream) => {
                    // If another process has taken the port meanwhile, the next check tries again.
                    let _ = self.listen().await;
                }
            }
        }
    }

    async fn listen(&mut self) -> io::Result<()> {
        self.reach = Reach::Listening(Listener::bind(&self.listen).await?);
        Ok(())
    }

    async fn execute(&mut self, control: Control) -> io::Result<()> {
        match control {
            Control::Change(change) => {
                self.faults.change(change);
                if matches!(self.reach, Reach::Mirrored) && !self.faults.now().is_plugged() {
                    self.listen().await?;
                }
                Ok(())
            }
            Control::Refuse => {
                self.reach = Reach::Closed;
                Ok(())
            }
            Control::Listen if matches!(self.reach, Reach::Closed) => self.open().await,
            Control::Listen => Ok(()),
            Control::Reset => {
                self.connections.clear();
                Ok(())
            }
        }
    }

    fn connect(&mut self, client: io::Result<Socket>) {
        // `accept` fails for a client that left before it was accepted, which is harmless.
        if let Ok(client) = client {
            let upstream = self.upstream.clone();
            let dial = async move { Socket::connect(&upstream).await };
            let carried = carry(client, dial, self.gauge.clone());
            self.connections.push(Box::pin(carried));
        }
    }

    fn ended(&mut self, end: End) {
        let is_refused = end == End::Refused && self.faults.now().is_plugged();
        if is_refused && matches!(self.reach, Reach::Listening(_)) {
            self.reach = Reach::Mirrored;
        }
    }
}

async fn accept(reach: &Reach) -> io::Result<Socket> {
    match reach {
        Reach::Listening(listener) => listener.accept().await,
        Reach::Closed | Reach::Mirrored => pending().await,
    }
}

/// Waits until the server listens again, if the proxy refuses connections because of it.
async fn comes_back(reach: &Reach, upstream: &Addr) {
    if !matches!(reach, Reach::Mirrored) {
        return pending().await;
    }
    while !is_up(upstream).await {
        sleep(RETRY).await;
    }
}

/// Whether a process listens there, even if it hangs.
async fn is_up(upstream: &Addr) -> bool {
    match timeout(HUNG, Socket::connect(upstream)).await {
        Ok(Ok(socket)) => {
            socket.close();
            true
        }
        Ok(Err(error)) => !is_refusal(&error),
        Err(_) => true,
    }
}
