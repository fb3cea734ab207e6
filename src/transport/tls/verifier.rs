//! Verifies certificate chains: as rustls does, and then for revocation and expiry up to the root.

use std::iter::{once, successors};
use std::sync::Arc;
use std::time::SystemTime;

use rustls::client::WebPkiServerVerifier;
use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::crypto::{CryptoProvider, WebPkiSupportedAlgorithms};
use rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use rustls::server::WebPkiClientVerifier;
use rustls::server::danger::{ClientCertVerified, ClientCertVerifier};
use rustls::{
    CertificateError, DigitallySignedStruct, DistinguishedName, Error, RootCertStore,
    SignatureScheme,
};
use webpki::{EndEntityCert, KeyUsage, VerifiedPath, spki_for_anchor};

use super::revocation::Revoked;
use super::x509::Certificate;

/// The maximum depth of a chain of CA certificates. Cross-signed certificates form cycles.
const MAX_DEPTH: usize = 8;

/// The CAs that are trusted for one purpose, and what they have revoked.
#[derive(Debug, Clone)]
pub(super) struct Authorities {
    /// Never empty.
    pub(super) roots: Arc<RootCertStore>,
    /// The certificates of all CA files, which include `roots`.
    pub(super) cas: Arc<[Certificate]>,
    pub(super) revoked: Arc<Revoked>,
    pub(super) provider: Arc<CryptoProvider>,
}

/// When the first certificate of a chain expires.
#[derive(Debug, Clone, Copy)]
pub(super) struct Expiry {
    /// The earliest expiry without the certificates of the CA file, whose dates webpki ignores.
    pub(super) presented: SystemTime,
    /// The earliest expiry including the certificates of the CA file. Other clients, such as curl,
    /// check their dates too.
    pub(super) whole: SystemTime,
}

impl Authorities {
    /// Finds a valid path from `cert` to a CA, on which nothing is revoked.
    pub(super) fn verify(
        &self,
        cert: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        usage: KeyUsage,
        now: UnixTime,
    ) -> Result<Expiry, webpki::Error> {
        let cert = EndEntityCert::try_from(cert)?;
        let check = |path: &VerifiedPath<'_>| self.check(path).map(drop);
        let algorithms = self.algorithms().all;
        let roots = &self.roots.roots;
        let path = cert.verify_for_usage(
            algorithms,
            roots,
            intermediates,
            now,
            usage,
            None,
            Some(&check),
        )?;
        self.check(&path)
    }

