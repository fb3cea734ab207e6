//! The protocol of a connection: its preface, and how messages are framed and encoded.
//!
//! The [`preface`] names the purpose of a stream, [`framing`] turns it into a transport for tarpc,
//! [`Batcher`] sends requests through a `pipeline` on it, and `serve` answers them.

mod batcher;
mod codec;
pub mod framing;
mod pipeline;
pub mod preface;
#[cfg(feature = "server")]
pub(crate) mod serve;
mod stub;

pub use batcher::Batcher;
#[cfg(feature = "server")]
pub(crate) use batcher::send_at_once;
pub(crate) use batcher::{PendingReply, Reply};
#[cfg(feature = "quorum")]
pub(crate) use codec::malformed;
pub use framing::{
    ClientTransport, ServerTransport, Transport, client_transport, server_transport,
};
#[cfg(feature = "server")]
pub(crate) use pipeline::Pipeline;
pub use preface::{
    DialError, GreetError, Purpose, Rejection, RunId, accept, dial, greet, open, reject, welcome,
};
pub use stub::{Checked, Failure, without_deadline};
