//! Finds certificates, keys and CRLs in PEM or DER files.
//!
//! rustls skips whatever it does not recognize, such as an indented section, or two files that were
//! joined without a newline. A skipped CRL would admit revoked clients. So here, every section is
//! either decoded or reported.

use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, CertificateRevocationListDer, PrivateKeyDer};

use super::x509::{SEQUENCE, elements};
use crate::user_file::decode;

const BEGIN: &str = "-----BEGIN ";
const END: &str = "-----END ";
const DASHES: &str = "-----";

/// What is wrong with a file. No message quotes it, as any file may hold a key.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub(super) enum FormatError {
    #[error("contains no {0}: expected PEM or DER")]
    Missing(&'static str),
    #[error("is malformed in PEM section {0}: expected a BEGIN line, base64 and an END line")]
    Malformed(usize),
    #[error("mixes PEM with UTF-16 or binary data: join its parts as PEM, in UTF-8")]
    Mixed,
    #[error("is encrypted: decrypt it with `openssl pkey -in FILE -out NEW`")]
    Encrypted,
    #[error("is PKCS #12: convert it with `openssl pkcs12 -nodes -in FILE -out NEW`")]
    Pkcs12,
    #[error("is PKCS #7: convert it with `openssl pkcs7 -print_certs -inform {0} -in FILE`")]
    Pkcs7(&'static str),
    #[error("has a certificate in OpenSSL's own format: convert it with `openssl x509 -in FILE`")]
    OpenSsl,
}

/// Something that a file can hold.
pub(super) trait Item: PemObject + TryFrom<Vec<u8>> {
    const NAME: &str;

    /// Recognizes a section that holds such an item in an unsupported form.
    fn unsupported(label: &str, body: &str) -> Option<FormatError>;
}

impl Item for CertificateDer<'static> {
    const NAME: &str = "certificate";

    fn unsupported(label: &str, _: &str) -> Option<FormatError> {
        match label {
            "PKCS7" => Some(FormatError::Pkcs7("PEM")),
            "TRUSTED CERTIFICATE" | "X509 CERTIFICATE" => Some(FormatError::OpenSsl),
            _ => None,
        }
    }
}

impl Item for PrivateKeyDer<'static> {
    const NAME: &str = "private key";

    fn unsupported(label: &str, body: &str) -> Option<FormatError> {
        let is_encrypted = label == "ENCRYPTED PRIVATE KEY" || body.contains("Proc-Type:");
        is_encrypted.then_some(FormatError::Encrypted)
    }
}

impl Item for CertificateRevocationListDer<'static> {
    const NAME: &str = "CRL";

    fn unsupported(label: &str, _: &str) -> Option<FormatError> {
        (label == "PKCS7").then_some(FormatError::Pkcs7("PEM"))
    }
}

/// Returns the items of one type, at least one.
pub(super) fn items<T: Item>(bytes: &[u8]) -> Result<Vec<T>, FormatError> {
    // The conversion is lossy, because comments between PEM sections may have any 8-bit encoding.
    let text = String::from_utf8_lossy(bytes);
    let items = if text.contains(BEGIN) {
        from_pem(text.trim_end_matches('\0'))?
    } else if let Ok(utf16) = decode(bytes) {
        from_pem(&utf16)?
    } else {
        from_der(bytes)?
    };
    if items.is_empty() {
        return Err(FormatError::Missing(T::NAME));
    }
    Ok(items)
}

fn from_der<T: Item>(bytes: &[u8]) -> Result<Vec<T>, FormatError> {
    let sequences = || elements(bytes).take_while(|it| it.tag == SEQUENCE);
    if sequences().map(|it| it.encoded.len()).sum::<usize>() != bytes.len() {
        return Err(FormatError::Missing(T::NAME));
    }
    let items = sequences().map(|sequence| match sequence.contents {
        // A PKCS#12 file begins with the integer 3, and a PKCS#7 file with an object identifier.
        [2, 1, 3, ..] => Err(FormatError::Pkcs12),
        [6, ..] => Err(FormatError::Pkcs7("DER")),
        _ => T::try_from(sequence.encoded.to_vec()).map_err(|_| FormatError::Missing(T::NAME)),
    });
    items.collect()
}

