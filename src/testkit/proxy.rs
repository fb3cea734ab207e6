//! A fault-injecting proxy in front of one server, on real sockets or in memory.
//!
//! A fault is in effect when its method returns, even for existing connections: from then on, no
//! byte passes and no connection is accepted that the fault forbids.
//!
//! A proxy refuses connections when its server does. Two servers that reach each other through
//! proxies must be able to distinguish a dead peer, whose connections are refused, from one that
//! hangs.

mod active_faults;
mod carry;
mod latency;
mod memory;
mod socket;
mod wire;

#[cfg(test)]
mod tests;

use std::fmt;
use std::io;
use std::sync::atomic::{AtomicU32, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use tokio::sync::mpsc;

use self::active_faults::ActiveFaults;
use self::carry::Gauge;
pub(super) use self::memory::KitNetwork;
use self::memory::MemoryWire;
use self::wire::{Command, Wire, wires};
use super::Reserved;
use crate::poison::locked;
use crate::transport::Addr;

/// The direction of bytes through a [`Proxy`].
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum Direction {
    /// From the client to the server.
    Requests,
    /// From the server to the client.
    Replies,
}

/// The traffic of a proxy since it was started.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Traffic {
    /// Connections accepted.
    pub accepted: u64,
    /// Connections that are open now.
    pub open: u64,
    /// The bytes of [`Direction::Requests`].
    pub requests: Flow,
    /// The bytes of [`Direction::Replies`].
    pub replies: Flow,
}

impl Traffic {
    const fn of(&mut self, direction: Direction) -> &mut Flow {
        match direction {
            Direction::Requests => &mut self.requests,
            Direction::Replies => &mut self.replies,
        }
    }
}

/// The bytes of one direction.
///
/// Of the bytes that are held, only those in the proxy count. It reads one chunk, and the rest
/// stays in the kernel.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Flow {
    /// Bytes that arrived at the proxy.
    pub arrived: u64,
    /// Bytes that it passed on.
    pub passed: u64,
    /// Bytes that it discarded.
    pub discarded: u64,
}

/// A proxy for one server. Dropping it resets its connections and closes its listener.
///
/// # Examples
///
/// ```
/// use std::io::{Read, Write};
/// use lockservice::testkit::{Direction, Proxy};
///
/// # tokio::runtime::Builder::new_current_thread().enable_all().build()?.block_on(async {
/// let server = std::net::TcpListener::bind("127.0.0.1:0")?;
/// let proxy = Proxy::start(server.local_addr()?.into()).await?;
///
/// let mut client = std::net::TcpStream::connect(proxy.addr().to_string())?;
/// let _ = server.accept()?; // the proxy has checked that the server runs
/// let (mut accepted, _) = server.accept()?;
/// proxy.hold(Direction::Requests);
/// client.write_all(b"hello")?; // held until the next line
/// proxy.release(Direction::Requests);
/// let mut hello = [0; 5];
/// accepted.read_exact(&mut hello)?;
///
/// proxy.cut();
/// assert!(std::net::TcpStream::connect(proxy.addr().to_string()).is_err());
/// # Ok::<(), std::io::Error>(())
/// # })?;
/// # Ok::<(), std::io::Error>(())
/// ```
pub struct Proxy {
    listen: Reserved,
    carrier: Carrier,
    traffic: Arc<Mutex<Traffic>>,
}

impl fmt::Debug for Proxy {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Proxy")
            .field("addr", self.addr())
            .finish_non_exhaustive()
    }
}

/// What executes the controls of a proxy.
#[derive(Debug)]
enum Carrier {
    /// The way to its task. Locked until a command is executed, so there is one at a time.
    Sockets(Mutex<mpsc::Sender<Command>>),
    Memory(Arc<MemoryWire>),
}

/// A change that the task of a proxy makes.
enum Control {
    Change(Box<dyn FnOnce(&mut Faults) + Send>),
    Refuse,
    Listen,
    Reset,
}

/// The active faults.
#[derive(Debug, Clone, Copy, Default)]
struct Faults {
    /// Whether new connections are accepted without connecting to the server.
    silent: bool,
    unplugged: Unplugged,
    round_trip: Duration,
    requests: Treatment,
    replies: Treatment,
}

