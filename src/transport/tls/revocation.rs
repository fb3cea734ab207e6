//! Certificate revocation lists.
//!
//! webpki consults only the first CRL with an issuer's name. Here all of them count, whichever key
//! has signed them: the issuer's name and the serial number identify a certificate (RFC 5280,
//! 4.1.2.2), and a re-keyed CA revokes with its new key. So adding a CRL never admits anybody.

use std::collections::{HashMap, HashSet};

use rustls::crypto::WebPkiSupportedAlgorithms;
use rustls::pki_types::CertificateRevocationListDer;
use webpki::{BorrowedCertRevocationList, CertRevocationList};

use super::x509::Certificate;

/// The revoked serial numbers, by issuer.
#[derive(Debug, Default)]
pub(super) struct Revoked(HashMap<Vec<u8>, HashSet<Box<[u8]>>>);

#[derive(Debug, thiserror::Error)]
pub(super) enum CrlError {
    #[error(
        "has an unsupported CRL ({0}): expected a complete CRL of version 2, which `openssl ca \
         -gencrl` writes with `crl_extensions`"
    )]
    Unsupported(webpki::Error),
    #[error(
        "has a CRL whose signature cannot be verified with the trusted CA of that name: it is \
         damaged, is from a retired key, or uses P-521 or SHA-1; add a current one"
    )]
    Signature,
}

impl Revoked {
    /// CRLs come from the operator and can only deny, so signatures only serve to notice a wrong
    /// file: of the CRLs that name one of `cas`, at least one must be signed by it.
    pub(super) fn parse(
        crls: &[CertificateRevocationListDer<'_>],
        cas: &[Certificate],
        algorithms: WebPkiSupportedAlgorithms,
    ) -> Result<Self, CrlError> {
        let mut revoked = Self::default();
        let mut verified = HashSet::new();
        for der in crls {
            let issuer = revoked.add(der).map_err(CrlError::Unsupported)?;
            let mut named = cas.iter().filter(|ca| ca.subject == issuer);
            if named.any(|ca| ca.has_signed(der, algorithms)) {
                verified.insert(issuer);
            }
        }
        let mut names = cas.iter().map(|ca| &ca.subject);
        if names.any(|name| revoked.0.contains_key(name) && !verified.contains(name)) {
            return Err(CrlError::Signature);
        }
        Ok(revoked)
    }

    /// Adds a CRL, and returns its issuer.
    fn add(&mut self, der: &[u8]) -> Result<Vec<u8>, webpki::Error> {
        let list = BorrowedCertRevocationList::from_der(der)?;
        let serials = list
            .into_iter()
            .map(|entry| entry.map(|it| Box::from(it.serial_number)));
        let serials: Vec<Box<[u8]>> = serials.collect::<Result<_, _>>()?;
        let issuer = CertRevocationList::from(list).issuer().to_vec();
        self.0.entry(issuer.clone()).or_default().extend(serials);
        Ok(issuer)
    }

    pub(super) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    pub(super) fn contains(&self, cert: &Certificate) -> bool {
        let serials = self.0.get(&cert.issuer);
        serials.is_some_and(|serials| serials.contains(&*cert.serial))
    }
}
