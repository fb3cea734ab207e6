//! Reads back what the CA has put into a certificate, so that a renewal needs no private key.
//!
//! This is no general X.509 parser, and verifies nothing: it accepts only the fields that
//! `lockc cert` writes (RFC 5280, section 4.1).

use std::net::IpAddr;

use rcgen::{
    ExtendedKeyUsagePurpose, PKCS_ECDSA_P256_SHA256, PublicKeyData, SanType, SignatureAlgorithm,
};
use yasna::{ASN1Error, ASN1ErrorKind, ASN1Result, BERReader, Tag};

const SUBJECT_ALT_NAME: &[u64] = &[2, 5, 29, 17];
const EXTENDED_KEY_USAGE: &[u64] = &[2, 5, 29, 37];
const SERVER_AUTH: &[u64] = &[1, 3, 6, 1, 5, 5, 7, 3, 1];
const CLIENT_AUTH: &[u64] = &[1, 3, 6, 1, 5, 5, 7, 3, 2];

/// The tag of `extensions` in a `TBSCertificate`.
const EXTENSIONS: u64 = 3;

// The next three constants are the ASN.1 tags of a `GeneralName`.
const DNS_NAME: u64 = 2;
const URI: u64 = 6;
const IP_ADDRESS: u64 = 7;

/// The parts of a certificate that a renewal keeps.
#[derive(Debug, Default, PartialEq, Eq)]
pub(super) struct Issued {
    /// The CA's name, in DER.
    issuer: Vec<u8>,
    /// The type of the public key, in DER.
    key_algorithm: Vec<u8>,
    public_key: Vec<u8>,
    pub(super) names: Vec<SanType>,
    pub(super) usages: Vec<ExtendedKeyUsagePurpose>,
}

impl Issued {
    /// Returns `None` if `text` is not a certificate in PEM, as `lockc cert` writes it.
    pub(super) fn parse(text: &str) -> Option<Self> {
        let pem = pem::parse(text).ok()?;
        let issued = yasna::parse_der(pem.contents(), |reader| {
            reader.read_sequence(|certificate| {
                let issued = Self::read(certificate.next())?;
                let _signature_algorithm = certificate.next().read_der()?;
                let _signature = certificate.next().read_der()?;
                Ok(issued)
            })
        });
        // A certificate without extended key usages would be valid for every usage.
        issued
            .ok()
            .filter(|it| !it.names.is_empty() && !it.usages.is_empty())
    }

    fn read(reader: BERReader<'_, '_>) -> ASN1Result<Self> {
        let mut issued = Self::default();
        reader.read_sequence(|fields| {
            let _version = fields.next().read_der()?;
            let _serial_number = fields.next().read_der()?;
            let _signature_algorithm = fields.next().read_der()?;
            issued.issuer = fields.next().read_der()?;
            let _validity = fields.next().read_der()?;
            let _subject = fields.next().read_der()?;
            fields.next().read_sequence(|key| {
                issued.key_algorithm = key.next().read_der()?;
                (issued.public_key, _) = key.next().read_bitvec_bytes()?;
                Ok(())
            })?;
            fields.next().read_tagged(Tag::context(EXTENSIONS), |list| {
                list.read_sequence_of(|extension| issued.read_extension(extension))
            })
        })?;
        Ok(issued)
    }

    fn read_extension(&mut self, reader: BERReader<'_, '_>) -> ASN1Result<()> {
        reader.read_sequence(|fields| {
            let id = fields.next().read_oid()?;
            #[expect(clippy::redundant_closure_for_method_calls, reason = "lifetimes")]
            let _is_critical = fields.read_optional(|it| it.read_bool())?;
            let value = fields.next().read_bytes()?;
            match id.components().as_slice() {
                SUBJECT_ALT_NAME => {
                    self.names = yasna::parse_der(&value, |it| it.collect_sequence_of(read_name))?;
                }
                EXTENDED_KEY_USAGE => {
                    self.usages =
                        yasna::parse_der(&value, |it| it.collect_sequence_of(read_usage))?;
                }
                _ => {}
            }
            Ok(())
        })
    }
}

impl PublicKeyData for Issued {
    fn der_bytes(&self) -> &[u8] {
        &self.public_key
    }

    fn algorithm(&self) -> &'static SignatureAlgorithm {
        &PKCS_ECDSA_P256_SHA256
    }
}

fn read_name(reader: BERReader<'_, '_>) -> ASN1Result<SanType> {
    let name = reader.read_tagged_der()?;
    let bytes = name.value();
    let text = || str::from_utf8(bytes).ok()?.try_into().ok();
    let name = match name.tag().tag_number {
        DNS_NAME => text().map(SanType::DnsName),
        URI => text().map(SanType::URI),
        IP_ADDRESS => {
            let v4 = <[u8; 4]>::try_from(bytes).map(IpAddr::from);
            let address = v4.or_else(|_| <[u8; 16]>::try_from(bytes).map(IpAddr::from));
            address.ok().map(SanType::IpAddress)
        }
        _ => None,
    };
    name.ok_or_else(|| ASN1Error::new(ASN1ErrorKind::Invalid))
}

fn read_usage(reader: BERReader<'_, '_>) -> ASN1Result<ExtendedKeyUsagePurpose> {
    match reader.read_oid()?.components().as_slice() {
        SERVER_AUTH => Ok(ExtendedKeyUsagePurpose::ServerAuth),
        CLIENT_AUTH => Ok(ExtendedKeyUsagePurpose::ClientAuth),
        _ => Err(ASN1Error::new(ASN1ErrorKind::Invalid)),
    }
}
