//! The paths of certificates, keys and CRLs, and the errors of loading them.

use std::io;
use std::path::{Path, PathBuf};

use rustls::RootCertStore;
use rustls::pki_types::CertificateDer;
use xxhash_rust::xxh3::xxh3_64_with_seed;

use super::pem::{Item, items};
use super::x509::Certificate;
use crate::platform::is_exposed;
use crate::transport::Addr;
use crate::user_file::{FileError, FileKind};

/// The files of a client or a server, in PEM or DER.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct TlsFiles {
    /// Its certificate, followed by any intermediate certificates.
    pub cert: PathBuf,
    /// The private key of its certificate. No other user may read it, which is checked on Unix.
    pub key: PathBuf,
    /// The certificates of the CAs that it trusts.
    pub ca: PathBuf,
    /// For a server: the CAs of the other servers. Default: those of `ca`.
    pub peer_ca: Option<PathBuf>,
    /// For a server: certificate revocation lists.
    pub crl: Option<PathBuf>,
    /// For a server: the address at which others know it. Its certificate must be for that host,
    /// and its chain is verified as the other servers would verify it.
    pub address: Option<Addr>,
}

impl TlsFiles {
    /// Creates the set of files that both clients and servers need.
    pub fn new(cert: impl Into<PathBuf>, key: impl Into<PathBuf>, ca: impl Into<PathBuf>) -> Self {
        Self {
            cert: cert.into(),
            key: key.into(),
            ca: ca.into(),
            peer_ca: None,
            crl: None,
            address: None,
        }
    }
}

/// Why the files of TLS cannot be used.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum TlsError {
    /// A file cannot be read.
    #[error("cannot read {}: {source}", .path.display())]
    Unreadable {
        /// The file, or a description of it if the path may be a key or a token itself.
        path: PathBuf,
        /// The error of the system.
        source: io::Error,
    },
    /// Other users can read a private key or an access token.
    #[error(
        "other users can read {0}, which is secret: let the user who needs it own it, and run \
         `chmod 600 {0}`; or if root shares it with a service's group, run this command as that \
         service's user, with `runuser`",
        .path.display()
    )]
    Exposed {
        /// The file.
        path: PathBuf,
    },
    /// A file is not what it should be.
    #[error("{} {problem}", .path.display())]
    Invalid {
        /// The file.
        path: PathBuf,
        /// What is wrong.
        problem: String,
    },
}

/// The start of the error text for a certificate that is not valid yet.
pub(super) const NOT_VALID_YET: &str = "is not valid before";

impl TlsError {
    /// Whether the same files will be accepted later, or once the clock is set.
    #[doc(hidden)]
    #[must_use]
    pub fn is_not_valid_yet(&self) -> bool {
        matches!(self, Self::Invalid { problem, .. } if problem.starts_with(NOT_VALID_YET))
    }
}

/// Reads files, and keeps a digest of them.
#[derive(Default)]
pub(super) struct Reader {
    pub(super) digest: u64,
}

impl Reader {
    pub(super) fn bytes(&mut self, kind: FileKind, path: &Path) -> Result<Vec<u8>, TlsError> {
        let unreadable = |FileError { path, source }| TlsError::Unreadable { path, source };
        let bytes = kind.read(path).map_err(unreadable)?;
        self.digest = xxh3_64_with_seed(&bytes, self.digest);
        Ok(bytes)
    }

    /// Returns the items of one type in a file, at least one.
    pub(super) fn items<T: Item>(
        &mut self,
        kind: FileKind,
        path: &Path,
    ) -> Result<Vec<T>, TlsError> {
        items(&self.bytes(kind, path)?).map_err(|error| invalid(path, &error))
    }

    /// Adds the certificates of a CA file to `roots`, and returns them.
    pub(super) fn cas(
        &mut self,
        path: &Path,
        roots: &mut RootCertStore,
    ) -> Result<Vec<Certificate>, TlsError> {
        let cas: Vec<CertificateDer<'_>> = self.items(FileKind::CA, path)?;
        let added = cas.into_iter().zip(1..).map(|(der, number)| {
            let ca = Certificate::parse(&der).filter(|_| roots.add(der).is_ok());
            ca.ok_or_else(|| {
                invalid(
                    path,
                    &format!("has a malformed certificate (number {number})"),
                )
            })
        });
        added.collect()
    }
}

/// Checks that no other user can read a secret.
pub(super) fn check_access(secret: &Path) -> Result<(), TlsError> {
    let path = secret.to_owned();
    let file = match secret.metadata() {
        Ok(file) => file,
        Err(source) => return Err(TlsError::Unreadable { path, source }),
    };
    if is_exposed(&file) {
        return Err(TlsError::Exposed { path });
    }
    Ok(())
}

pub(super) fn invalid(path: &Path, problem: &dyn std::fmt::Display) -> TlsError {
    TlsError::Invalid {
        path: path.to_owned(),
        problem: problem.to_string(),
    }
}
