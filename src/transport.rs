//! Connections between processes: addresses, streams, listeners.
//!
//! Any byte stream is a transport. A [`Network`] dials and listens: [`SystemNetwork`] over TCP and
//! Unix sockets, and [`MemoryNetwork`] inside one process. A decorator around either can cut, slow
//! down or encrypt connections. Each connection is a [`Stream`].

mod addr;
pub(crate) mod connect_hook;
mod memory;
mod names;
mod network;
mod race;
mod read_hook;
#[cfg(feature = "server")]
mod redial;
mod resolve;
#[cfg(feature = "server")]
mod segments;
pub(crate) mod servers;
#[cfg_attr(
    not(feature = "server"),
    expect(dead_code, reason = "only a server asks who has connected")
)]
mod stream;
mod system;
mod tcp;
#[cfg(any(feature = "tls", feature = "tls-aws-lc-rs"))]
#[cfg_attr(
    not(feature = "server"),
    expect(dead_code, reason = "only a server asks who has connected")
)]
pub(crate) mod tls;
#[cfg(unix)]
mod unix;

pub use addr::{Addr, AddrError};
pub use memory::MemoryNetwork;
pub use network::{BoxFuture, Network};
pub(crate) use race::could_not_dial;
#[cfg(feature = "server")]
pub(crate) use redial::Redial;
#[cfg(feature = "quorum")]
pub(crate) use resolve::name_is_gone;
pub use resolve::{Resolve, SystemResolver};
#[cfg(feature = "server")]
pub(crate) use segments::SmallSegments;
pub(crate) use servers::Fingerprint;
pub use servers::Servers;
#[cfg(feature = "server")]
pub(crate) use stream::Security;
pub(crate) use stream::farewell;
pub use stream::{Accept, Listener, Stream};
pub use system::SystemNetwork;
#[cfg(all(feature = "_tls", feature = "server"))]
pub(crate) use tls::{AccessToken, Detour, names_of};
#[cfg(any(feature = "tls", feature = "tls-aws-lc-rs"))]
pub use tls::{Tls, TlsError, TlsFiles, TlsMode};
