//! Builds the rustls configurations from the certificates, keys and CRLs.

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::{Duration, SystemTime};

use rustls::client::{ClientConfig, Resumption, WantsClientCert, verify_server_name};
use rustls::crypto::CryptoProvider;
use rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use rustls::server::danger::ClientCertVerifier;
use rustls::server::{NoServerSessionStorage, ParsedCertificate};
use rustls::sign::SingleCertAndKey;
use rustls::version::TLS13;
use rustls::{ConfigBuilder, Error, RootCertStore, ServerConfig};
use webpki::KeyUsage;

use super::access_token::AccessToken;
use super::files::{Reader, TlsError, TlsFiles, check_access, invalid};
use super::http::HttpConfigs;
use super::own;
use super::provider::{provider, provider_without_p384};
use super::revocation::Revoked;
use super::verifier::Authorities;
use super::x509::Certificate;
use crate::user_file::FileKind;

/// The ALPN protocol that both sides must name. Other kinds of server do not know it.
const ALPN: &[u8] = b"lockservice";

/// The files to load.
#[derive(Debug, Clone)]
pub(super) enum Source {
    Certificate(TlsFiles),
    /// The files of a client without a certificate.
    AccessToken {
        token: PathBuf,
        ca: PathBuf,
    },
}

impl Source {
    /// The file that proves who this side is.
    pub(super) fn proof(&self) -> &Path {
        match self {
            Self::Certificate(files) => &files.cert,
            Self::AccessToken { token, .. } => token,
        }
    }
}

/// The configurations that were built from the files.
#[derive(Debug)]
pub(super) struct Loaded {
    /// For connections to servers.
    pub(super) client: Arc<ClientConfig>,
    /// What a client without a certificate shows to servers.
    pub(super) token: Option<AccessToken>,
    /// What a server needs. None without a certificate.
    pub(super) server: Option<ServerSide>,
    /// The digest of all files.
    pub(super) digest: u64,
}

/// How a server accepts and verifies connections.
#[derive(Debug)]
pub(super) struct ServerSide {
    /// For clients with a certificate.
    pub(super) strict: Configs,
    /// For clients that may have an access token instead of a certificate.
    pub(super) lenient: Configs,
    /// Verifies the certificates of clients.
    clients: Authorities,
    /// The CAs of servers.
    peers: Arc<RootCertStore>,
    /// This server's certificate, followed by its intermediate certificates.
    pub(super) chain: Vec<CertificateDer<'static>>,
    /// When the first certificate of that chain expires, including its CA.
    expires: Option<SystemTime>,
    provider: Arc<CryptoProvider>,
}

/// The configurations of a server for one kind of client, by the protocol of the port.
#[derive(Debug)]
pub(super) struct Configs {
    pub(super) native: Arc<ServerConfig>,
    pub(super) http: HttpConfigs,
}

impl Loaded {
    /// Loads the files. On a reload, `current` is the configuration that the result replaces.
    pub(super) fn read(source: &Source, current: Option<&Self>) -> Result<Self, TlsError> {
        match source {
            Source::Certificate(files) => Self::with_certificate(files, current),
            Source::AccessToken { token, ca } => Self::with_access_token(token, ca),
        }
    }

