//! The access policy of a server.

use std::path::PathBuf;

use clap::Args;

use crate::access::{PolicyFile, PolicyFileError};
use crate::cluster::ACCESS;
use lockservice::internals::server::Access;
use lockservice::transport::Addr;

#[derive(Debug, Args)]
#[command(next_help_heading = ACCESS)]
pub(super) struct AccessOptions {
    /// Access policy file (TOML); without one, every client has all rights
    ///
    /// It needs TLS, or a Unix socket. Give all servers the same file.
    #[arg(long, value_name = "FILE", env = "LOCK_ACCESS")]
    access: Option<PathBuf>,
}

/// A server with an access policy can be reached by clients who cannot prove who they are.
#[derive(Debug, thiserror::Error)]
#[error(
    "--access needs --tls require, or for `lockd dev` --tls: without TLS, neither clients nor \
     servers can be authenticated at {0}"
)]
pub(super) struct UnprovenError(Addr);

impl AccessOptions {
    pub(super) fn load(&self) -> Result<Option<AccessFile>, PolicyFileError> {
        self.access.clone().map(AccessFile::load).transpose()
    }
}

/// The file of a policy, and the policy that servers use.
#[derive(Debug, Clone)]
pub(super) struct AccessFile {
    path: PathBuf,
    pub(super) access: Access,
    /// The warnings about the file as it was first read.
    pub(super) warnings: Vec<String>,
}

impl AccessFile {
    fn load(path: PathBuf) -> Result<Self, PolicyFileError> {
        let file = PolicyFile::read(&path)?;
        Ok(Self {
            path,
            access: Access::new(file.policy),
            warnings: file.warnings,
        })
    }

    /// Reads the file again.
    pub(super) fn read(&self) -> Result<PolicyFile, PolicyFileError> {
        PolicyFile::read(&self.path)
    }
}

/// Checks that servers with an access policy, which do not require TLS, have no TCP address.
pub(super) fn check_proven<'a>(
    addresses: impl IntoIterator<Item = &'a Addr>,
) -> Result<(), UnprovenError> {
    let mut addresses = addresses.into_iter();
    let open = addresses.find(|address| matches!(address, Addr::Tcp(_)));
    open.map_or(Ok(()), |address| Err(UnprovenError(address.clone())))
}
