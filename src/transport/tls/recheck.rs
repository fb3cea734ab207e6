//! Checks the certificate of an open connection again, before its next message takes effect.
//!
//! A handshake proves only that a certificate was valid then. Closing the connection from another
//! task is not enough, because a message that arrives first would still be executed.

use std::future::pending;
use std::io;
use std::sync::{Arc, Mutex, OnceLock};
use std::task::{Poll, ready};

use rustls::pki_types::{CertificateDer, UnixTime};
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::sync::watch;
use tokio::time::{Instant, timeout_at};

use super::loaded::Loaded;
use crate::poison::locked;
use crate::transport::Stream;
use crate::transport::read_hook::with_read_hook;
use crate::transport::stream::Security;

/// Returns a stream whose reads fail once a CRL revokes `chain`, the other end's certificates.
/// `loaded` must have been subscribed to before the handshake.
///
/// It ignores expiry, so that a server's expired certificate does not stop replication.
pub(super) fn until_revoked(
    stream: impl AsyncRead + AsyncWrite + Send + Unpin + 'static,
    chain: Arc<[CertificateDer<'static>]>,
    mut loaded: watch::Receiver<Arc<Loaded>>,
) -> Stream {
    let connected = UnixTime::now();
    let mut is_revoked = false;
    Stream::new(with_read_hook(stream, move |stream, cx, buf| {
        let filled = buf.filled().len();
        ready!(stream.poll_read(cx, buf))?;
        if !is_revoked && loaded.has_changed().unwrap_or(false) {
            let now = loaded.borrow_and_update().clone();
            is_revoked = now.has_revoked(&chain, connected);
            if is_revoked {
                tracing::info!("closed a connection: its certificate is not valid now (revoked)");
            }
        }
        if !is_revoked {
            return Poll::Ready(Ok(()));
        }
        buf.set_filled(filled);
        let why = "the other end's certificate was revoked";
        Poll::Ready(Err(io::Error::new(io::ErrorKind::ConnectionAborted, why)))
    }))
}

/// The certificate that the client of an accepted connection has presented, if any.
///
/// The certificate is verified on the caller's thread. That suits the HTTP listeners, which have a
/// thread of their own.
#[derive(Debug)]
pub struct ClientCertificate {
    security: Option<Arc<OnceLock<Security>>>,
    /// The digest of the files by which it was last accepted, and until when.
    accepted: Mutex<Option<(u64, Instant)>>,
}

impl ClientCertificate {
    /// Returns the client certificate of `stream`, whose handshake may not have happened yet.
    #[must_use]
    pub fn of(stream: &Stream) -> Self {
        Self {
            security: stream.shared_security(),
            accepted: Mutex::default(),
        }
    }

    /// Waits until it has expired or was revoked, or its CA is no longer trusted. If that is so
    /// already, the first poll is ready. Call it once something was read from the stream.
    ///
    /// # Cancel safety
    ///
    /// Safe.
    pub async fn invalidated(&self) {
        let security = self.security.as_deref().and_then(OnceLock::get);
        let Some(Security::Tls {
            chain,
            tls,
            verified_by,
            ..
        }) = security
        else {
            return pending().await;
        };
        let mut loaded = tls.loaded.subscribe();
        loop {
            let now = loaded.borrow_and_update().clone();
            let Some(until) = self.valid_until(chain, *verified_by, &now) else {
                return;
            };
            let _ = timeout_at(until, loaded.changed()).await;
        }
    }

    fn valid_until(
        &self,
        chain: &[CertificateDer<'_>],
        verified_by: u64,
        loaded: &Loaded,
    ) -> Option<Instant> {
        let now = Instant::now();
        let mut accepted = locked(&self.accepted);
        if !accepted.is_some_and(|(digest, until)| digest == loaded.digest && now < until) {
            let verify = || loaded.server.as_ref()?.accepts_for(chain);
            let left = loaded
                .keeps_verdict_for(chain, verified_by)
                .or_else(verify)?;
            *accepted = Some((loaded.digest, now + left));
        }
        accepted.map(|(_, until)| until)
    }
}
