//! TCP, Unix and memory sockets as one type, which resets its connection by default.

use std::future::poll_fn;
use std::io;
use std::pin::Pin;
use std::sync::Mutex;
use std::task::{Context, Poll};

use tokio::io::{AsyncRead as _, AsyncWrite as _, ReadBuf};
use tokio::net::{TcpListener, TcpStream, UnixListener, UnixStream};

use crate::poison::locked;
use crate::transport::{self, Addr};

/// A listening socket. Once it is dropped, connections are refused.
#[derive(Debug)]
pub(super) enum Listener {
    Tcp(TcpListener),
    Unix(UnixListener),
}

impl Listener {
    pub(super) async fn bind(addr: &Addr) -> io::Result<Self> {
        match addr {
            Addr::Tcp(host_port) => TcpListener::bind(host_port).await.map(Self::Tcp),
            Addr::Unix(path) => {
                // The socket file of a closed listener remains, and would make `bind` fail.
                let _ = std::fs::remove_file(path);
                UnixListener::bind(path).map(Self::Unix)
            }
            Addr::Memory(_) => Err(io::ErrorKind::Unsupported.into()),
        }
    }

    pub(super) async fn accept(&self) -> io::Result<Socket> {
        match self {
            Self::Tcp(listener) => Socket::tcp(listener.accept().await?.0),
            Self::Unix(listener) => Ok(Socket::unix(listener.accept().await?.0)),
        }
    }
}

/// A connected socket. Dropping it resets the connection; [`Socket::close`] closes it normally.
#[derive(Debug)]
pub(super) struct Socket {
    /// The pumps of both directions poll it, from one task.
    stream: Mutex<Stream>,
    abrupt: bool,
}

#[derive(Debug)]
enum Stream {
    Tcp(TcpStream),
    Unix(UnixStream),
    Memory(transport::Stream),
}

/// Calls a method that all kinds of streams have.
macro_rules! on_stream {
    ($socket:expr, $stream:ident => $call:expr) => {
        match &mut *locked(&$socket.stream) {
            Stream::Tcp($stream) => $call,
            Stream::Unix($stream) => $call,
            Stream::Memory($stream) => $call,
        }
    };
}

impl Socket {
    pub(super) async fn connect(addr: &Addr) -> io::Result<Self> {
        match addr {
            Addr::Tcp(host_port) => Self::tcp(TcpStream::connect(host_port).await?),
            Addr::Unix(path) => UnixStream::connect(path).await.map(Self::unix),
            Addr::Memory(_) => Err(io::ErrorKind::Unsupported.into()),
        }
    }

    fn tcp(stream: TcpStream) -> io::Result<Self> {
        stream.set_nodelay(true)?;
        Ok(Self::new(Stream::Tcp(stream)))
    }

    const fn unix(stream: UnixStream) -> Self {
        Self::new(Stream::Unix(stream))
    }

    pub(super) const fn memory(stream: transport::Stream) -> Self {
        Self::new(Stream::Memory(stream))
    }

    const fn new(stream: Stream) -> Self {
        Self {
            stream: Mutex::new(stream),
            abrupt: true,
        }
    }

    /// Reads at least one byte, or returns 0 at the end of the stream.
    pub(super) async fn read(&self, buffer: &mut [u8]) -> io::Result<usize> {
        let buffer = &mut ReadBuf::new(buffer);
        poll_fn(|cx| on_stream!(self, stream => Pin::new(stream).poll_read(cx, buffer))).await?;
        Ok(buffer.filled().len())
    }

    pub(super) fn poll_write(&self, cx: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        on_stream!(self, stream => Pin::new(stream).poll_write(cx, bytes))
    }

    /// Tells the other end that nothing more will follow.
    pub(super) async fn shutdown_write(&self) -> io::Result<()> {
        poll_fn(|cx| on_stream!(self, stream => Pin::new(stream).poll_shutdown(cx))).await
    }

    pub(super) fn close(mut self) {
        self.abrupt = false;
    }
}

impl Drop for Socket {
    fn drop(&mut self) {
        if let (true, Stream::Tcp(stream)) = (self.abrupt, &*locked(&self.stream)) {
            // Setting the linger time fails only if the connection is already closed.
            let _ = stream.set_zero_linger();
        }
    }
}
