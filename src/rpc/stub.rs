//! A client stub that returns an error for an answer of the wrong kind.
//!
//! The clients that tarpc generates panic if the response belongs to another method. A faulty or
//! malicious server must not cause that: with this stub it only breaks the connection.

use std::io;
use std::sync::{Arc, LazyLock};

use tarpc::client::stub::Stub;
use tarpc::client::{Channel, RpcError};
use tarpc::context::Context;
use tarpc::{ChannelError, RequestName};

use crate::service::Kind;

/// A stub for tarpc's clients, which compares the methods of requests and responses.
#[derive(Debug)]
pub struct Checked<Req, Resp>(Channel<Req, Resp>);

impl<Req, Resp> Checked<Req, Resp> {
    /// Wraps `channel`.
    #[must_use]
    pub const fn new(channel: Channel<Req, Resp>) -> Self {
        Self(channel)
    }
}

impl<Req, Resp> Clone for Checked<Req, Resp> {
    fn clone(&self) -> Self {
        Self(self.0.clone())
    }
}

impl<Req: RequestName + Kind, Resp: Kind> Stub for Checked<Req, Resp> {
    type Req = Req;
    type Resp = Resp;

    async fn call(&self, context: Context, request: Req) -> Result<Resp, RpcError> {
        let kind = request.kind();
        check_kind(kind, self.0.call(context, request).await?)
    }
}

/// Returns `response` if it belongs to the method `kind`.
pub(super) fn check_kind<Resp: Kind>(kind: &str, response: Resp) -> Result<Resp, RpcError> {
    if response.kind() == kind {
        return Ok(response);
    }
    let text = format!("{kind} was answered with {}", response.kind());
    let error = io::Error::new(io::ErrorKind::InvalidData, text);
    Err(RpcError::Channel(ChannelError::Read(Arc::new(error))))
}

/// tarpc's text for a request above the limit of its connection.
pub(super) const THROTTLED: &str = "server throttled the request.";

/// Why a request has no reply.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Failure {
    /// Its deadline has passed. It may have been executed.
    Late,
    /// The connection has ended, or the server violated the protocol. It may have been executed.
    Disconnected,
    /// It could not be encoded.
    NotSent(String),
    /// The connection has too many unanswered requests. It was not executed.
    Throttled,
    /// Its handler panicked. It may have been executed.
    Panicked,
}

impl From<RpcError> for Failure {
    fn from(error: RpcError) -> Self {
        match error {
            RpcError::DeadlineExceeded => Self::Late,
            RpcError::Shutdown | RpcError::Channel(_) => Self::Disconnected,
            RpcError::Send(error) => Self::NotSent(error.to_string()),
            RpcError::Server(error) if error.detail == THROTTLED => Self::Throttled,
            RpcError::Server(_) => Self::Panicked,
        }
    }
}

/// Returns the context for a call whose caller applies its own timeout. tarpc requires a deadline,
/// so the context has a distant one.
#[must_use]
pub fn without_deadline() -> Context {
    // The context has no trace: looking up the current trace is costly, and the code that sends the
    // message looks it up anyway.
    static UNTRACED: LazyLock<Context> = LazyLock::new(|| {
        let mut context = tarpc::context::current();
        context.trace_context = tarpc::trace::Context::default();
        context
    });
    let mut context = *UNTRACED;
    context.deadline = std::time::Instant::now() + crate::config::LONGEST_WAIT;
    context
}

#[cfg(test)]
mod tests {
    use std::assert_matches;

    use futures::{SinkExt as _, StreamExt as _};
    use tarpc::{ClientMessage, Response, context};
    use tokio::io::duplex;

    use super::*;
    use crate::config::MAX_FRAME_BYTES;
    use crate::rpc::{client_transport, server_transport};
    use crate::service::{LockServiceClient, LockServiceRequest, LockServiceResponse, Refusal};
    use crate::transport::Stream;

    /// Answers one request with `answer`.
    async fn lie(stream: Stream, answer: LockServiceResponse) {
        let mut transport =
            server_transport::<LockServiceRequest, LockServiceResponse>(stream, MAX_FRAME_BYTES);
        let Some(Ok(ClientMessage::Request(request))) = transport.next().await else {
            panic!("not a request");
        };
        let response = Response {
            request_id: request.id,
            message: Ok(answer),
        };
        transport.send(response).await.expect("it is taken");
    }

    #[tokio::test]
    async fn an_answer_to_another_method_is_a_connection_error() {
        let (near, far) = duplex(MAX_FRAME_BYTES);
        let transport = client_transport(Stream::new(near), MAX_FRAME_BYTES);
        let client = tarpc::client::new(tarpc::client::Config::default(), transport).spawn();
        let client = LockServiceClient::from(Checked::new(client));
        let answer = LockServiceResponse::CloseSession(Err(Refusal::NotReady));
        let (status, ()) = tokio::join!(
            client.status(context::current()),
            lie(Stream::new(far), answer)
        );
        assert_matches!(status, Err(RpcError::Channel(_)));
    }

    #[test]
    fn a_request_and_its_answer_have_the_same_kind() {
        let client = crate::types::ClientId::from_u128(1);
        let session = crate::types::SessionId(1);
        let open = LockServiceRequest::OpenSession {
            client,
            session: None,
        };
        let close = LockServiceRequest::CloseSession { client, session };
        assert_eq!(
            open.kind(),
            LockServiceResponse::OpenSession(Err(Refusal::NotReady)).kind()
        );
        assert_eq!(
            close.kind(),
            LockServiceResponse::CloseSession(Ok(())).kind()
        );
        assert_ne!(open.kind(), close.kind());
    }
}
