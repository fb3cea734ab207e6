//! A replicated lock service with an async client.
//!
//! ```no_run
//! use lockservice::{Clerk, Servers};
//!
//! # #[tokio::main(flavor = "current_thread")]
//! # async fn main() -> Result<(), Box<dyn std::error::Error>> {
//! let servers = Servers::of(["10.0.0.1:5100", "10.0.0.2:5100", "10.0.0.3:5100"])?;
//! let clerk = Clerk::connect(servers).await?;
//! // Waits for its turn, runs the closure under the lock, and releases the lock.
//! clerk.with_guard("jobs/nightly", async |guard| println!("token {}", guard.token())).await?;
//! # Ok(())
//! # }
//! ```
//!
//! Begin with [`Clerk::with_guard`]. [`Clerk::acquire`] returns a guard instead, and
//! [`Clerk::request`] has the options, such as a timeout. The page of [`Clerk`] leads from each
//! task to its method.
//!
//! Three parts make a call survive the failure of a server:
//!
//! 1. [`LockService`] is the tarpc trait that every server offers.
//! 2. A primary's [forwarder] sends each operation to the backup, and only then does it reply.
//! 3. The clerk's [retry] repeats an unanswered call at the other server, under the same number. A
//!    server that has executed the call returns the recorded result, so nothing runs twice.
//!
//! [forwarder]: ../src/lockservice/engine/pair/forwarder.rs.html
//! [retry]: ../src/lockservice/clerk/call/failover.rs.html
//!
//! There are two engines. A Raft *cluster* of three or five servers keeps the locks on disk: use it
//! for everything that must not be granted twice. A primary-backup *pair* keeps them in memory: use
//! it on one reliable network, if you can accept [its limits](#limits-of-a-pair). A [`Clerk`] is
//! the client of both. There are two kinds of lock:
//!
//! - **Owned**: [`Clerk::with_guard`] and [`Clerk::acquire`] wait for their turn, and get a
//!   [`LockGuard`] with a fencing [`Token`]. The lock belongs to the clerk's session, which has a
//!   lease. It is released when its holder releases it, or is gone. One session holds it, or as
//!   many as all holders agree to ([`LockRequest::permits`], [`LockRequest::shared`]).
//! - **Unowned**: [`Clerk::lock`] takes a lock if it is free and returns whether it did;
//!   [`Clerk::unlock`] frees it if it is held and returns whether it did. It belongs to nobody: it
//!   stays held when its locker ends, and any client can unlock it.
//!
//! # Promises
//!
//! Both engines keep these promises through failovers:
//!
//! - An acknowledged operation is on the disks of a majority of a cluster, or in the memory of each
//!   server of a pair that is up and in sync. No failover undoes it.
//! - Each operation executes at most once. Retries return the original result, also when it is
//!   `false`.
//! - Operations are linearizable: each takes effect at one moment between its call and its return.
//! - An error says whether the operation may have happened.
//! - Waiters are served first come, first served, also across failovers. Each grant has a higher
//!   token than all earlier grants of that lock, also when the servers have lost their state,
//!   unless their clocks were set back meanwhile.
//! - A holder whose lease expires learns of it, by its own clock, before the servers grant the lock
//!   to another, also when no server answers. Of a [broken](Clerk::break_lock) lock it learns only
//!   afterwards.
//! - A server that hung and wakes never answers from its old state.
//! - A lost server that is started again rejoins by itself while clients continue. A member of a
//!   cluster needs its data for that.
//!
//! A cluster also keeps them through network partitions, and when all its servers restart.
//!
//! # Limits
//!
//! - **A lease does not stop a process**, with either engine. A holder that freezes for longer than
//!   its lease may write late; a fencing token lets the resource refuse that write ([`fencing`]).
//! - A cluster needs two of three members, or three of five, that can all reach each other.
//! - Without certificates there is no authentication and no encryption: anyone who reaches the port
//!   can lock and unlock. See [the features](#features) for TLS.
//!
//! ## Limits of a pair
//!
//! - **A network partition with clients on both sides is not tolerated.** Two servers cannot tell a
//!   partition from a crash, so both may continue and both may grant the same lock. Their tokens
//!   differ: a resource that checks them refuses the holder of the lower one once the other has
//!   written. When the partition heals, one state is kept, and a guard that is not in it is lost
//!   ([`LossReason::Diverged`]).
//! - A server of a whole pair that drops off the network causes no such partition. It finds that
//!   out by its isolation address (`--isolation-address`), and acknowledges nothing.
//! - Nothing is on disk. If both servers are lost, or the second before the pair is whole again,
//!   all locks are gone, and a new pair starts with none held.
//!
//! A pair is *whole* while both servers have all operations. `docs/pair-failures.md` lists what
//! each failure costs.
//!
//! # Servers in the same process
//!
//! A pair (feature `server`) and a client that uses unowned locks. Over TCP only the addresses
//! differ, and `network` is not set.
//!
//! ```
//! use std::future::pending;
//! use std::sync::Arc;
//!
//! use lockservice::{Clerk, MemoryNetwork, Server, Servers};
//!
//! # #[tokio::main(flavor = "current_thread")]
//! # async fn main() -> Result<(), Box<dyn std::error::Error>> {
//! let network = Arc::new(MemoryNetwork::new());
//! let servers = Servers::new("memory:a", "memory:b")?;
//!
//! for me in servers.ids() {
//!     let server = Server::builder(servers.clone(), me).network(network.clone());
//!     tokio::spawn(server.bind().await?.run(pending()));
//! }
//!
//! let clerk = Clerk::builder(servers).network(network).connect().await?;
//! assert!(clerk.lock("jobs/backup").await?); // it was free, and is now held
//! assert!(!clerk.lock("jobs/backup").await?); // it is held already; does not wait
//! assert!(clerk.unlock("jobs/backup").await?); // it was held, and is now free
//! clerk.close().await;
//! # Ok(())
//! # }
//! ```
//!
//! # Modules
//!
//! | module | what it holds |
//! |---|---|
//! | [`clerk`] | the client, its errors, the status of the servers |
//! | [`inspect`] | pure functions on listings of locks: the wait-for graph, changes |
//! | [`fencing`] | gates that refuse a late writer by its fencing token |
//! | [`protocol`] | tarpc's generated client of [`LockService`], and its messages |
//! | [`transport`] | addresses and networks: TCP, Unix sockets, in memory |
//! | [`types`] | identifiers and numbers |
#![cfg_attr(
    feature = "blocking",
    doc = "| [`blocking`] | the client for threads without a runtime |"
)]
#![cfg_attr(feature = "server", doc = "| [`server`] | a server: bind, run, stop |")]
#![cfg_attr(
    feature = "testkit",
    doc = "| [`testkit`] | a pair or a cluster inside a test, with failures on command |"
)]
//!
//! [`tarpc`] 0.38 is part of this API. Use it as `lockservice::tarpc`, so that the versions always
//! match. `docs/compatibility.md` says what that means for upgrades.
//!
//! `docs/` has a page on each subject: leases and fencing, recipes, testing, the programs `lockd`
//! and `lockc`, operations, the protocol. `ARCHITECTURE.md` maps the code.
//!
//! # Features
//!
//! None is on by default. Without any, the crate is the async client.
//!
//! - `blocking`: the module `blocking`, a client for threads.
//! - `server`: the module `server`, to run a server in the caller's process.
//! - `testkit`: the module `testkit`, and `server`.
//! - `quorum`: `Server::member`, to run a member of a cluster, and `server`. With `testkit`, also
//!   `testkit::Cluster`. Clients of a cluster need no feature.
//! - `tls`: [`transport::Tls`](transport), encrypted connections with certificates on both sides.
//!   It enables the provider ring of rustls.
//! - `tls-aws-lc-rs`: the same API with aws-lc-rs, the default provider of rustls. Choose the
//!   feature of the provider that your application has: with two, `rustls::ClientConfig::builder`
//!   panics unless `install_default` was called. With both features, this crate uses ring.

