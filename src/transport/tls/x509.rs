//! The fields of certificates and CRLs (RFC 5280) that webpki parses and does not expose.
//!
//! This reads the operator's files, and the chains of clients that webpki has accepted. Such a
//! chain may include certificates that webpki has not used.

use std::iter::from_fn;
use std::time::SystemTime;

use rustls::crypto::WebPkiSupportedAlgorithms;
use rustls::pki_types::SubjectPublicKeyInfoDer;
use webpki::RawPublicKeyEntity;

pub(super) const SEQUENCE: u8 = 0x30;
const UTC_TIME: u8 = 0x17;
/// The first field of a certificate, which version 1 lacks.
const VERSION: u8 = 0xa0;

/// A DER element.
#[derive(Clone, Copy)]
pub(super) struct Element<'a> {
    pub(super) tag: u8,
    pub(super) contents: &'a [u8],
    /// With the tag and the length.
    pub(super) encoded: &'a [u8],
}

/// Splits DER into consecutive elements, up to the first malformed one.
pub(super) fn elements(mut der: &[u8]) -> impl Iterator<Item = Element<'_>> {
    from_fn(move || {
        let (&[tag, length], rest) = der.split_first_chunk()?;
        let (length, rest) = match usize::from(length) {
            short @ 0..=0x7f => (short, rest),
            long @ 0x81..=0x84 => {
                let (digits, rest) = rest.split_at_checked(long - 0x80)?;
                let append = |length, digit: &u8| length << 8 | usize::from(*digit);
                (digits.iter().fold(0, append), rest)
            }
            _ => return None,
        };
        let (contents, rest) = rest.split_at_checked(length)?;
        let encoded = der.split_off(..der.len() - rest.len())?;
        Some(Element {
            tag,
            contents,
            encoded,
        })
    })
}

/// A certificate of any version. Names and the serial number are DER contents, as in webpki.
#[derive(Debug, Clone)]
pub(super) struct Certificate {
    pub(super) der: Vec<u8>,
    pub(super) serial: Vec<u8>,
    pub(super) issuer: Vec<u8>,
    pub(super) not_after: SystemTime,
    pub(super) subject: Vec<u8>,
    pub(super) key: SubjectPublicKeyInfoDer<'static>,
}

impl Certificate {
    pub(super) fn parse(der: &[u8]) -> Option<Self> {
        let [body, ..] = signed_parts(der)?;
        let fields = elements(body.contents).skip_while(|field| field.tag == VERSION);
        let fields: Vec<_> = fields.take(6).collect();
        let [serial, _algorithm, issuer, validity, subject, key] = *fields.first_chunk()?;
        Some(Self {
            der: der.to_vec(),
            serial: serial.contents.to_vec(),
            issuer: issuer.contents.to_vec(),
            not_after: time(elements(validity.contents).nth(1)?)?,
            subject: subject.contents.to_vec(),
            key: key.encoded.to_vec().into(),
        })
    }

    /// Whether its key has signed a certificate or a CRL.
    pub(super) fn has_signed(&self, der: &[u8], supported: WebPkiSupportedAlgorithms) -> bool {
        let key = RawPublicKeyEntity::try_from(&self.key);
        let (Some([body, algorithm, signature]), Ok(key)) = (signed_parts(der), key) else {
            return false;
        };
        // A DER bit string begins with the number of its unused bits, which is 0 for a signature.
        let [0, signature @ ..] = signature.contents else {
            return false;
        };
        let candidates = supported.all.iter();
        candidates
            .filter(|it| it.signature_alg_id().as_ref() == algorithm.contents)
            .any(|it| key.verify_signature(*it, body.encoded, signature).is_ok())
    }
}

/// The signed data, the algorithm and the signature.
fn signed_parts(der: &[u8]) -> Option<[Element<'_>; 3]> {
    let mut parts = elements(elements(der).next()?.contents);
    Some([parts.next()?, parts.next()?, parts.next()?])
}

/// Parses `YYMMDDhhmmssZ` or `YYYYMMDDhhmmssZ`.
fn time(element: Element<'_>) -> Option<SystemTime> {
    let century = match (element.tag, element.contents.first()?) {
        (UTC_TIME, b'5'..) => "19",
        (UTC_TIME, _) => "20",
        _ => "",
    };
    let mut text = [century, str::from_utf8(element.contents).ok()?].concat();
    for (at, separator) in [(4, '-'), (7, '-'), (10, 'T'), (13, ':'), (16, ':')] {
        text.is_char_boundary(at)
            .then(|| text.insert(at, separator))?;
    }
    humantime::parse_rfc3339(&text).ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn times_have_two_digits_for_the_year_until_2049() {
        for (der, expected) in [
            (&b"\x17\x0d491231235959Z"[..], "2049-12-31T23:59:59Z"),
            (b"\x17\x0d990102030405Z", "1999-01-02T03:04:05Z"),
            (b"\x18\x0f99991231235959Z", "9999-12-31T23:59:59Z"),
        ] {
            let parsed = elements(der).find_map(time).expect(expected);
            assert_eq!(humantime::format_rfc3339(parsed).to_string(), expected);
        }
        assert_eq!(elements(b"\x17\x0249").find_map(time), None);
    }

    #[test]
    fn a_truncated_element_is_not_returned() {
        let der = [&[SEQUENCE, 0x82, 1, 0][..], &[7; 256]].concat();
        assert!(elements(&der).map(|it| it.contents).eq([[7; 256]]));
        assert!((0..der.len()).all(|end| elements(&der[..end]).next().is_none()));
    }
}
