//! The handshake of a client that speaks HTTP.
//!
//! rustls picks P-384 whenever a client offers it. That doubles the processor time of a handshake,
//! and a client that has sent a key share for another group must send a second hello. But some
//! clients send their share for P-384. So the server has that group only for a client that prefers
//! it.

use std::io;
use std::sync::Arc;

use rustls::server::{Acceptor, ClientHello};
use rustls::{NamedGroup, ServerConfig};
use tokio::io::{AsyncRead, AsyncWrite};
use tokio_rustls::LazyConfigAcceptor;
use tokio_rustls::server::TlsStream;

/// The configurations of an HTTP port.
#[derive(Debug, Clone)]
pub(super) struct HttpConfigs {
    with_p384: Arc<ServerConfig>,
    without_p384: Arc<ServerConfig>,
}

impl HttpConfigs {
    pub(super) fn new(with_p384: ServerConfig, without_p384: ServerConfig) -> Self {
        let for_http = |mut config: ServerConfig| {
            config.alpn_protocols = vec![b"http/1.1".to_vec()];
            Arc::new(config)
        };
        Self {
            with_p384: for_http(with_p384),
            without_p384: for_http(without_p384),
        }
    }

    /// Does the handshake. An error comes with the stream, on which an alert may be under way.
    pub(super) async fn accept<S: AsyncRead + AsyncWrite + Unpin>(
        self,
        stream: S,
    ) -> Result<TlsStream<S>, (io::Error, S)> {
        let mut acceptor = LazyConfigAcceptor::new(Acceptor::default(), stream);
        let start = (&mut acceptor).await.map_err(|error| {
            let stream = acceptor.take_io().expect("only a hello takes the stream");
            (with_reason(error), stream)
        })?;
        let config = if self.prefers_p384(&start.client_hello()) {
            self.with_p384
        } else {
            self.without_p384
        };
        start.into_stream(config).into_fallible().await
    }

    /// Whether P-384 is the first of the client's groups that the server has.
    fn prefers_p384(&self, hello: &ClientHello<'_>) -> bool {
        let ours = &self.with_p384.crypto_provider().kx_groups;
        let mut offered = hello.named_groups().into_iter().flatten();
        let first = offered.find(|group| ours.iter().any(|it| it.name() == **group));
        first == Some(&NamedGroup::secp384r1)
    }
}

/// Words the end of the stream within a hello as tokio-rustls does for the rest of a handshake.
fn with_reason(error: io::Error) -> io::Error {
    match error.kind() {
        io::ErrorKind::UnexpectedEof => io::Error::new(error.kind(), "tls handshake eof"),
        _ => error,
    }
}