// docs.rs sets `docsrs`, and its nightly rustdoc then shows the features that each item needs.
#![cfg_attr(docsrs, feature(doc_cfg))]
#![forbid(unsafe_code)]
#![warn(clippy::mod_module_files)]

#[cfg(feature = "blocking")]
pub mod blocking;
pub mod clerk;
pub mod fencing;
pub mod inspect;
pub mod protocol;
#[cfg(feature = "server")]
pub mod server;
#[cfg(feature = "testkit")]
pub mod testkit;
pub mod transport;
pub mod types;

// An implementation of `LockService` needs the types of `batch`, which have no other path.
#[doc(hidden)]
pub mod service;

// What the programs and tests of this repository need beyond the API.
#[doc(hidden)]
pub mod internals;

#[cfg(feature = "quorum")]
mod administration;
#[cfg(feature = "server")]
mod checker;
mod config;
#[cfg(feature = "server")]
mod descriptors;
#[cfg(feature = "server")]
mod engine;
#[cfg(feature = "server")]
mod machine;
#[cfg(feature = "server")]
mod metrics;
mod platform;
mod poison;
mod rpc;
mod settings;
mod suspension;
#[cfg(feature = "server")]
mod throttle;
#[cfg(feature = "_tls")]
mod user_file;
mod watched;

