//! Connections that a server accepts, with TLS or without.

use std::collections::VecDeque;
use std::io;
use std::num::NonZero;
use std::pin::Pin;
use std::sync::{Arc, OnceLock};
use std::task::{Context, Poll, ready};
use std::thread::available_parallelism;

use futures::FutureExt as _;
use futures::future::BoxFuture;
use tokio::io::{AsyncRead, AsyncReadExt as _, AsyncWrite, ReadBuf};
use tokio::runtime::{Builder, Handle, Runtime};
use tokio::task::JoinHandle;
use tokio_rustls::TlsAcceptor;
use tokio_util::task::AbortOnDropHandle;

use super::failure::explained;
use super::recheck::until_revoked;
use super::{AccessToken, Tls};
use crate::transport::read_hook::with_read_hook;
use crate::transport::stream::Security;
use crate::transport::{Accept, Addr, Listener, Stream, farewell};

/// The first byte of a TLS connection: the type of its first record, a handshake.
const HANDSHAKE: u8 = 0x16;

/// By how many connections a listener may be ahead of all threads for handshakes. Others wait in
/// the kernel's queue, where their timeout does not run. If a whole fleet were accepted, each
/// handshake would time out half done. A silent connection causes no work, and so delays nobody.
const MAX_AHEAD: usize = 256;

/// The most threads for handshakes. More would only wait for the serving thread, which accepts each
/// connection and answers its first requests.
const MAX_THREADS: usize = 4;

/// How many threads do handshakes in a process with so many `cores`. One core is left for serving.
fn threads_for(cores: usize) -> usize {
    cores.saturating_sub(1).clamp(1, MAX_THREADS)
}

/// Threads for handshakes, and for certificates that are checked again. Each takes up to half a
/// millisecond of processor time, which is long for the thread that answers requests and other
/// servers.
#[derive(Debug)]
pub(super) struct Handshakes {
    runtime: Option<Runtime>,
    /// An empty task for each recent connection. The threads share one queue, so the task ends when
    /// any of them has caught up with that connection.
    markers: VecDeque<JoinHandle<()>>,
}

impl Handshakes {
    /// The listeners for HTTP keep to one thread each, as a process may have a limit on threads.
    pub(super) fn new(is_http: bool) -> io::Result<Self> {
        if is_http {
            return Self::with_threads(1);
        }
        let cores = available_parallelism().map_or(1, NonZero::get);
        Self::with_threads(threads_for(cores))
    }

    fn with_threads(threads: usize) -> io::Result<Self> {
        let mut runtime = Builder::new_multi_thread();
        let runtime = runtime.worker_threads(threads).thread_name("tls").build()?;
        Ok(Self {
            runtime: Some(runtime),
            markers: VecDeque::new(),
        })
    }

    /// Waits until another connection may be accepted.
    fn poll_ready(&mut self, cx: &mut Context<'_>) -> Poll<()> {
        if self.markers.len() >= MAX_AHEAD {
            let _ = ready!(self.markers[0].poll_unpin(cx));
            self.markers.pop_front();
        }
        Poll::Ready(())
    }

    /// Counts a connection, and returns where its handshake runs.
    fn admit(&mut self) -> Handle {
        let runtime = self.runtime.as_ref().expect("it is there until the drop");
        self.markers.push_back(runtime.spawn(async {}));
        runtime.handle().clone()
    }
}

impl Drop for Handshakes {
    fn drop(&mut self) {
        if let Some(runtime) = self.runtime.take() {
            // A plain drop would wait for the runtime's threads, which Tokio forbids in async code.
            runtime.shutdown_background();
        }
    }
}

/// Accepts both TLS and plaintext connections.
pub(super) struct Incoming {
    listener: Listener,
    tls: Tls,
    handshakes: Handshakes,
}

impl Incoming {
    pub(super) const fn new(listener: Listener, tls: Tls, handshakes: Handshakes) -> Self {
        Self {
            listener,
            tls,
            handshakes,
        }
    }
}

impl Accept for Incoming {
    fn poll_accept(&mut self, cx: &mut Context<'_>) -> Poll<io::Result<(Stream, String)>> {
        ready!(self.handshakes.poll_ready(cx));
        let (stream, who) = ready!(self.listener.poll_accept(cx))?;
        let is_remote = stream.is_remote;
        let security = Arc::new(OnceLock::new());
        let handshakes = self.handshakes.admit();
        let opening = open(stream, self.tls.clone(), handshakes, security.clone());
        let accepted = Accepted {
            opening: opening.boxed(),
            stream: None,
        };
        let mut stream = Stream::secured(accepted, security);
        stream.is_remote = is_remote;
        Poll::Ready(Ok((stream, who)))
    }

    fn local_addr(&self) -> Addr {
        self.listener.local_addr()
    }
}

