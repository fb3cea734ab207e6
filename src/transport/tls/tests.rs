//! For how long a server relies on the verdict of a handshake. The tests present a certificate that
//! any verification refuses, so a client that stays has not been verified again.

use std::fs::{self, Permissions};
use std::os::unix::fs::PermissionsExt as _;
use std::path::Path;
use std::pin::pin;
use std::sync::{Arc, OnceLock};
use std::time::{Duration, SystemTime};

use futures::FutureExt as _;
use futures::future::BoxFuture;
use rcgen::{CertificateParams, KeyPair};
use tokio::runtime::Handle;
use tokio::time::timeout;

use super::{ClientCertificate, Tls, TlsFiles};
use crate::transport::Stream;
use crate::transport::stream::Security;

const HOUR: Duration = Duration::from_hours(1);

/// Returns a self-signed certificate that expires at `end`, and its key.
fn self_signed(end: SystemTime) -> (rcgen::Certificate, KeyPair) {
    let key = KeyPair::generate().unwrap();
    let mut params = CertificateParams::new(["localhost".to_owned()]).unwrap();
    params.not_after = end.into();
    (params.self_signed(&key).unwrap(), key)
}

/// Writes new files for a server that is its own CA.
fn write_files(directory: &Path) -> TlsFiles {
    let (cert, key) = self_signed(SystemTime::now() + 24 * HOUR);
    let files = TlsFiles::new(
        directory.join("cert"),
        directory.join("key"),
        directory.join("cert"),
    );
    fs::write(&files.cert, cert.pem()).unwrap();
    fs::write(&files.key, key.serialize_pem()).unwrap();
    fs::set_permissions(&files.key, Permissions::from_mode(0o600)).unwrap();
    files
}

/// Returns the waits for the end of a client's connection and of an HTTP connection, whose
/// handshakes have just accepted a certificate that expires at `end`.
fn accept(tls: &Tls, end: SystemTime) -> [BoxFuture<'static, ()>; 2] {
    let chain: Arc<[_]> = Arc::from([self_signed(end).0.der().clone()]);
    let verified_by = tls.loaded().digest;
    let security = Security::Tls {
        chain: chain.clone(),
        helper: Handle::current(),
        tls: tls.clone(),
        verified_by,
    };
    let stream = Stream::secured(tokio::io::empty(), Arc::new(OnceLock::from(security)));
    let certificate = ClientCertificate::of(&stream);
    let tls = tls.clone();
    [
        async move { tls.distrusts(chain, verified_by, Handle::current()).await }.boxed(),
        async move { certificate.invalidated().await }.boxed(),
    ]
}

#[tokio::test(start_paused = true)]
async fn a_certificate_is_verified_again_only_when_the_files_change() {
    let directory = tempfile::tempdir().unwrap();
    let tls = Tls::new(write_files(directory.path())).unwrap();
    for protocol in 0..2 {
        let mut all = accept(&tls, SystemTime::now() + 10 * HOUR);
        let mut ended = pin!(&mut all[protocol]);
        assert_eq!(tls.reload().ok(), Some(false));
        assert!(timeout(HOUR, &mut ended).await.is_err(), "{protocol}");
        write_files(directory.path());
        assert_eq!(tls.reload().ok(), Some(true));
        assert!(
            timeout(Duration::from_millis(1), ended).await.is_ok(),
            "{protocol}"
        );
    }
}

#[tokio::test(start_paused = true)]
async fn a_verdict_does_not_hold_if_the_files_have_changed_or_the_certificate_has_expired() {
    let directory = tempfile::tempdir().unwrap();
    let tls = Tls::new(write_files(directory.path())).unwrap();
    let outdated = accept(&tls, SystemTime::now() + HOUR);
    write_files(directory.path());
    assert_eq!(tls.reload().ok(), Some(true));
    let expired = accept(&tls, SystemTime::now() - Duration::from_secs(1));
    for ended in outdated.into_iter().chain(expired) {
        assert!(timeout(Duration::from_millis(1), ended).await.is_ok());
    }
}