    /// Whether `chain`, which was valid `at` that time, has lost all its paths to a revocation. It
    /// verifies no signature unless a CRL lists a certificate, as a whole fleet may ask at once.
    pub(super) fn has_revoked(&self, chain: &[CertificateDer<'_>], at: UnixTime) -> bool {
        let Some((cert, others)) = chain.split_first() else {
            return false;
        };
        let presented: Vec<_> = chain
            .iter()
            .filter_map(|it| Certificate::parse(it))
            .collect();
        let mut all = presented.iter().chain(&*self.cas);
        let has_no_path = |usage| self.verify(cert, others, usage, at).is_err();
        all.any(|cert| self.revoked.contains(cert))
            && has_no_path(KeyUsage::client_auth())
            && has_no_path(KeyUsage::server_auth())
    }

    fn check(&self, path: &VerifiedPath<'_>) -> Result<Expiry, webpki::Error> {
        let presented = once(&**path.end_entity()).chain(path.intermediate_certificates());
        let presented = presented.map(|cert| Certificate::parse(&cert.der()));
        let presented = presented
            .collect::<Option<Vec<_>>>()
            .ok_or(webpki::Error::BadDer)?;

        // webpki ends the path at the first certificate that is in the CA file. That certificate
        // may be an intermediate, so the path is continued up to the root here.
        let key = spki_for_anchor(path.anchor());
        let anchor = self.newest(|ca| ca.subject == *path.anchor().subject && ca.key == key);
        let trusted = successors(anchor, |ca| self.issuer_of(ca)).take(MAX_DEPTH);
        let whole: Vec<_> = presented.iter().chain(trusted).collect();

        // The root is not checked against the CRLs, because a leaf may have the same serial number.
        // An operator withdraws a root by removing it from the CA file.
        let below_root = match &whole[..] {
            [below @ .., root] if root.issuer == root.subject => below,
            all => all,
        };
        if below_root.iter().any(|cert| self.revoked.contains(cert)) {
            return Err(webpki::Error::CertRevoked);
        }
        let earliest = |chain: &[&Certificate]| {
            let ends = chain.iter().map(|cert| cert.not_after);
            ends.min().expect("a path has a leaf")
        };
        Ok(Expiry {
            presented: earliest(&whole[..presented.len()]),
            whole: earliest(&whole),
        })
    }

    fn issuer_of(&self, cert: &Certificate) -> Option<&Certificate> {
        self.newest(|ca| {
            ca.subject == cert.issuer
                && ca.key != cert.key
                && ca.has_signed(&cert.der, self.algorithms())
        })
    }

    /// Returns the matching CA that expires last. A CA that was renewed with the same key may be in
    /// the file twice.
    fn newest(&self, fits: impl Fn(&&Certificate) -> bool) -> Option<&Certificate> {
        self.cas.iter().filter(fits).max_by_key(|ca| ca.not_after)
    }

    fn algorithms(&self) -> WebPkiSupportedAlgorithms {
        self.provider.signature_verification_algorithms
    }

    /// `is_optional`: whether a client may present no certificate.
    pub(super) fn client_verifier(&self, is_optional: bool) -> Arc<dyn ClientCertVerifier> {
        let roots = self.roots.clone();
        let provider = self.provider.clone();
        let mut standard = WebPkiClientVerifier::builder_with_provider(roots, provider);
        if is_optional {
            standard = standard.allow_unauthenticated();
        }
        Arc::new(Verifier {
            standard: standard.build().expect("there is a CA"),
            authorities: self.clone(),
        })
    }

    pub(super) fn server_verifier(&self) -> Arc<dyn ServerCertVerifier> {
        let roots = self.roots.clone();
        let provider = self.provider.clone();
        let standard = WebPkiServerVerifier::builder_with_provider(roots, provider);
        Arc::new(Verifier {
            standard: standard.build().expect("there is a CA"),
            authorities: self.clone(),
        })
    }
}

/// Adds revocation to a verifier of rustls. It accepts nothing that the latter refuses.
#[derive(Debug)]
struct Verifier<V: ?Sized> {
    standard: Arc<V>,
    authorities: Authorities,
}

impl<V: ?Sized> Verifier<V> {
    /// The chain is otherwise valid, so any failure means that all its paths are revoked.
    fn check_revocation(
        &self,
        cert: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        usage: KeyUsage,
        now: UnixTime,
    ) -> Result<(), CertificateError> {
        if self.authorities.revoked.is_empty() {
            return Ok(());
        }
        let verified = self.authorities.verify(cert, intermediates, usage, now);
        verified.map(drop).map_err(|_| CertificateError::Revoked)
    }
}

/// The methods that both traits have.
macro_rules! delegate_signatures {
    () => {
        fn verify_tls12_signature(
            &self,
            message: &[u8],
            cert: &CertificateDer<'_>,
            signed: &DigitallySignedStruct,
        ) -> Result<HandshakeSignatureValid, Error> {
            self.standard.verify_tls12_signature(message, cert, signed)
        }

        fn verify_tls13_signature(
            &self,
            message: &[u8],
            cert: &CertificateDer<'_>,
            signed: &DigitallySignedStruct,
        ) -> Result<HandshakeSignatureValid, Error> {
            self.standard.verify_tls13_signature(message, cert, signed)
        }

        fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
            self.standard.supported_verify_schemes()
        }
    };
}

impl ClientCertVerifier for Verifier<dyn ClientCertVerifier> {
    fn verify_client_cert(
        &self,
        cert: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        now: UnixTime,
    ) -> Result<ClientCertVerified, Error> {
        let verified = self.standard.verify_client_cert(cert, intermediates, now)?;
        self.check_revocation(cert, intermediates, KeyUsage::client_auth(), now)?;
        Ok(verified)
    }

    fn client_auth_mandatory(&self) -> bool {
        self.standard.client_auth_mandatory()
    }

    fn root_hint_subjects(&self) -> &[DistinguishedName] {
        self.standard.root_hint_subjects()
    }

    delegate_signatures!();
}

impl ServerCertVerifier for Verifier<WebPkiServerVerifier> {
    fn verify_server_cert(
        &self,
        cert: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        name: &ServerName<'_>,
        ocsp: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        let standard = &self.standard;
        let verified = standard.verify_server_cert(cert, intermediates, name, ocsp, now)?;
        self.check_revocation(cert, intermediates, KeyUsage::server_auth(), now)?;
        Ok(verified)
    }

    delegate_signatures!();
}
