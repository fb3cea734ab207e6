//! Explains why TLS failed.

use std::io;
use std::path::Path;

use rustls::{AlertDescription, CertificateError, Error};

/// What every provider can verify and sign.
pub(super) const ALGORITHMS: &str = "expected ECDSA P-256 or P-384, Ed25519, or RSA of 2048 to \
                                     4096 bits (P-521, Ed448 and SHA-1 are not supported)";

/// Says what is wrong with a certificate, as the rest of a sentence that begins with its name.
pub(super) fn defect(error: &webpki::Error) -> String {
    use webpki::Error;
    match error {
        Error::UnsupportedCertVersion => {
            "uses X.509 version 1, expected version 3: reissue it with a subjectAltName, as by \
             `openssl x509 -req -extfile FILE`"
                .into()
        }
        Error::CaUsedAsEndEntity => {
            "begins with a CA certificate, expected a leaf: put the leaf first, or reissue it with \
             `openssl req -addext basicConstraints=CA:FALSE`"
                .into()
        }
        Error::EndEntityUsedAsCa => "has an issuer that is not a CA (CA:TRUE is missing)".into(),
        Error::CertRevoked => "was revoked, or one of its intermediates was: replace it".into(),
        Error::UnsupportedSignatureAlgorithmContext(_)
        | Error::UnsupportedSignatureAlgorithmForPublicKeyContext(_) => unsupported_signature(),
        error => format!("is not a valid certificate ({error}): see `openssl x509 -text -in FILE`"),
    }
}

fn unsupported_signature() -> String {
    format!("is signed with an unsupported algorithm: {ALGORITHMS}")
}

/// Why this side refuses the peer's certificate. The log is throttled by this text, so it must not
/// contain the times that rustls puts into its own.
fn rejection(error: &CertificateError) -> String {
    if let CertificateError::Other(other) = error
        && let Some(error) = other.0.downcast_ref()
    {
        return defect(error);
    }
    match error {
        CertificateError::UnknownIssuer => {
            "is from a CA that this side does not trust, or lacks an intermediate".into()
        }
        CertificateError::ExpiredContext { .. } => {
            "has expired, or one of its intermediates has: renew it, or check this machine's clock"
                .into()
        }
        CertificateError::NotValidYetContext { .. } => {
            "is not valid yet: check the clocks of both machines".into()
        }
        CertificateError::ExpiredRevocationListContext { .. } => {
            "is refused, because a revocation list has expired".into()
        }
        CertificateError::Revoked => defect(&webpki::Error::CertRevoked),
        CertificateError::UnsupportedSignatureAlgorithmContext { .. }
        | CertificateError::UnsupportedSignatureAlgorithmForPublicKeyContext { .. } => {
            unsupported_signature()
        }
        error => format!("is refused: {error}"),
    }
}

/// Adds what an error of TLS means, and the certificate that it is about. `cert`: the file of this
/// side's certificate.
///
/// The kind is `InvalidData`: the other side runs, and nothing is known about its state.
pub(super) fn explained(error: io::Error, cert: &Path) -> io::Error {
    let Some(failure) = error.get_ref().and_then(|inner| inner.downcast_ref()) else {
        return error;
    };
    let meaning = match failure {
        Error::InvalidCertificate(why) => format!("the peer's certificate {}", rejection(why)),
        Error::InvalidMessage(_) => "the peer does not use TLS".into(),
        Error::NoCertificatesPresented => "the peer presented no certificate".into(),
        Error::NoApplicationProtocol => "the peer requested another protocol (ALPN)".into(),
        Error::PeerIncompatible(_) => "the peer does not support TLS 1.3".into(),
        Error::AlertReceived(AlertDescription::CertificateRequired) => {
            "the peer requires a client certificate".into()
        }
        Error::AlertReceived(alert) => match refused(*alert) {
            Some(why) => format!("the peer refuses {}: {why}", cert.display()),
            None => format!("the peer sent a TLS alert: {alert:?}"),
        },
        failure => failure.to_string(),
    };
    io::Error::new(io::ErrorKind::InvalidData, meaning)
}

/// Why the other side refuses this side's certificate, if that is what its alert means.
const fn refused(alert: AlertDescription) -> Option<&'static str> {
    use AlertDescription::{
        AccessDenied, BadCertificate, CertificateExpired, CertificateRevoked, CertificateUnknown,
        DecryptError, UnknownCA, UnsupportedCertificate,
    };
    Some(match alert {
        UnknownCA => "it does not trust the CA",
        CertificateExpired => "it has expired, or is not valid yet",
        CertificateRevoked => "it was revoked",
        AccessDenied
        | BadCertificate
        | CertificateUnknown
        | DecryptError
        | UnsupportedCertificate => "see the peer's log for the reason",
        _ => return None,
    })
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use rustls::pki_types::UnixTime;

    use super::*;

    #[test]
    fn the_reason_for_a_refused_certificate_has_no_time() {
        let [time, limit] = [7, 9].map(|it| UnixTime::since_unix_epoch(Duration::from_secs(it)));
        let expired = CertificateError::ExpiredContext {
            time,
            not_after: limit,
        };
        let early = CertificateError::NotValidYetContext {
            time,
            not_before: limit,
        };
        let outdated = CertificateError::ExpiredRevocationListContext {
            time,
            next_update: limit,
        };
        for (error, expected) in [
            (expired, "has expired"),
            (early, "is not valid yet"),
            (outdated, "revocation list"),
        ] {
            let reason = rejection(&error);
            assert!(reason.contains(expected), "{reason}");
            assert!(!reason.contains(char::is_numeric), "{reason}");
        }
    }
}
