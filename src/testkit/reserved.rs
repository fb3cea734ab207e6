//! Reserves addresses for a test.
//!
//! A free port that was found by binding port 0 can be taken by another process before the server
//! binds it. A [`Reserved`] address therefore keeps a socket bound to the port, without listening.
//! So the kernel gives the port to no process that asks for any free one. A process that asks for
//! this port can still listen on it (with `SO_REUSEADDR`, which Tokio sets). Until then,
//! connections are refused.

use std::io;
use std::net::Ipv4Addr;
use std::path::PathBuf;
use std::sync::atomic::{AtomicU64, Ordering};

use tokio::net::TcpSocket;

use super::descriptors::Descriptors;
use crate::platform;
use crate::transport::Addr;

const MEMORY_PREFIX: &str = "testkit-";

/// An address on this machine that no other process gets while this value exists.
///
/// # Examples
///
/// ```
/// use lockservice::testkit::Reserved;
///
/// let reserved = Reserved::tcp()?;
/// println!("lockd primary --listen {}", reserved.addr());
/// # Ok::<(), std::io::Error>(())
/// ```
#[derive(Debug)]
#[must_use = "the address is anybody's once this is dropped"]
pub struct Reserved {
    addr: Addr,
    _socket: Option<TcpSocket>,
    _descriptors: Option<Descriptors>,
}

impl Reserved {
    /// Reserves a free TCP port on the loopback address. macOS cannot hold a port for a later
    /// listener, so there the port is only known to be free now.
    ///
    /// # Errors
    ///
    /// If the kernel has no socket or port left.
    pub fn tcp() -> io::Result<Self> {
        let descriptors = Descriptors::raise();
        let socket = TcpSocket::new_v4()?;
        socket.set_reuseaddr(true)?;
        socket.bind((Ipv4Addr::LOCALHOST, 0).into())?;
        Ok(Self {
            addr: socket.local_addr()?.into(),
            _socket: platform::CAN_RESERVE_PORTS.then_some(socket),
            _descriptors: Some(descriptors),
        })
    }

    /// Uses a path that belongs to the caller, in a directory that no other process uses.
    pub fn unix(path: impl Into<PathBuf>) -> Self {
        Self {
            addr: Addr::Unix(path.into()),
            _socket: None,
            _descriptors: Some(Descriptors::raise()),
        }
    }

    /// Makes an address of the kit's network in memory.
    pub(super) fn memory() -> Self {
        static NEXT: AtomicU64 = AtomicU64::new(0);
        let number = NEXT.fetch_add(1, Ordering::Relaxed);
        Self {
            // All are equally long, so the sizes of messages do not depend on other tests.
            addr: Addr::Memory(format!("{MEMORY_PREFIX}{number:08}")),
            _socket: None,
            _descriptors: None,
        }
    }

    /// Whether [`Self::memory`] has made `addr`.
    pub(super) fn is_in_memory(addr: &Addr) -> bool {
        matches!(addr, Addr::Memory(name) if name.starts_with(MEMORY_PREFIX))
    }

    /// The address.
    #[must_use]
    pub const fn addr(&self) -> &Addr {
        &self.addr
    }
}

#[cfg(test)]
mod tests {
    use std::net::{TcpListener, TcpStream};

    use super::*;

    fn port_of(reserved: &Reserved) -> String {
        reserved.addr().to_string()
    }

    #[test]
    fn a_reserved_port_refuses_connections_until_a_process_listens() {
        let reserved = Reserved::tcp().expect("a free port");
        let address = port_of(&reserved);
        let refused = TcpStream::connect(&address).expect_err("nobody listens");
        assert_eq!(refused.kind(), io::ErrorKind::ConnectionRefused);

        for _ in 0..3 {
            let listener = TcpListener::bind(&address).expect("the holder may listen, and again");
            let client = TcpStream::connect(&address).expect("somebody listens");
            drop(listener.accept().expect("a connection"));
            drop(client);
        }
    }

    #[test]
    #[cfg_attr(not(target_os = "linux"), ignore = "only Linux reserves ports")]
    fn the_kernel_gives_a_reserved_port_to_no_process_that_asks_for_any() {
        let reserved: Vec<_> = (0..200)
            .map(|_| Reserved::tcp().expect("a free port"))
            .collect();
        let ports: std::collections::HashSet<_> = reserved.iter().map(port_of).collect();
        assert_eq!(ports.len(), reserved.len());
        for _ in 0..200 {
            let other = TcpListener::bind("127.0.0.1:0").expect("a free port");
            assert!(!ports.contains(&other.local_addr().expect("bound").to_string()));
        }
    }
}
