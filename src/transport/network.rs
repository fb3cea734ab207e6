//! The [`Network`] trait: dials and listens.

use std::fmt;
use std::future::ready;
use std::io;
use std::pin::Pin;
use std::sync::Arc;

use super::{Addr, Listener, Stream};

/// A boxed future, as [`Network`] and [`Resolve`](super::Resolve) return it.
pub type BoxFuture<'a, T> = Pin<Box<dyn Future<Output = T> + Send + 'a>>;

/// Dials addresses, and listens on them.
///
/// Implement it to put something between the servers and their clients: TLS, a proxy, faults.
pub trait Network: fmt::Debug + Send + Sync + 'static {
    /// Connects to the listener at `addr`.
    ///
    /// It may take any time, so callers set a timeout.
    ///
    /// A server decides by the result whether its peer is dead:
    ///
    /// - An error of kind `ConnectionRefused` or `NotFound` means that certainly no process
    ///   listens.
    /// - An error of kind `AddrNotAvailable` or `Unsupported`, and a lack of file descriptors or
    ///   memory, mean that this side could not even dial. For instance, it may not know an address
    ///   of the host.
    /// - Any other error, and a connection that never opens, mean that the host is silent. This
    ///   does not hold while a name is being looked up: see [`Self::locate`].
    fn connect<'a>(&'a self, addr: &'a Addr) -> BoxFuture<'a, io::Result<Stream>>;

    /// Looks up where `addr` is, if necessary.
    ///
    /// Returns immediately if that is known, and refreshes it in the background. Otherwise waits
    /// for the look-up. Until this has succeeded, a silent [`Self::connect`] proves nothing about
    /// the host.
    ///
    /// The default is for a network without names. A decorator must forward the call.
    fn locate<'a>(&'a self, addr: &'a Addr) -> BoxFuture<'a, io::Result<()>> {
        let _ = addr;
        Box::pin(ready(Ok(())))
    }

    /// Connects like [`Self::connect`], but keeps both sides from sending large packets, which get
    /// lost on the way.
    ///
    /// The default is for a network without packets. A decorator must forward the call.
    fn connect_in_small_segments<'a>(
        &'a self,
        addr: &'a Addr,
    ) -> BoxFuture<'a, io::Result<Stream>> {
        self.connect(addr)
    }

    /// Looks up the host name in `addr`, and returns one network for each of its addresses, on
    /// which the name has only that one. A server checks by them that no other has its name.
    ///
    /// The default returns none, for a network without names. A decorator must forward the call,
    /// and decorate the results.
    fn per_address<'a>(
        &'a self,
        addr: &'a Addr,
    ) -> BoxFuture<'a, io::Result<Vec<Arc<dyn Network>>>> {
        let _ = addr;
        Box::pin(ready(Ok(Vec::new())))
    }

    /// Listens on `addr`.
    ///
    /// The error is of kind `AddrInUse` if there is another listener.
    fn listen<'a>(&'a self, addr: &'a Addr) -> BoxFuture<'a, io::Result<Listener>>;

    /// Whether any Tokio runtime of the process can open and drive its connections.
    ///
    /// If so, a clerk renews its locks from a thread of its own while its runtime does not run. The
    /// default is false: everything stays on the caller's runtime, so that a simulation can repeat
    /// a seed. A decorator must forward the call, or a blocked runtime loses its locks.
    fn is_reached_from_any_runtime(&self) -> bool {
        false
    }
}
