//! The files that a running server reads again: its certificates and its access policy.

pub(super) mod reloader;
pub(super) mod socket;

use std::path::PathBuf;
use std::sync::LazyLock;
use std::time::Duration;

use super::access::AccessFile;
use crate::access::PolicyFileError;
use lockservice::internals::metrics::Counters;
use lockservice::internals::server::Trust;
use lockservice::transport::{Tls, TlsError};

/// What to say about a certificate that is no longer valid after some time.
const WARNINGS: [(Duration, &str); 3] = [
    (Duration::ZERO, "has expired or was revoked"),
    (Duration::from_hours(3 * 24), "expires within 3 days"),
    (Duration::from_hours(21 * 24), "expires within 21 days"),
];

/// What a refused reload means.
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

    const fn is_empty(&self) -> bool {
        self.tls.is_none() && self.access.is_none()
    }

    /// Reads all files again, from now on with `crl` if there is one. Returns whether their
    /// contents have changed, and the warnings about the policy. If one file cannot be used,
    /// nothing is applied.
    fn reload(&self, crl: Option<PathBuf>) -> Result<(bool, Vec<String>), ReloadError> {
        let access = self.access.as_ref();
        let read = access.map(AccessFile::read).transpose()?;
        let tls = self.tls.as_ref();
        let mut has_changed = tls.map_or(Ok(false), |it| it.reload_with_crl(crl))?;
        let Some((file, read)) = access.zip(read) else {
            return Ok((has_changed, Vec::new()));
        };
        has_changed |= file.access.replace(read.policy);
        Ok((has_changed, read.warnings))
    }
}
