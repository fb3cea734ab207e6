//! A connection and a listener, for any transport.

use std::fmt;
use std::future::poll_fn;
use std::io;
use std::pin::Pin;
use std::sync::{Arc, OnceLock};
use std::task::{Context, Poll};
use std::time::Duration;

#[cfg(feature = "_tls")]
use rustls::pki_types::CertificateDer;
use tokio::io::{
    AsyncRead, AsyncReadExt as _, AsyncWrite, AsyncWriteExt as _, ReadBuf, copy, sink,
};
#[cfg(feature = "_tls")]
use tokio::runtime::Handle;

use tokio::time::timeout;

use super::Addr;
#[cfg(feature = "_tls")]
use crate::types::AccessTokenHash;

/// A byte stream in both directions: TCP, a Unix socket, memory, or a decorator around one of them.
///
/// It supports no vectored writes: each frame is in one buffer, and `send` is cheaper than
/// `writev`.
pub struct Stream {
    io: Box<dyn Bytes>,
    /// How an accepted connection is secured, once it is known.
    security: Option<Arc<OnceLock<Security>>>,
    /// Whether it is known to have been accepted from another host.
    pub(crate) is_remote: bool,
    /// The version of the protocol that its dialer has agreed on; zero before that.
    pub(crate) version: u16,
}

/// How a connection that was accepted is secured.
#[derive(Debug, Clone)]
pub(crate) enum Security {
    /// It comes from a process of this user on this machine.
    Local { uid: u32 },
    #[cfg(feature = "_tls")]
    Plaintext,
    #[cfg(feature = "_tls")]
    Tls {
        /// The dialer has proven that it has the first of these certificates.
        chain: Arc<[CertificateDer<'static>]>,
        /// The runtime on which the certificates are verified again.
        helper: Handle,
        /// The configuration that the certificates are verified against.
        tls: super::Tls,
        /// The digest of the files by which the handshake has verified the certificates.
        verified_by: u64,
    },
    /// TLS, and the dialer speaks HTTP and has no certificate.
    #[cfg(feature = "_tls")]
    Anonymous,
    /// TLS, and the dialer has shown an access token instead of a certificate.
    #[cfg(feature = "_tls")]
    AccessToken(AccessTokenHash),
}

impl Security {
    /// Whether the connection uses TLS.
    pub(crate) const fn is_tls(&self) -> bool {
        match self {
            Self::Local { .. } => false,
            #[cfg(feature = "_tls")]
            Self::Plaintext => false,
            #[cfg(feature = "_tls")]
            Self::Tls { .. } | Self::Anonymous | Self::AccessToken(_) => true,
        }
    }
}

trait Bytes: AsyncRead + AsyncWrite + Send + Unpin {}

impl<T: AsyncRead + AsyncWrite + Send + Unpin> Bytes for T {}

impl Stream {
    /// Wraps `io`.
    pub fn new(io: impl AsyncRead + AsyncWrite + Send + Unpin + 'static) -> Self {
        Self {
            io: Box::new(io),
            security: None,
            is_remote: false,
            version: 0,
        }
    }

    /// Wraps a connection that was accepted. `security` is set before anything is read from it.
    pub(super) fn secured(
        io: impl AsyncRead + AsyncWrite + Send + Unpin + 'static,
        security: Arc<OnceLock<Security>>,
    ) -> Self {
        Self {
            io: Box::new(io),
            security: Some(security),
            is_remote: false,
            version: 0,
        }
    }

    /// Wraps a connection that was accepted from a process of this user, on a simulated machine.
    #[cfg(feature = "server")]
    #[doc(hidden)]
    pub fn of_user(io: impl AsyncRead + AsyncWrite + Send + Unpin + 'static, uid: u32) -> Self {
        let security = OnceLock::from(Security::Local { uid });
        Self::secured(io, Arc::new(security))
    }

    /// How an accepted connection is secured. None if its transport does not know, or nothing was
    /// read from it yet.
    pub(crate) fn security(&self) -> Option<&Security> {
        self.security.as_ref()?.get()
    }

    /// Like `security`, but returns the shared cell, for a caller that reads it later.
    #[cfg(feature = "_tls")]
    pub(crate) fn shared_security(&self) -> Option<Arc<OnceLock<Security>>> {
        self.security.clone()
    }

    fn io(self: Pin<&mut Self>) -> Pin<&mut dyn Bytes> {
        Pin::new(&mut *self.get_mut().io)
    }
}

impl fmt::Debug for Stream {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Stream")
    }
}

impl AsyncRead for Stream {
    fn poll_read(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buf: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        self.io().poll_read(cx, buf)
    }
}

impl AsyncWrite for Stream {
    fn poll_write(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buf: &[u8],
    ) -> Poll<io::Result<usize>> {
        self.io().poll_write(cx, buf)
    }

    fn poll_flush(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.io().poll_flush(cx)
    }

    fn poll_shutdown(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.io().poll_shutdown(cx)
    }
}

/// How long a refused connection stays open, so that the dialer can read the reason.
const LINGER: Duration = Duration::from_secs(1);

/// How many bytes are read from it meanwhile.
const LINGER_BYTES: u64 = 64 * 1024;

/// Sends the last bytes on a connection, and waits until they can be read.
///
/// Closing a socket that has unread bytes resets the connection, and bytes in flight are lost. So
/// this reads what the other side still sends, up to a limit.
pub(crate) async fn farewell(
    stream: &mut (impl AsyncRead + AsyncWrite + Unpin),
    bytes: &[u8],
) -> io::Result<()> {
    let exchange = async {
        stream.write_all(bytes).await?;
        stream.flush().await?;
        stream.shutdown().await?;
        copy(&mut stream.take(LINGER_BYTES), &mut sink()).await
    };
    match timeout(LINGER, exchange).await {
        Ok(Err(error)) => Err(error),
        Ok(Ok(_)) | Err(_) => Ok(()),
    }
}

/// The source of a listener's connections.
pub trait Accept: Send + 'static {
    /// Accepts the next connection. Returns its stream, and its origin for logs.
    ///
    /// # Errors
    ///
    /// An error of a single connection, or a lack of file descriptors. The listener continues: the
    /// next call may succeed.
    fn poll_accept(&mut self, cx: &mut Context<'_>) -> Poll<io::Result<(Stream, String)>>;

    /// The address of the listener, with the actual port.
    fn local_addr(&self) -> Addr;
}

/// Accepts connections. They are refused once it is dropped.
#[must_use = "nobody can connect once the listener is dropped"]
pub struct Listener(Box<dyn Accept>);

impl Listener {
    /// Wraps `accept`.
    pub fn new(accept: impl Accept) -> Self {
        Self(Box::new(accept))
    }

    /// Waits for the next connection. Returns its stream, and its origin for logs.
    ///
    /// # Errors
    ///
    /// An error of a single connection, or a lack of file descriptors. The listener continues.
    ///
    /// # Cancel safety
    ///
    /// Safe: no connection is lost.
    pub async fn accept(&mut self) -> io::Result<(Stream, String)> {
        poll_fn(|cx| self.poll_accept(cx)).await
    }

    pub(super) fn poll_accept(
        &mut self,
        cx: &mut Context<'_>,
    ) -> Poll<io::Result<(Stream, String)>> {
        self.0.poll_accept(cx)
    }

    /// The address of the listener. If it was bound to port 0, this has the actual port.
    #[must_use]
    pub fn local_addr(&self) -> Addr {
        self.0.local_addr()
    }
}

impl fmt::Debug for Listener {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("Listener").field(&self.local_addr()).finish()
    }
}