/// Which of the hosts at the two ends are off the network.
#[derive(Debug, Clone, Copy, Default)]
struct Unplugged {
    client: bool,
    server: bool,
}

impl Faults {
    const fn is_plugged(&self) -> bool {
        !self.unplugged.client && !self.unplugged.server
    }

    const fn holds(&self, direction: Direction) -> bool {
        self.of(direction).held || !self.is_plugged()
    }

    const fn of(&self, direction: Direction) -> &Treatment {
        match direction {
            Direction::Requests => &self.requests,
            Direction::Replies => &self.replies,
        }
    }

    const fn of_mut(&mut self, direction: Direction) -> &mut Treatment {
        match direction {
            Direction::Requests => &mut self.requests,
            Direction::Replies => &mut self.replies,
        }
    }
}

/// What happens to the bytes of one direction.
#[derive(Debug, Clone, Copy, Default)]
struct Treatment {
    held: bool,
    discarded: bool,
    delay: Duration,
    /// A connection that receives more bytes than this at once carries nothing more in this
    /// direction.
    hole: Option<usize>,
}

impl Proxy {
    /// Starts a proxy for the server at `upstream`, on a new address of the same kind.
    ///
    /// It connects to the server once, to check whether it runs.
    ///
    /// # Errors
    ///
    /// If there is no free port, if the socket file cannot be created, or if the server is on a
    /// memory network other than that of [`PairOptions::memory`](super::PairOptions::memory).
    ///
    /// # Cancel safety
    ///
    /// Safe: the proxy is not started.
    pub async fn start(upstream: Addr) -> io::Result<Self> {
        let listen = beside(&upstream)?;
        let traffic = Arc::default();
        let faults = ActiveFaults::default();
        let gauge = Gauge {
            faults: faults.clone(),
            traffic: Arc::clone(&traffic),
        };
        if Reserved::is_in_memory(&upstream) {
            let wire = MemoryWire::open(listen.addr().clone(), upstream, faults, gauge);
            return Ok(Self {
                listen,
                carrier: Carrier::Memory(wire),
                traffic,
            });
        }
        let mut wire = Wire::new(listen.addr().clone(), upstream, faults, gauge);
        let (commands, received) = mpsc::channel(1);
        let (opened, open) = tokio::sync::oneshot::channel();
        wires().spawn(async move {
            let result = wire.open().await;
            if opened.send(result).is_ok() {
                wire.run(received).await;
            }
        });
        open.await.map_err(|_| io::ErrorKind::BrokenPipe)??;
        Ok(Self {
            listen,
            carrier: Carrier::Sockets(Mutex::new(commands)),
            traffic,
        })
    }

    /// The address on which it listens.
    #[must_use]
    pub const fn addr(&self) -> &Addr {
        self.listen.addr()
    }

    /// The traffic so far.
    #[must_use]
    pub fn traffic(&self) -> Traffic {
        *locked(&self.traffic)
    }

    /// Ends every fault: the proxy listens and passes everything. Resets connections that have lost
    /// bytes. It does not [plug](super::Faults::plug) a server in.
    pub fn pass(&self) {
        self.change(|faults| {
            *faults = Faults {
                unplugged: faults.unplugged,
                round_trip: faults.round_trip,
                ..Faults::default()
            };
        });
        self.send(Control::Listen);
    }

    /// Resets every connection, and refuses new ones until [`Self::mend`].
    pub fn cut(&self) {
        self.send(Control::Refuse);
        self.send(Control::Reset);
    }

    /// Refuses new connections until [`Self::mend`]. Existing ones continue.
    pub fn refuse_new(&self) {
        self.send(Control::Refuse);
    }

    /// Listens again at the same address, after [`Self::cut`] or [`Self::refuse_new`].
    #[doc(alias = "heal")]
    pub fn mend(&self) {
        self.send(Control::Listen);
    }

    /// Resets every connection once. New ones pass.
    pub fn reset(&self) {
        self.send(Control::Reset);
    }

