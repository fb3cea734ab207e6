//! Certificate revocation lists.
//!
//! webpki consults only the first CRL with an issuer's name, whichever key has signed it. Here,
//! all CRLs of the issuer count, in any order.

use std::collections::HashSet;

use rustls::crypto::WebPkiSupportedAlgorithms;
use rustls::pki_types::SubjectPublicKeyInfoDer;
use webpki::{BorrowedCertRevocationList, CertRevocationList};

use super::x509::Certificate;

#[derive(Debug)]
pub(super) struct Crl {
    issuer: Vec<u8>,
    /// None if the issuer is not in a CA file, like most intermediates. Such a CRL counts without
    /// a check of its signature: it comes from the operator, and can only deny access.
    signer: Option<SubjectPublicKeyInfoDer<'static>>,
    serials: HashSet<Box<[u8]>>,
}

#[derive(Debug, thiserror::Error)]
pub(super) enum CrlError {
    #[error(
        "has an unsupported CRL ({0}): expected a complete CRL of version 2, which `openssl ca \
         -gencrl` writes with `crl_extensions`"
    )]
    Unsupported(webpki::Error),
    #[error(
        "has a CRL whose signature cannot be verified with the trusted CA of that name: it is \
         damaged, is from a retired key, or uses P-521 or SHA-1; replace or remove it"
    )]
    Signature,
}

impl Crl {
    pub(super) fn parse(
        der: &[u8],
        cas: &[Certificate],
        algorithms: WebPkiSupportedAlgorithms,
    ) -> Result<Self, CrlError> {
        let list = BorrowedCertRevocationList::from_der(der).map_err(CrlError::Unsupported)?;
        let serials = list.into_iter().map(|it| Ok(it?.serial_number.into()));
        let serials = serials
            .collect::<Result<_, _>>()
            .map_err(CrlError::Unsupported)?;
        let issuer = CertRevocationList::from(list).issuer().to_vec();
        let namesakes = || cas.iter().filter(|ca| ca.subject == issuer);
        let signer = namesakes().find(|ca| ca.has_signed(der, algorithms));
        if signer.is_none() && namesakes().next().is_some() {
            return Err(CrlError::Signature);
        }
        Ok(Self {
            signer: signer.map(|ca| ca.key.clone()),
            issuer,
            serials,
        })
    }
}

/// Whether `cert` is revoked. `issuer`: the certificate that has signed it, if that is known.
///
/// A re-keyed CA either publishes one CRL for all its keys, or one for each. Only in the second
/// case can it reuse serial numbers, and then the CRLs of its other keys do not apply.
pub(super) fn is_revoked(crls: &[Crl], cert: &Certificate, issuer: Option<&Certificate>) -> bool {
    let named = || crls.iter().filter(|crl| crl.issuer == cert.issuer);
    let is_own = |crl: &Crl| crl.signer.as_ref() == issuer.map(|issuer| &issuer.key);
    let has_own = named().any(is_own);
    named().any(|crl| (is_own(crl) || !has_own) && crl.serials.contains(&*cert.serial))
}
