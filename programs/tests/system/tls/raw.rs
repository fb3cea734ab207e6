//! Connections that no client of ours makes.

use std::fs;
use std::io;
use std::sync::Arc;

use lockservice_test_support::http::{Connection, Request, Response};
use rustls::client::Resumption;
use rustls::crypto::{SupportedKxGroup, ring};
use rustls::pki_types::pem::PemObject as _;
use rustls::pki_types::{CertificateDer, PrivateKeyDer, ServerName};
use rustls::version::{TLS12, TLS13};
use rustls::{ClientConfig, RootCertStore, SupportedProtocolVersion};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpStream;
use tokio_rustls::TlsConnector;
use tokio_rustls::client::TlsStream;

use super::certificates::Identity;
use super::pair::HOSTS;

/// How a connection differs from those of our clients.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Oddity {
    NoCertificate,
    OldVersion,
    OtherProtocol,
    Http,
    HttpWithoutCertificate,
    Resumes,
}

/// A client with one oddity.
pub(crate) fn client(identity: &Identity, oddity: Oddity) -> TlsConnector {
    offering(ring::ALL_KX_GROUPS, identity, oddity)
}

/// The same with these groups for the key exchange. It sends a key share for the first.
pub(crate) fn offering(
    groups: &[&'static dyn SupportedKxGroup],
    identity: &Identity,
    oddity: Oddity,
) -> TlsConnector {
    let versions: &[&SupportedProtocolVersion] = match oddity {
        Oddity::OldVersion => &[&TLS12],
        _ => &[&TLS13],
    };
    #[expect(deprecated, reason = "the library uses the same")]
    let mut provider = ring::default_provider();
    provider.kx_groups = groups.to_vec();
    let mut cas = RootCertStore::empty();
    let ca = CertificateDer::from_pem_slice(&fs::read(&identity.ca).expect("a file"));
    cas.add(ca.expect("a certificate")).expect("a CA");
    let config = ClientConfig::builder_with_provider(Arc::new(provider))
        .with_protocol_versions(versions)
        .expect("it is known")
        .with_root_certificates(cas);
    let mut config = if matches!(
        oddity,
        Oddity::NoCertificate | Oddity::HttpWithoutCertificate
    ) {
        config.with_no_client_auth()
    } else {
        let cert = CertificateDer::from_pem_slice(&fs::read(&identity.cert).expect("a file"));
        let key = PrivateKeyDer::from_pem_slice(&fs::read(&identity.key).expect("a file"));
        let chain = vec![cert.expect("a certificate")];
        config
            .with_client_auth_cert(chain, key.expect("a key"))
            .expect("they fit")
    };
    config.alpn_protocols = vec![match oddity {
        Oddity::OtherProtocol => b"h2".to_vec(),
        Oddity::Http | Oddity::HttpWithoutCertificate => b"http/1.1".to_vec(),
        _ => b"lockservice".to_vec(),
    }];
    if oddity == Oddity::Resumes {
        config.resumption = Resumption::in_memory_sessions(8);
    }
    TlsConnector::from(Arc::new(config))
}

/// Connects to the first server, says something odd, and waits for the first byte of the answer.
pub(crate) async fn greet(
    client: &TlsConnector,
    address: &str,
) -> io::Result<TlsStream<TcpStream>> {
    let name = ServerName::try_from(HOSTS[0]).expect("an address");
    let stream = TcpStream::connect(address).await?;
    let mut stream = client.connect(name, stream).await?;
    stream.write_all(b"?").await?;
    stream.read_u8().await?;
    Ok(stream)
}

/// Sends an HTTP request, over TLS if there is an identity. Returns the answer.
pub(crate) async fn get(
    identity: Option<&Identity>,
    address: &str,
    path: &str,
) -> io::Result<Response> {
    get_with(identity.map(|it| client(it, Oddity::Http)), address, path).await
}

/// The same, over TLS if there is a connector.
pub(crate) async fn get_with(
    tls: Option<TlsConnector>,
    address: &str,
    path: &str,
) -> io::Result<Response> {
    let stream = TcpStream::connect(address).await?;
    let name = ServerName::try_from(HOSTS[0]).expect("an address");
    let connection = match tls {
        Some(tls) => Connection::over(tls.connect(name, stream).await?),
        None => Connection::over(stream),
    };
    let line = format!("GET {path}");
    Request::new(&line).host(address).fetch_on(connection).await
}
