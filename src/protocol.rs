//! The client protocol: what it takes to call [`LockService`] with tarpc's generated client.
//!
//! Most programs use a [`Clerk`](crate::Clerk), which does all of the following, and renews leases
//! too. The context of each call comes from tarpc, which this crate re-exports.
//! `examples/plain_tarpc.rs` is a whole one, with a retry at the backup.
//!
//! ```
//! use lockservice::protocol::{CallId, connect};
//! use lockservice::tarpc::context;
//! use lockservice::types::{ClientId, Seq};
//!
//! # #[tokio::main(flavor = "current_thread")]
//! # async fn main() -> Result<(), Box<dyn std::error::Error>> {
//! # use lockservice::testkit::{Pair, PairOptions};
//! # let pair = Pair::start(PairOptions::threads()).await;
//! # let address = &pair.servers().addresses()[0];
//! let server = connect(&lockservice::SystemNetwork::default(), address).await?;
//! let client = ClientId::random();
//! let session = server.open_session(context::current(), client, None).await??.session;
//!
//! let id = CallId { client, session, seq: Seq(0), first_incomplete: Seq(0) };
//! assert!(server.lock(context::current(), id, "jobs/backup".into()).await??);
//! // The same id again is a retry, and gets the recorded result.
//! assert!(server.lock(context::current(), id, "jobs/backup".into()).await??);
//! # Ok(())
//! # }
//! ```
//!
//! # Handshake and framing
//!
//! A connection begins with a handshake, in which the two sides agree on a protocol version. After
//! that, each tarpc message is one frame: four bytes of length, big-endian, and the message in
//! [postcard](https://docs.rs/postcard). A frame has at most 4 KiB from a client, and 64 KiB from a
//! server. [`connect`] does the handshake and sets up the framing. tarpc's own TCP transport skips
//! the handshake, so a server rejects it.
//!
//! # Sessions and sequence numbers
//!
//! 1. Choose a [`ClientId::random`](crate::types::ClientId::random), and open a session. Only
//!    owned locks need [`SessionTerms`]. The session is replicated, so it is valid at every server
//!    and on every connection. It expires after [`Opened::time_to_live`] without a request.
//! 2. Give each new call a [`CallId`] with the next sequence number, from 0.
//! 3. Send each retry with the **same** id and arguments, to any server. The servers record the
//!    result of a call under its id, and return that result instead of executing the call again.
//! 4. Raise [`CallId::first_incomplete`] as calls complete, so that the servers can drop results.
//!
//! # Retries
//!
//! | result of an attempt | was the call executed? | what to do |
//! |---|---|---|
//! | a value | yes, once | nothing |
//! | tarpc's `RpcError`, or no reply in time | unknown | retry at the next server |
//! | [`Refusal::Internal`] | unknown | retry at the next server |
//! | [`Refusal::Interrupted`] | unknown | repeat once at the same server, then at the next |
//! | [`Refusal::NotReady`] | not by this attempt | the same, with a pause before the next server |
//! | [`Refusal::UnknownSession`] | not by this attempt | open a new session |
//! | any other [`Refusal`] | not by this attempt | see the variant |
//!
//! The survivor of a pair may refuse a request just before it takes over, and the next server is
//! then the lost one. If no server confirms a renewal within the lease, stop the
//! work that needs the lock.
//!
//! Recorded results end with their session. So repeat a call in a new session only if none of its
//! attempts had an unknown outcome.

use tarpc::client::Config;

#[doc(inline)]
pub use crate::service::{
    LockServiceClient,
    call::CallId,
    extensible::Extensible,
    owned::{
        AcquireOptions, Acquired, Change, Cursor, FoundEntry, Holding, HoldingState, Holdings,
        InView, Notifications, Page, Revision, SessionEntry,
    },
    session::{Opened, SessionTerms},
};

use crate::config::MAX_FRAME_BYTES;
use crate::rpc::{DialError, Purpose, client_transport, dial};
#[cfg(doc)]
use crate::service::{LockService, Refusal};
use crate::transport::{Addr, Network};

/// Connects to the server at `address`, does the handshake, and returns tarpc's generated client.
///
/// A task transfers the messages until the connection breaks, or the last clone of the client is
/// dropped. Nothing reconnects or retries, and the handshake has no timeout of its own. A server
/// closes a connection that is idle for as long as a session without a lease lives. For TLS, pass
/// the network that `Tls::over` returns.
///
/// # Errors
///
/// [`DialError`]. No request has been sent then.
///
/// # Panics
///
/// Outside a Tokio runtime. Like every client that tarpc generates, this one panics if a faulty
/// server replies with the response of another method.
///
/// # Cancel safety
///
/// Safe: the connection is closed.
pub async fn connect(
    network: &dyn Network,
    address: &Addr,
) -> Result<LockServiceClient, DialError> {
    let stream = dial(network, address, Purpose::Client).await?;
    let transport = client_transport(stream, MAX_FRAME_BYTES);
    Ok(LockServiceClient::new(Config::default(), transport).spawn())
}
