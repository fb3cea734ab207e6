//! The connection options of a program: the list of servers, and the credentials.

use std::path::PathBuf;
use std::sync::Arc;

use clap::Args;

use crate::certificates::CertificateError;
use crate::options::GLOBAL;
use crate::platform::disable_core_dumps;
use lockservice::clerk::{Clerk, ClerkBuilder};
use lockservice::internals::settings::{
    Credentials, CredentialsError, FileSetting, switch, tls_files,
};
use lockservice::transport::{Network, Servers, SystemNetwork, Tls, TlsError, TlsFiles};
use lockservice::types::SessionName;

/// The heading of the options for TLS.
pub(super) const TLS: &str = "TLS";

/// The heading of the options for access policies.
pub(super) const ACCESS: &str = "Access policy";

/// The certificates of a program.
#[derive(Debug, Default, Args)]
#[command(next_help_heading = TLS)]
pub(super) struct TlsOptions {
    /// TLS certificate (PEM)
    ///
    /// Every connection then uses TLS. It needs --tls-key and --tls-ca too. `lockc cert init` makes
    /// certificates.
    #[arg(
        long = "tls-cert",
        value_name = "FILE",
        env = "LOCK_TLS_CERT",
        global = true
    )]
    cert: Option<PathBuf>,
    /// Private key (PEM); must not be readable by other users
    #[arg(
        long = "tls-key",
        value_name = "FILE",
        env = "LOCK_TLS_KEY",
        global = true
    )]
    key: Option<PathBuf>,
    /// Trusted CA certificates (PEM)
    #[arg(
        long = "tls-ca",
        value_name = "FILE",
        env = "LOCK_TLS_CA",
        global = true
    )]
    ca: Option<PathBuf>,
}

/// Reads certificates, keys and tokens by `read`.
pub(super) fn load(read: impl FnOnce() -> Result<Tls, TlsError>) -> Result<Tls, TlsError> {
    disable_core_dumps();
    read()
}

/// The certificates of a client, or its access token.
#[derive(Debug, Default, Args)]
pub(super) struct ClientTlsOptions {
    #[command(flatten)]
    certificate: TlsOptions,
    /// A file with an access token, for a client without a certificate
    ///
    /// It needs --tls-ca, and an access policy that knows the token. See `lockc access token`.
    #[arg(
        long,
        value_name = "FILE",
        env = "LOCK_ACCESS_TOKEN",
        global = true,
        hide_short_help = true,
        help_heading = TLS
    )]
    access_token: Option<PathBuf>,
}

impl ClientTlsOptions {
    pub(super) fn load(&self) -> Result<Option<Tls>, TlsOptionError> {
        let token = ("--access-token", self.access_token.as_deref());
        let credentials = Credentials::of(self.certificate.settings(), token)?;
        Ok(credentials.map(|it| load(|| it.load())).transpose()?)
    }
}

/// TLS cannot be used as the command line says.
#[derive(Debug, thiserror::Error)]
pub(super) enum TlsOptionError {
    #[error("TLS needs all of --tls-cert, --tls-key and --tls-ca, and {0} is missing")]
    Missing(&'static str),
    #[error(transparent)]
    Credentials(#[from] CredentialsError),
    #[error(transparent)]
    Files(#[from] TlsError),
    #[error(transparent)]
    NotMade(#[from] CertificateError),
}

impl TlsOptions {
    /// The files, if the command line names any.
    pub(super) fn files(&self) -> Result<Option<TlsFiles>, TlsOptionError> {
        Ok(tls_files(self.settings())?)
    }

    fn settings(&self) -> [FileSetting<'_>; 3] {
        [
            ("--tls-cert", self.cert.as_deref()),
            ("--tls-key", self.key.as_deref()),
            ("--tls-ca", self.ca.as_deref()),
        ]
    }
}

/// The options that all clients of a program share.
#[derive(Debug, Clone, Args)]
#[command(next_help_heading = GLOBAL)]
pub(super) struct ClientOptions {
    /// Name under which others see this client hold or wait for a lock (up to 256 bytes)
    ///
    /// Default: user, host, process id and program, without its arguments.
    #[arg(
        long,
        value_name = "TEXT",
        env = "LOCK_SESSION_NAME",
        global = true,
        hide_short_help = true
    )]
    pub(super) session_name: Option<SessionName>,
    /// Use only the addresses of --servers, not those that the servers advertise
    #[arg(
        long,
        env = "LOCK_NO_DISCOVERY",
        value_parser = switch,
        global = true,
        hide_short_help = true
    )]
    pub(super) no_discovery: bool,
}

/// The servers, and the network on which they are.
#[derive(Debug, Clone)]
pub(super) struct Cluster {
    pub(super) servers: Servers,
    pub(super) network: Arc<dyn Network>,
    pub(super) options: ClientOptions,
}

/// The network of this machine.
pub(super) fn network(tls: Option<&Tls>) -> Arc<dyn Network> {
    secured(Arc::new(SystemNetwork::default()), tls)
}

pub(super) fn secured(plain: Arc<dyn Network>, tls: Option<&Tls>) -> Arc<dyn Network> {
    match tls {
        Some(tls) => tls.over(plain),
        None => plain,
    }
}

impl Cluster {
    pub(super) fn new(
        servers: Servers,
        tls: &ClientTlsOptions,
        options: ClientOptions,
    ) -> Result<Self, TlsOptionError> {
        let tls = tls.load()?;
        let network = network(tls.as_ref());
        Ok(Self {
            servers,
            network,
            options,
        })
    }

    /// A builder for a client of these servers.
    pub(super) fn clerk(&self) -> ClerkBuilder {
        Clerk::builder(self.servers.clone())
            .network(self.network.clone())
            .discovery(!self.options.no_discovery)
    }
}
