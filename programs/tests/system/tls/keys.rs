//! A certificate is public, so it counts only for a side that signs the handshake with its key.

use std::io;
use std::sync::Arc;

use lockservice::transport::SystemNetwork;
use rustls::crypto::{CryptoProvider, ring};
use rustls::pki_types::pem::PemObject as _;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use rustls::sign::{CertifiedKey, SingleCertAndKey};
use rustls::{ClientConfig, ServerConfig};
use tokio::net::TcpListener;
use tokio_rustls::{TlsAcceptor, TlsConnector};

use super::certificates::{Ca, Identity};
use super::pair::{HOSTS, Pair};
use super::raw::{Oddity, client, greet};

#[expect(deprecated, reason = "the library uses the same")]
fn provider() -> Arc<CryptoProvider> {
    Arc::new(ring::default_provider())
}

/// Presents the certificate of `owner`, and signs with the key of `signer`.
fn credentials(owner: &Identity, signer: &Identity) -> Arc<SingleCertAndKey> {
    let cert = CertificateDer::from_pem_file(&owner.cert).expect("a certificate");
    let key = PrivateKeyDer::from_pem_file(&signer.key).expect("a key");
    let key = provider().key_provider.load_private_key(key);
    Arc::new(CertifiedKey::new(vec![cert], key.expect("a supported key")).into())
}

#[tokio::test]
async fn a_client_without_the_key_of_its_certificate_is_refused() {
    let pair = Pair::alone().await;
    let [owner, other] = ["owner", "other"].map(|name| pair.ca.client(name));
    let greet = async |signer| {
        let mut config = ClientConfig::clone(client(&owner, Oddity::NoCertificate).config());
        config.client_auth_cert_resolver = credentials(&owner, signer);
        greet(&TlsConnector::from(Arc::new(config)), &pair.addresses[0]).await
    };
    greet(&owner).await.expect("it has the key");
    let error = greet(&other).await.expect_err("it has another key");
    assert!(error.to_string().contains("DecryptError"), "{error}");
}

/// Connects a client of `ca` to a server with these credentials.
async fn connect(ca: &Ca, credentials: Arc<SingleCertAndKey>) -> io::Result<()> {
    let mut config = ServerConfig::builder_with_provider(provider())
        .with_safe_default_protocol_versions()
        .expect("they are known")
        .with_no_client_auth()
        .with_cert_resolver(credentials);
    config.alpn_protocols = vec![b"lockservice".to_vec()];
    let listener = TcpListener::bind((HOSTS[0], 0)).await.expect("a free port");
    let address = listener.local_addr().expect("it is bound").into();
    let accepting = async {
        let (stream, _) = listener.accept().await?;
        TlsAcceptor::from(Arc::new(config)).accept(stream).await
    };
    let tls = ca.client("app").tls();
    let network = tls.over(Arc::new(SystemNetwork::default()));
    let (connected, _) = tokio::join!(network.connect(&address), accepting);
    connected.map(drop)
}

#[tokio::test]
async fn a_server_without_the_key_of_its_certificate_is_refused() {
    let directory = tempfile::tempdir().expect("a directory");
    let ca = Ca::new(directory.path(), "ca");
    let [owner, other] = HOSTS.map(|host| ca.server(host));
    let connected = connect(&ca, credentials(&owner, &owner)).await;
    connected.expect("it has the key");
    let refused = connect(&ca, credentials(&owner, &other)).await;
    let error = refused.expect_err("it has another key");
    assert!(error.to_string().contains("BadSignature"), "{error}");
}