    /// Accepts connections but passes nothing in either direction, until [`Self::pass`]. The bytes
    /// sent meanwhile arrive then, because a network that recovers retransmits them.
    pub fn blackhole(&self) {
        self.change(|faults| {
            faults.silent = true;
            faults.requests.held = true;
            faults.replies.held = true;
        });
    }

    /// Holds back the bytes of a direction, and the end of its connections, until
    /// [`Self::release`].
    pub fn hold(&self, direction: Direction) {
        self.change(move |faults| faults.of_mut(direction).held = true);
    }

    /// Passes on what [`Self::hold`] held back, in order.
    pub fn release(&self, direction: Direction) {
        self.change(move |faults| faults.of_mut(direction).held = false);
    }

    /// Discards the server's replies, but passes requests, until [`Self::pass`].
    pub fn drop_replies(&self) {
        self.change(|faults| {
            faults.replies.discarded = true;
            faults.replies.held = false;
        });
    }

    /// Delays each chunk of a direction; zero ends this. The order is kept, so chunks that follow
    /// each other within `delay` wait for each other.
    pub fn delay(&self, direction: Direction, delay: Duration) {
        self.change(move |faults| faults.of_mut(direction).delay = delay);
    }

    /// Puts the server one `round_trip` away: each byte takes half of it, and opening a connection
    /// takes a whole one. Unlike [`Self::delay`], it lets no chunk wait for another, and outlasts
    /// [`Self::pass`]. Zero ends it.
    pub fn set_round_trip(&self, round_trip: Duration) {
        self.change(move |faults| faults.round_trip = round_trip);
    }

    /// Loses large packets of a direction, like a broken tunnel. Once more than `bytes` arrive
    /// together on a connection, it stays open, but carries nothing more in this direction.
    pub fn lose_larger_than(&self, direction: Direction, bytes: usize) {
        self.change(move |faults| faults.of_mut(direction).hole = Some(bytes));
    }

    /// Ends [`Self::lose_larger_than`], for connections that have not lost anything yet.
    pub fn lose_nothing(&self, direction: Direction) {
        self.change(move |faults| faults.of_mut(direction).hole = None);
    }

    pub(super) fn set_client_unplugged(&self, is_unplugged: bool) {
        self.change(move |faults| faults.unplugged.client = is_unplugged);
    }

    pub(super) fn set_server_unplugged(&self, is_unplugged: bool) {
        self.change(move |faults| faults.unplugged.server = is_unplugged);
    }

    fn change(&self, change: impl FnOnce(&mut Faults) + Send + 'static) {
        self.send(Control::Change(Box::new(change)));
    }

    /// Sends a command to the proxy's task, and waits until it is executed.
    ///
    /// # Panics
    ///
    /// If the task is gone or cannot listen, because no test can rely on the proxy then.
    fn send(&self, control: Control) {
        let commands = match &self.carrier {
            Carrier::Sockets(commands) => locked(commands),
            Carrier::Memory(wire) => return wire.execute(control),
        };
        let (done, executed) = std::sync::mpsc::sync_channel(1);
        commands
            .try_send((control, done))
            .expect("the proxy's task runs, and executes one command at a time");
        executed
            .recv()
            .expect("the proxy's task runs")
            .expect("the proxy can listen at its own address");
    }
}

/// Returns a new address for a proxy of `upstream`.
fn beside(upstream: &Addr) -> io::Result<Reserved> {
    static NEXT: AtomicU32 = AtomicU32::new(0);
    match upstream {
        Addr::Tcp(_) => Reserved::tcp(),
        Addr::Unix(path) => {
            let mut name = path.file_name().unwrap_or_default().to_owned();
            name.push(format!(".{}", NEXT.fetch_add(1, Ordering::Relaxed)));
            Ok(Reserved::unix(path.with_file_name(name)))
        }
        Addr::Memory(_) if Reserved::is_in_memory(upstream) => Ok(Reserved::memory()),
        Addr::Memory(_) => Err(io::Error::new(
            io::ErrorKind::Unsupported,
            format!("`{upstream}` is not on the test kit's network: use `PairOptions::memory()`"),
        )),
    }
}
