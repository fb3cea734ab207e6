//! Validates the local certificate before it is used, and explains why peers would reject it.

use std::sync::Arc;
use std::time::{Duration, SystemTime};

use humantime::format_rfc3339_seconds;
use rustls::SignatureScheme;
use rustls::crypto::CryptoProvider;
use rustls::pki_types::{CertificateDer, PrivateKeyDer, UnixTime};
use rustls::sign::{CertifiedKey, SingleCertAndKey};
use webpki::{EndEntityCert, Error, KeyUsage};

use super::failure::{ALGORITHMS, defect};
use super::files::{NOT_VALID_YET, TlsError, TlsFiles, invalid};
use super::name_of;
use super::verifier::Authorities;
use super::x509::Certificate;

/// A signature scheme for each kind of key in [`ALGORITHMS`]. aws-lc-rs loads other keys too, but a
/// peer with ring cannot verify those, and the handshake would fail without saying why.
const SCHEMES: [SignatureScheme; 4] = [
    SignatureScheme::ECDSA_NISTP256_SHA256,
    SignatureScheme::ECDSA_NISTP384_SHA384,
    SignatureScheme::ED25519,
    SignatureScheme::RSA_PSS_SHA256,
];

/// Combines a chain, which is not empty, with its key. Checks what does not depend on the CA: a
/// client need not trust its own.
pub(super) fn certified_key(
    files: &TlsFiles,
    chain: &[CertificateDer<'static>],
    key: PrivateKeyDer<'static>,
    provider: &CryptoProvider,
) -> Result<Arc<SingleCertAndKey>, TlsError> {
    let refuse = |problem: String| invalid(&files.cert, &problem);
    let leaf = EndEntityCert::try_from(&chain[0]).map_err(|error| refuse(defect(&error)))?;
    let now = UnixTime::now();
    let usage = KeyUsage::client_auth();
    // No CA is needed to find defects of the leaf certificate: webpki checks the leaf before it
    // looks for an issuer.
    let verified = leaf.verify_for_usage(&[], &[], &[], now, usage, None, None);
    if let Err(error @ Error::CaUsedAsEndEntity) = verified {
        return Err(refuse(defect(&error)));
    }
    let address = files.address.as_ref().filter(|it| !it.is_any_host());
    if let Some(name) = address.and_then(name_of)
        && leaf.verify_is_valid_for_subject_name(&name).is_err()
    {
        return Err(refuse(format!(
            "is not for {}: the host of this server must be a subject alternative name",
            name.to_str()
        )));
    }
    let key = provider.key_provider.load_private_key(key).ok();
    let key = key.filter(|it| it.choose_scheme(&SCHEMES).is_some());
    let key = key.ok_or_else(|| {
        let problem = format!(
            "is not a supported private key: {ALGORITHMS}; reissue the certificate for a key from \
             `openssl genpkey -algorithm EC -pkeyopt ec_paramgen_curve:P-256`"
        );
        invalid(&files.key, &problem)
    })?;
    let certified = CertifiedKey::new(chain.to_vec(), key);
    certified.keys_match().map_err(|_| {
        refuse(format!(
            "does not match the private key {}",
            files.key.display()
        ))
    })?;
    Ok(Arc::new(certified.into()))
}

/// Verifies a server's chain as its peers will, both when they dial it and when it dials them.
/// Returns when the chain stops being valid, if that is known.
///
/// `in_use`: the chain that the server presents now, if this is a reload.
pub(super) fn verify(
    files: &TlsFiles,
    chain: &[CertificateDer<'_>],
    peers: &Authorities,
    clients: &Authorities,
    in_use: Option<&[CertificateDer<'_>]>,
) -> Result<Option<SystemTime>, TlsError> {
    let now = UnixTime::now();
    if files.address.is_none() {
        let verified = clients
            .verify(&chain[0], &chain[1..], KeyUsage::client_auth(), now)
            .ok();
        let ends = chain
            .iter()
            .filter_map(|it| Some(Certificate::parse(it)?.not_after));
        return Ok(verified.map(|it| it.whole).or_else(|| ends.min()));
    }
    let verify = |cas: &Authorities, chain: &[CertificateDer<'_>]| {
        cas.verify(&chain[0], &chain[1..], KeyUsage::server_auth(), now)?;
        cas.verify(&chain[0], &chain[1..], KeyUsage::client_auth(), now)
    };
    let mut verified = verify(peers, chain);
    // The clients' CAs are tried next, because each server may have a CA of its own, and list only
    // the CAs of the other servers as peer CAs. But a reload must not replace a certificate from a
    // peer CA by a certificate from a client CA.
    if verified.is_err() && in_use.is_none_or(|in_use| verify(peers, in_use).is_err()) {
        verified = verify(clients, chain);
        if verified.is_ok() && in_use.is_none() {
            let cert = files.cert.display();
            tracing::warn!("{cert} is not from a peer CA: the other servers must trust its CA");
        }
    }
    match verified {
        Ok(expiry) => Ok(Some(expiry.whole)),
        // The chain in use has expired or was revoked. Refusing the reload would not make the chain
        // valid, and would keep new CRLs from taking effect.
        Err(Error::CertExpired { .. } | Error::CertRevoked) if in_use == Some(chain) => {
            Ok(Some(SystemTime::UNIX_EPOCH))
        }
        Err(error) => Err(invalid(&files.cert, &explain(files, &chain[0], &error))),
    }
}

fn explain(files: &TlsFiles, leaf: &CertificateDer<'_>, error: &Error) -> String {
    let time = |at: &UnixTime| SystemTime::UNIX_EPOCH + Duration::from_secs(at.as_secs());
    match error {
        Error::UnknownIssuer | Error::InvalidSignatureForPublicKey => format!(
            "does not chain to a CA in {}, so other servers would refuse it: append any missing \
             intermediate certificates to it, or add its CA to that file",
            files.peer_ca.as_ref().unwrap_or(&files.ca).display()
        ),
        Error::CertExpired { not_after, .. } => {
            let is_leaf =
                Certificate::parse(leaf).is_some_and(|it| it.not_after == time(not_after));
            let which = if is_leaf {
                ""
            } else {
                "has an intermediate certificate that "
            };
            let end = format_rfc3339_seconds(time(not_after));
            format!("{which}has expired ({end}): renew it")
        }
        Error::CertNotValidYet { not_before, .. } => format!(
            "{NOT_VALID_YET} {}: check this machine's clock",
            format_rfc3339_seconds(time(not_before))
        ),
        Error::RequiredEkuNotFoundContext(_) => {
            "must allow the extended key usages serverAuth and clientAuth, and so must its \
             intermediates: servers connect to each other"
                .into()
        }
        error => defect(error),
    }
}
