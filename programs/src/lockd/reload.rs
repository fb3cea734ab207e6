//! Reads the certificates and the access policy again when they change: on SIGHUP, and every 10 s.

use std::future::pending;
use std::sync::LazyLock;
use std::time::Duration;

use tokio::signal::unix::{Signal, SignalKind, signal};
use tokio::task::spawn_blocking;
use tokio::time::interval;

use super::access::AccessFile;
use crate::access::PolicyFileError;
use lockservice::metrics::Counters;
use lockservice::server::{AUDIT, Trust};
use lockservice::transport::{Tls, TlsError};

/// How often to look at the files.
const LOOK: Duration = Duration::from_secs(10);

/// What to say about a certificate that is no longer valid after some time.
const WARNINGS: [(Duration, &str); 3] = [
    (Duration::ZERO, "has expired or was revoked"),
    (Duration::from_hours(3 * 24), "expires within 3 days"),
    (Duration::from_hours(21 * 24), "expires within 21 days"),
];

/// What a refused reload means. Nothing else tells it, as `systemctl reload` succeeds.
pub(super) const NEXT_START: &str = "until that is corrected, the next start will fail";

/// Counts how often the files of this process were read again, by the result.
pub(super) static RELOADS: LazyLock<Counters> =
    LazyLock::new(|| Counters::new(&["applied", "refused"]));

/// The files that say whom the servers trust.
#[derive(Debug, Clone, Default)]
pub(super) struct TrustFiles {
    pub(super) tls: Option<Tls>,
    pub(super) access: Option<AccessFile>,
}

/// Why a reload failed.
#[derive(Debug, thiserror::Error)]
enum ReloadError {
    #[error(transparent)]
    Tls(#[from] TlsError),
    #[error(transparent)]
    Access(#[from] PolicyFileError),
}

/// Catches SIGHUP. Before this call, the signal ends the process.
pub(super) fn hang_ups() -> Option<Signal> {
    let caught = signal(SignalKind::hangup());
    let caught = caught.inspect_err(|error| tracing::error!("cannot catch SIGHUP: {error}"));
    caught.ok()
}

impl TrustFiles {
    pub(super) fn trust(&self) -> Trust {
        let mut trust = Trust::default();
        trust.tls.clone_from(&self.tls);
        let access = self.access.as_ref();
        trust.access = access.map(|file| file.access.for_another_server());
        trust
    }

    /// Says that the certificate of this server has expired, or will soon.
    pub(super) fn expiry(&self) -> Option<&'static str> {
        let left = self.tls.as_ref()?.valid_for()?;
        let soon = WARNINGS.iter().find(|(time, _)| left <= *time);
        soon.map(|(_, text)| *text)
    }

    /// Keeps the servers up to date with the files, for as long as it is polled. SIGHUP is caught
    /// from the call on.
    pub(super) fn keep_current(&self) -> impl Future<Output = ()> {
        let is_used = self.tls.is_some() || self.access.is_some();
        self.reload_on(is_used.then(hang_ups).flatten())
    }

    async fn reload_on(&self, hang_ups: Option<Signal>) {
        let Some(mut hang_ups) = hang_ups else {
            return pending().await;
        };
        let mut looks = interval(LOOK);
        let mut refused = None;
        let mut warned = None;
        loop {
            let is_signalled = tokio::select! {
                _ = looks.tick() => false,
                _ = hang_ups.recv() => true,
            };
            let files = self.clone();
            // The files are read on a blocking thread, so that a hung disk does not stall the
            // server.
            let reloading = spawn_blocking(move || files.reload());
            match reloading.await.expect("it does not panic") {
                Ok(has_changed) => {
                    refused = None;
                    if has_changed {
                        warned = None;
                        RELOADS.add("applied");
                        tracing::info!(
                            target: AUDIT,
                            "the certificates or the access policy have changed"
                        );
                    }
                }
                Err(error) => {
                    RELOADS.add("refused");
                    let error = error.to_string();
                    if is_signalled || refused.as_ref() != Some(&error) {
                        tracing::error!(
                            target: AUDIT,
                            "the certificates and the access policy stay as they were: {error} \
                             ({NEXT_START})"
                        );
                        refused = Some(error);
                    }
                }
            }
            if is_signalled {
                tracing::info!("SIGHUP: the files for TLS and access were read again");
            }
            let soon = self.expiry();
            if let Some(text) = soon.filter(|_| soon != warned) {
                tracing::warn!("a certificate in this server's chain {text}: replace it");
            }
            warned = soon;
        }
    }

    /// Reads all files again. Returns whether their contents have changed. If one file cannot be
    /// used, nothing is applied.
    fn reload(&self) -> Result<bool, ReloadError> {
        let access = self.access.as_ref();
        let policy = access.map(AccessFile::read).transpose()?;
        let mut has_changed = self.tls.as_ref().map_or(Ok(false), Tls::reload)?;
        if let Some((file, policy)) = access.zip(policy) {
            has_changed |= file.access.replace(policy);
        }
        Ok(has_changed)
    }
}