    /// Whether a CRL revokes these certificates, of a client or a server, which were valid `at`
    /// that time.
    pub(super) fn has_revoked(&self, chain: &[CertificateDer<'_>], at: UnixTime) -> bool {
        let server = self.server.as_ref();
        server.is_some_and(|server| server.clients.has_revoked(chain, at))
    }

    /// How long a handshake's verdict on `chain` still holds, if it was reached with the files
    /// whose digest is `verified_by`. None if the certificates must be verified again.
    pub(super) fn keeps_verdict_for(
        &self,
        chain: &[CertificateDer<'_>],
        verified_by: u64,
    ) -> Option<Duration> {
        if self.digest != verified_by {
            return None;
        }
        let end = |cert: &CertificateDer<'_>| Some(Certificate::parse(cert)?.not_after);
        let ends: Vec<_> = chain.iter().map(end).collect::<Option<_>>()?;
        let first_end = ends.into_iter().min()?;
        first_end.duration_since(SystemTime::now()).ok()
    }

    fn with_access_token(token: &Path, ca: &Path) -> Result<Self, TlsError> {
        let mut reader = Reader::default();
        let secret = AccessToken::read_with(&mut reader, token)?;
        let mut roots = RootCertStore::empty();
        let servers = Authorities {
            cas: reader.cas(ca, &mut roots)?.into(),
            roots: Arc::new(roots),
            revoked: Arc::default(),
            provider: Arc::new(provider()),
        };
        Ok(Self {
            client: with_alpn(client(&servers).with_no_client_auth()),
            token: Some(secret),
            server: None,
            digest: reader.digest,
        })
    }

    fn with_certificate(files: &TlsFiles, current: Option<&Self>) -> Result<Self, TlsError> {
        let mut reader = Reader::default();
        let key = reader.items(FileKind::KEY, &files.key)?.remove(0);
        check_access(&files.key)?;
        let chain = reader.items(FileKind::CERTIFICATE, &files.cert)?;
        let (clients, peers) = authorities(&mut reader, files)?;

        let key = own::certified_key(files, &chain, key, &peers.provider)?;
        let in_use = current.and_then(|it| Some(&*it.server.as_ref()?.chain));
        let server = ServerSide {
            expires: own::verify(files, &chain, &peers, &clients, in_use)?,
            strict: configs(&clients, false, &key),
            lenient: configs(&clients, true, &key),
            clients,
            peers: peers.roots.clone(),
            chain,
            provider: peers.provider.clone(),
        };
        Ok(Self {
            client: with_alpn(client(&peers).with_client_cert_resolver(key)),
            token: None,
            server: Some(server),
            digest: reader.digest,
        })
    }
}

/// Reads the CAs of clients, and those of servers.
fn authorities(
    reader: &mut Reader,
    files: &TlsFiles,
) -> Result<(Authorities, Authorities), TlsError> {
    let provider = Arc::new(provider());
    let mut peers = RootCertStore::empty();
    let mut cas = reader.cas(files.peer_ca.as_ref().unwrap_or(&files.ca), &mut peers)?;
    // The CAs of the servers are trusted for clients too, because a server that dials another is a
    // TLS client.
    let mut clients = peers.clone();
    if files.peer_ca.is_some() {
        cas.extend(reader.cas(&files.ca, &mut clients)?);
    }
    let revoked = match &files.crl {
        Some(path) => {
            let algorithms = provider.signature_verification_algorithms;
            let parsed = Revoked::parse(&reader.items(FileKind::CRL, path)?, &cas, algorithms);
            parsed.map_err(|error| invalid(path, &error))?
        }
        None => Revoked::default(),
    };
    let clients = Authorities {
        roots: Arc::new(clients),
        cas: cas.into(),
        revoked: Arc::new(revoked),
        provider,
    };
    let peers = Authorities {
        roots: Arc::new(peers),
        ..clients.clone()
    };
    Ok((clients, peers))
}

fn configs(clients: &Authorities, accepts_tokens: bool, key: &Arc<SingleCertAndKey>) -> Configs {
    let verifier = clients.client_verifier(accepts_tokens);
    let native = server(provider(), verifier.clone(), key.clone());
    let without_p384 = server(provider_without_p384(), verifier, key.clone());
    Configs {
        http: HttpConfigs::new(native.clone(), without_p384),
        native: Arc::new(native),
    }
}

fn server(
    provider: CryptoProvider,
    verifier: Arc<dyn ClientCertVerifier>,
    key: Arc<SingleCertAndKey>,
) -> ServerConfig {
    let mut server = ServerConfig::builder_with_provider(Arc::new(provider))
        .with_protocol_versions(&[&TLS13])
        .expect("each provider has cipher suites for TLS 1.3")
        .with_client_cert_verifier(verifier)
        .with_cert_resolver(key);
    server.alpn_protocols = vec![ALPN.to_vec()];
    // Session resumption is off, because a resumed session would keep a certificate that is not
    // valid any more.
    server.session_storage = Arc::new(NoServerSessionStorage {});
    server.send_tls13_tickets = 0;
    server
}

/// Begins the configuration of a client that trusts these CAs.
fn client(servers: &Authorities) -> ConfigBuilder<ClientConfig, WantsClientCert> {
    ClientConfig::builder_with_provider(Arc::new(provider_without_p384()))
        .with_protocol_versions(&[&TLS13])
        .expect("each provider has cipher suites for TLS 1.3")
        .dangerous() // The custom verifier runs the standard verifier first.
        .with_custom_certificate_verifier(servers.server_verifier())
}

fn with_alpn(mut client: ClientConfig) -> Arc<ClientConfig> {
    client.alpn_protocols = vec![ALPN.to_vec()];
    client.resumption = Resumption::disabled();
    Arc::new(client)
}

impl ServerSide {
    /// Whether these certificates are from a CA of the servers, and may authenticate a server.
    pub(super) fn is_server(&self, chain: &[CertificateDer<'_>]) -> bool {
        self.verify(chain, UnixTime::now()).is_ok()
    }

    /// Whether the first of these certificates is valid for `name`.
    pub(super) fn is_named(chain: &[CertificateDer<'_>], name: &ServerName<'_>) -> bool {
        let cert = chain.first().map(ParsedCertificate::try_from);
        matches!(cert, Some(Ok(cert)) if verify_server_name(&cert, name).is_ok())
    }

    /// How long the own certificate is still valid. None if nothing is known.
    pub(super) fn valid_for(&self) -> Option<Duration> {
        self.expires.map(time_until)
    }

    /// How long a client with these certificates may stay; none if it may not.
    pub(super) fn accepts_for(&self, chain: &[CertificateDer<'_>]) -> Option<Duration> {
        let (cert, others) = chain.split_first()?;
        let usage = KeyUsage::client_auth();
        let now = UnixTime::now();
        let expiry = self.clients.verify(cert, others, usage, now).ok()?;
        // A certificate is valid throughout its last second.
        Some(time_until(expiry.presented + Duration::from_secs(1)))
    }

    /// Checks that these certificates are those of a server.
    fn verify<'a>(
        &self,
        chain: &'a [CertificateDer<'_>],
        at: UnixTime,
    ) -> Result<ParsedCertificate<'a>, Error> {
        use rustls::client::verify_server_cert_signed_by_trust_anchor as verify;
        let none = Error::NoCertificatesPresented;
        let (cert, others) = chain.split_first().ok_or(none)?;
        let cert = ParsedCertificate::try_from(cert)?;
        let algorithms = self.provider.signature_verification_algorithms.all;
        verify(&cert, &self.peers, others, at, algorithms)?;
        Ok(cert)
    }
}

fn time_until(end: SystemTime) -> Duration {
    end.duration_since(SystemTime::now()).unwrap_or_default()
}