// The client.
#[doc(no_inline)]
pub use clerk::{
    AcquireError, AllRequest, AnyRequest, BreakOutcome, CallError, Clerk, ClerkBuilder,
    CohortGuard, CohortMutex, ConnectError, Error, GuardState, GuardWatcher, InspectError,
    IntoLockName, LockGuard, LockGuards, LockRequest, LossReason, Observation, Once, OnceError,
    OnceGuard, OnceRequest, ReleaseError, TicketError, TicketGuard, TryAcquired, Unavailable,
    Watch, WatchEvent, WithLockError,
};
// Inspected locks.
#[doc(no_inline)]
pub use inspect::{LockChange, LockEvent, LockInfo, LockMode, QueueEntryInfo, WaitGraph};
// The server.
#[cfg(feature = "server")]
#[doc(no_inline)]
pub use server::{BindError, Limits, ServeError, Server, ServerBuilder, Timing};
// The checking side of fencing tokens.
#[doc(no_inline)]
pub use fencing::{FileGate, MemoryGate};
// Addresses and networks.
#[doc(no_inline)]
pub use transport::{Addr, AddrError, MemoryNetwork, Network, Servers, SystemNetwork};
// Identifiers.
#[doc(no_inline)]
pub use types::{
    LockName, LockValue, NameError, ParseTicketError, ServerId, SessionId, SessionName, Ticket,
    Token, ValueError,
};
// The service between clients and servers.
#[doc(inline)]
pub use service::LockService;
/// The version of tarpc whose types are in the signatures of [`LockService`] and [`protocol`].
#[doc(no_inline)]
pub use tarpc;

/// Compiles the examples of the README and of the pages in `docs/`.
#[cfg(doctest)]
mod pages {
    #[doc = include_str!("../README.md")]
    struct Readme;
    #[doc = include_str!("../docs/elections.md")]
    struct Elections;
    #[doc = include_str!("../docs/fencing.md")]
    struct Fencing;
    #[doc = include_str!("../docs/handlers.md")]
    struct Handlers;
    #[doc = include_str!("../docs/job-api.md")]
    struct JobApi;
    #[cfg(feature = "blocking")]
    #[doc = include_str!("../docs/library.md")]
    struct Library;
    #[doc = include_str!("../docs/recipes.md")]
    struct Recipes;
    #[cfg(feature = "_tls")]
    #[doc = include_str!("../docs/security.md")]
    struct Security;
    #[doc = include_str!("../docs/shutdown.md")]
    struct Shutdown;
    #[doc = include_str!("../docs/testing.md")]
    struct Testing;
}