fn from_pem<T: Item>(text: &str) -> Result<Vec<T>, FormatError> {
    if text.contains('\0') {
        return Err(FormatError::Mixed);
    }
    // Comment lines are removed first, so that a section that is commented out is not decoded.
    let is_blank = |it: char| it.is_whitespace() || it == '\u{feff}';
    let is_comment = |line: &&str| line.trim_start_matches(is_blank).starts_with('#');
    let lines = text.split_inclusive(['\n', '\r']);
    let text: String = lines.filter(|line| !is_comment(line)).collect();

    let mut sections = text.split(BEGIN);
    if sections.next().is_some_and(|before| before.contains(END)) {
        return Err(FormatError::Malformed(1));
    }
    let mut items = Vec::new();
    for (section, number) in sections.zip(1..) {
        let malformed = || FormatError::Malformed(number);
        let (label, rest) = section.split_once(DASHES).ok_or_else(malformed)?;
        let end = format!("{END}{label}{DASHES}");
        let (body, after) = rest.split_once(&end).ok_or_else(malformed)?;
        if after.contains(END) {
            return Err(FormatError::Malformed(number + 1));
        }
        if let Some(error) = T::unsupported(label, body) {
            return Err(error);
        }
        let base64: String = body.split_whitespace().collect();
        let canonical = format!("{BEGIN}{label}{DASHES}\n{base64}\n{end}\n");
        let item = T::pem_slice_iter(canonical.as_bytes()).next().transpose();
        items.extend(item.map_err(|_| malformed())?);
    }
    Ok(items)
}

#[cfg(test)]
mod tests {
    use super::*;

    const ONE: &str = "-----BEGIN CERTIFICATE-----\nAQID\nBA==\n-----END CERTIFICATE-----\n";

    fn count(bytes: impl AsRef<[u8]>) -> Result<usize, FormatError> {
        let found: Vec<CertificateDer<'_>> = items(bytes.as_ref())?;
        assert!(found.iter().all(|it| **it == [1, 2, 3, 4]));
        Ok(found.len())
    }

    #[test]
    fn no_section_of_a_bundle_is_skipped() {
        for odd in [
            format!("\u{feff}{ONE}"),
            format!("subject=CN = a\n----------\n{ONE}"),
            format!("  {}", ONE.replace('\n', "\t\r\n  ")),
            ONE.replace('\n', " "),
            ONE.replace('\n', "\r"),
            ONE.trim_end().to_owned(),
        ] {
            assert_eq!(count(format!("{odd}{ONE}{odd}")), Ok(3), "{odd:?}");
        }
        assert_eq!(
            count([b"entr\xe9\n", ONE.as_bytes(), b"\0"].concat()),
            Ok(1)
        );
    }

    #[test]
    fn comments_and_other_types_are_ignored() {
        assert_eq!(
            count(format!("{ONE}# {}", ONE.replace('\n', "\n# "))),
            Ok(1)
        );
        assert_eq!(
            count(ONE.replace("CERTIFICATE", "PRIVATE KEY") + ONE),
            Ok(1)
        );
    }

    #[test]
    fn a_damaged_section_is_reported() {
        for damaged in [&ONE[1..], &ONE[..35], &ONE.replace('Q', "?")] {
            assert_eq!(
                count(format!("{damaged}{ONE}")),
                Err(FormatError::Malformed(1))
            );
            assert_eq!(
                count(format!("{ONE}{damaged}")),
                Err(FormatError::Malformed(2))
            );
        }
        let utf16: Vec<_> = ONE.encode_utf16().flat_map(u16::to_le_bytes).collect();
        assert_eq!(count(&utf16), Ok(1));
        assert_eq!(
            count([ONE.as_bytes(), &utf16].concat()),
            Err(FormatError::Mixed)
        );
        assert_eq!(
            count([&utf16, ONE.as_bytes()].concat()),
            Err(FormatError::Mixed)
        );
    }
}