/// Tells TLS from plaintext by the first byte, and does the handshake if it is TLS.
async fn open(
    mut stream: Stream,
    tls: Tls,
    helper: Handle,
    security: Arc<OnceLock<Security>>,
) -> io::Result<Stream> {
    let mut byte = [0];
    let first = (stream.read(&mut byte).await? > 0).then_some(byte[0]);
    // The first byte belongs to the TLS handshake or the preface, so the next read returns it
    // again.
    let mut unread = first;
    let stream = with_read_hook(stream, move |stream, cx, buf| {
        let Some(byte) = unread.take_if(|_| buf.remaining() > 0) else {
            return stream.poll_read(cx, buf);
        };
        buf.put_slice(&[byte]);
        Poll::Ready(Ok(()))
    });
    // Only this function sets `security`, so `set` cannot fail.
    if first != Some(HANDSHAKE) {
        let _ = security.set(Security::Plaintext);
        return Ok(Stream::new(stream));
    }
    let reloads = tls.loaded.subscribe();
    let loaded = tls.loaded();
    let server = loaded.server.as_ref().expect("it listens");
    let configs = if tls.accepts_tokens {
        &server.lenient
    } else {
        &server.strict
    };
    let accepting = if tls.is_http {
        helper.spawn(configs.http.clone().accept(stream))
    } else {
        let acceptor = TlsAcceptor::from(configs.native.clone());
        helper.spawn(acceptor.accept(stream).into_fallible())
    };
    let mut stream = match AbortOnDropHandle::new(accepting).await? {
        Ok(stream) => stream,
        Err((error, mut refused)) => {
            let _ = farewell(&mut refused, &[]).await;
            return Err(explained(error, &tls.proof));
        }
    };
    let chain: Option<Arc<[_]>> = stream.get_ref().1.peer_certificates().map(Arc::from);
    // An HTTP connection is not rechecked here. The HTTP server checks the certificate for each
    // request, so that it can respond with the reason for a rejection.
    let rechecked = chain.clone().filter(|_| !tls.is_http);
    let _ = security.set(match chain {
        Some(chain) => Security::Tls {
            chain,
            helper,
            tls,
            verified_by: loaded.digest,
        },
        None if tls.is_http => Security::Anonymous,
        None => Security::AccessToken(AccessToken::receive(&mut stream).await?),
    });
    Ok(match rechecked {
        Some(chain) => until_revoked(stream, chain, reloads),
        None => Stream::new(stream),
    })
}

/// An accepted connection. Whoever reads it also drives the handshake.
struct Accepted {
    opening: BoxFuture<'static, io::Result<Stream>>,
    /// Set once it is open.
    stream: Option<Stream>,
}

impl Accepted {
    fn poll_open(&mut self, cx: &mut Context<'_>) -> Poll<io::Result<Pin<&mut Stream>>> {
        let stream = if let Some(stream) = self.stream.take() {
            stream
        } else {
            let opened = ready!(self.opening.poll_unpin(cx));
            // The finished future is replaced: it is large, and a flush after a failed handshake
            // must not poll it again. That flush fails with the same cause, as hyper reports only
            // the last error.
            let again = match &opened {
                Ok(_) => io::ErrorKind::Other.into(),
                Err(error) => io::Error::new(error.kind(), error.to_string()),
            };
            self.opening = std::future::ready(Err(again)).boxed();
            opened?
        };
        Poll::Ready(Ok(Pin::new(self.stream.insert(stream))))
    }
}

impl AsyncRead for Accepted {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buf: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        ready!(self.poll_open(cx))?.poll_read(cx, buf)
    }
}

impl AsyncWrite for Accepted {
    fn poll_write(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buf: &[u8],
    ) -> Poll<io::Result<usize>> {
        ready!(self.poll_open(cx))?.poll_write(cx, buf)
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        ready!(self.poll_open(cx))?.poll_flush(cx)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        ready!(self.poll_open(cx))?.poll_shutdown(cx)
    }
}

#[cfg(test)]
mod tests {
    use std::future::poll_fn;
    use std::sync::mpsc::{SyncSender, sync_channel};
    use std::time::Duration;

    use tokio::sync::oneshot;
    use tokio::time::timeout;

    use super::*;

    /// Keeps one more thread busy, as a handshake does, until the result is dropped.
    async fn occupy_thread(handshakes: &mut Handshakes) -> SyncSender<()> {
        let (announce, begun) = oneshot::channel();
        let (end, ended) = sync_channel(0);
        handshakes.admit().spawn(async move {
            let _ = announce.send(());
            ended.recv()
        });
        let begun = timeout(Duration::from_mins(1), begun).await;
        begun.expect("a thread is free").expect("it runs");
        end
    }

    #[tokio::test]
    async fn handshakes_overlap_and_connections_wait_while_all_threads_are_behind() {
        for threads in 1..=MAX_THREADS {
            let mut handshakes = Handshakes::with_threads(threads).expect("threads");
            let mut busy = Vec::new();
            for _ in 0..threads {
                busy.push(occupy_thread(&mut handshakes).await);
            }
            for _ in 0..MAX_AHEAD {
                poll_fn(|cx| handshakes.poll_ready(cx)).await;
                handshakes.admit();
            }
            assert_eq!(poll_fn(|cx| handshakes.poll_ready(cx)).now_or_never(), None);
            busy.pop();
            poll_fn(|cx| handshakes.poll_ready(cx)).await;
        }
    }

    #[test]
    fn handshakes_leave_a_core_for_serving() {
        assert_eq!([1, 2, 3, 5, 64].map(threads_for), [1, 1, 2, 4, 4]);
    }
}
