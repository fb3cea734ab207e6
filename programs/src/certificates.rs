//! Generates the certificates of a small deployment: a CA, and the certificates that it signs.

mod issued;

use std::fs::{self, DirBuilder, OpenOptions};
use std::io::{self, Write as _};
use std::net::IpAddr;
use std::os::unix::fs::{DirBuilderExt as _, OpenOptionsExt as _};
use std::path::{Path, PathBuf};

use rcgen::{
    BasicConstraints, CertificateParams, CertificateRevocationListParams, DnType,
    ExtendedKeyUsagePurpose, IsCa, Issuer, KeyIdMethod, KeyPair, KeyUsagePurpose,
    PKCS_ECDSA_P256_SHA256, RevokedCertParams, SanType, SerialNumber,
};
use time::{Duration, OffsetDateTime};
use uuid::Uuid;

use self::issued::Issued;
use crate::platform::disable_core_dumps;
use lockservice::internals::transport::{expiry_of_key, serial_number};
use lockservice::internals::user_file::{FileError, FileKind};
use lockservice::transport::TlsFiles;

/// How long a CA is valid.
const CA_VALIDITY: Duration = Duration::days(10 * 365);

/// How long the certificates that a CA signs are valid.
const VALIDITY: Duration = Duration::days(2 * 365);

/// The name of the CA's files.
const CA: &str = "ca";

/// Whom a certificate is for.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Subject<'a> {
    /// The servers on a host: the host as it is listed, and its alternative names.
    Server(&'a str, &'a [String]),
    /// Clients, by a DNS name or a URI.
    Client(&'a str),
}

/// Why no certificate was made.
#[derive(Debug, thiserror::Error)]
pub(super) enum CertificateError {
    #[error("{} already exists, and was not overwritten", .path.display())]
    Exists { path: PathBuf },
    #[error("the name `{name}` is reserved")]
    Reserved { name: String },
    #[error(
        "invalid name `{name}`: expected a DNS name, an IP address or, for a client, a URI such \
         as spiffe://corp/ops"
    )]
    InvalidName { name: String },
    #[error("{} is not the certificate of `{name}`", .path.display())]
    OtherName { path: PathBuf, name: String },
    #[error("{} was not issued by this CA with `lockc cert`", .path.display())]
    Foreign { path: PathBuf },
    #[error("{} was revoked: remove it and its key, and issue a new one", .path.display())]
    Revoked { path: PathBuf },
    #[error("cannot write {}: {source}", .path.display())]
    Unwritable { path: PathBuf, source: io::Error },
    #[error(transparent)]
    Unreadable(#[from] FileError),
    #[error("{} has no CA from `lockc cert init`: {source}", .dir.display())]
    NoCa { dir: PathBuf, source: FileError },
    #[error("{} is empty or malformed: expected PEM, as `lockc cert` writes it", .path.display())]
    Malformed { path: PathBuf },
    #[error("cannot issue a certificate for `{subject}`: {source}")]
    Failed {
        subject: String,
        source: rcgen::Error,
    },
}

/// A CA whose key is in a directory.
pub(super) struct Authority {
    dir: PathBuf,
    issuer: Issuer<'static, KeyPair>,
}

impl Authority {
    /// Makes a new CA, and the directory if there is none.
    pub(super) fn create(dir: &Path) -> Result<Self, CertificateError> {
        disable_core_dumps();
        if !dir.is_dir() {
            let made = DirBuilder::new().recursive(true).mode(0o700).create(dir);
            made.map_err(|source| CertificateError::Unwritable {
                path: dir.to_owned(),
                source,
            })?;
        }
        hide_keys_from_git(dir)?;
        let failed = failed(CA);
        let key = KeyPair::generate_for(&PKCS_ECDSA_P256_SHA256).map_err(&failed)?;
        let mut params = ca(&key);
        params.not_after = OffsetDateTime::now_utc() + CA_VALIDITY;
        let cert = params.self_signed(&key).map_err(&failed)?;
        write(&files(dir, CA), &cert.pem(), &key)?;
        Ok(Self {
            dir: dir.to_owned(),
            issuer: Issuer::new(params, key),
        })
    }

    /// Opens the CA that [`create`](Self::create) has made.
    pub(super) fn open(dir: &Path) -> Result<Self, CertificateError> {
        disable_core_dumps();
        let path = files(dir, CA).key;
        let key = FileKind::KEY.read_text(&path);
        let key = key.map_err(|source| CertificateError::NoCa {
            dir: dir.to_owned(),
            source,
        })?;
        let key = KeyPair::from_pem(&key).map_err(|_| CertificateError::Malformed { path })?;
        Ok(Self {
            dir: dir.to_owned(),
            issuer: Issuer::new(ca(&key), key),
        })
    }

    /// Returns a warning if the CA expires before a certificate that is issued now.
    ///
    /// That is no error, because `lockd` and clerks ignore the dates of a trusted CA. Refusing to
    /// renew would turn a deployment that works into an outage.
    pub(super) fn expiry_warning(&self) -> Option<String> {
        let path = files(&self.dir, CA).cert;
        // During a CA rotation, the file contains both the old and the new CA certificate.
        let certs = FileKind::CERTIFICATE.read_text(&path).ok()?;
        let expiry = expiry_of_key(certs.as_bytes(), self.issuer.key().public_key_raw())?;
        let left = OffsetDateTime::from(expiry) - OffsetDateTime::now_utc();
        let verb = if left.is_positive() {
            "expires"
        } else {
            "expired"
        };
        (left < VALIDITY).then(|| {
            format!(
                "the CA {} {verb} at {}, before the new certificate does. From then on, clients \
                 such as curl and Node refuse its certificates. Replace the CA: see \"Rotation\" \
                 in the manual",
                path.display(),
                humantime::format_rfc3339_seconds(expiry)
            )
        })
    }

    /// Makes a certificate, and returns its files.
    pub(super) fn issue(&self, subject: Subject<'_>) -> Result<TlsFiles, CertificateError> {
        use ExtendedKeyUsagePurpose::{ClientAuth, ServerAuth};
        let (name, others, usages) = match subject {
            // A server also connects to the other servers as a TLS client.
            Subject::Server(host, others) => (host, others, vec![ServerAuth, ClientAuth]),
            Subject::Client(name) => (name, &[][..], vec![ClientAuth]),
        };
        check_name(name)?;
        let files = files(&self.dir, name);
        let is_misplaced = !files.cert.parent().is_some_and(Path::is_dir);
        if is_misplaced || (is_uri(name) && matches!(subject, Subject::Server(..))) {
            let name = name.to_owned();
            return Err(CertificateError::InvalidName { name });
        }
        let failed = failed(name);
        let key = KeyPair::generate_for(&PKCS_ECDSA_P256_SHA256).map_err(&failed)?;
        let names = [name].into_iter().chain(others.iter().map(String::as_str));
        let is_server = matches!(subject, Subject::Server(..));
        let names = names.map(|it| if is_server { verified_host(it) } else { it });
        let names = names.map(alt_name).collect::<Result<_, _>>();
        let params = leaf(names.map_err(&failed)?, usages);
        let cert = params.signed_by(&key, &self.issuer).map_err(&failed)?;
        write(&files, &cert.pem(), &key)?;
        Ok(files)
    }

    /// Replaces a certificate by a new one with the same key, names and usages, and returns its
    /// files. The old one stays valid, so it is kept for [`revoke`](Self::revoke).
    pub(super) fn renew(&self, name: &str) -> Result<TlsFiles, CertificateError> {
        let (files, old) = self.find(name)?;
        let path = || files.cert.clone();
        let serials = serial_numbers(&files.cert, &old)?;
        let (_, revoked) = read_if_present(&self.revoked())?;
        if serials.iter().any(|serial| revoked.contains(serial)) {
            return Err(CertificateError::Revoked { path: path() });
        }
        let foreign = || CertificateError::Foreign { path: path() };
        let issued = Issued::parse(&old).ok_or_else(foreign)?;
        let params = leaf(issued.names.clone(), issued.usages.clone());
        let new = params.signed_by(&issued, &self.issuer);
        let new = new.map_err(failed(name))?.pem();
        // The parsed certificates differ if the old one has another issuer or another key type.
        if Issued::parse(&new) != Some(issued) {
            return Err(foreign());
        }
        let (earlier, _) = read_if_present(&superseded(&files))?;
        replace(&superseded(&files), &(earlier + &old))?;
        replace(&files.cert, &new)?;
        Ok(files)
    }

    /// Returns the files of an existing certificate, and its text.
    fn find(&self, name: &str) -> Result<(TlsFiles, String), CertificateError> {
        check_name(name)?;
        let files = files(&self.dir, name);
        let cert = FileKind::CERTIFICATE.read_text(&files.cert)?;
        // Several URIs can map to the same file name, so the name in the certificate is checked.
        let has_name = |it: Issued| it.names.iter().any(|it| name_text(it) == name);
        if file_stem(name) != name && !Issued::parse(&cert).is_some_and(has_name) {
            let path = files.cert;
            let name = name.to_owned();
            return Err(CertificateError::OtherName { path, name });
        }
        Ok((files, cert))
    }
}

/// The contents of a server's or a client's certificate. The first name is also its common name.
fn leaf(names: Vec<SanType>, usages: Vec<ExtendedKeyUsagePurpose>) -> CertificateParams {
    let mut params = CertificateParams::default();
    let name = names.first().map_or_default(name_text);
    params.distinguished_name.push(DnType::CommonName, name);
    params.subject_alt_names = names;
    // By default, rcgen derives the serial number from the key. A renewal keeps the key, and would
    // repeat the serial number.
    params.serial_number = Some(SerialNumber::from_slice(Uuid::new_v4().as_bytes()));
    params.not_before = yesterday();
    params.not_after = OffsetDateTime::now_utc() + VALIDITY;
    params.key_usages = vec![KeyUsagePurpose::DigitalSignature];
    params.extended_key_usages = usages;
    params.use_authority_key_identifier_extension = true;
    params
}

/// The name that a verifier looks for at `host`: a certificate has neither the dot of an absolute
/// DNS name, nor the brackets of an IPv6 address.
fn verified_host(host: &str) -> &str {
    let bracketed = host.strip_prefix('[').and_then(|it| it.strip_suffix(']'));
    bracketed.or_else(|| host.strip_suffix('.')).unwrap_or(host)
}

fn alt_name(name: &str) -> Result<SanType, rcgen::Error> {
    Ok(match name.parse() {
        Ok(address) => SanType::IpAddress(address),
        Err(_) if is_uri(name) => SanType::URI(name.try_into()?),
        Err(_) => SanType::DnsName(name.try_into()?),
    })
}

fn name_text(name: &SanType) -> String {
    match name {
        SanType::DnsName(text) | SanType::URI(text) => text.as_str().to_owned(),
        SanType::IpAddress(address) => address.to_string(),
        _ => String::new(),
    }
}

/// Whether `name` begins with a scheme (RFC 3986, section 3.1), and is no IPv6 address.
fn is_uri(name: &str) -> bool {
    let is_scheme = |text: &str| {
        let is_allowed = |it: char| it.is_ascii_alphanumeric() || "+-.".contains(it);
        text.starts_with(|it: char| it.is_ascii_alphabetic()) && text.chars().all(is_allowed)
    };
    let has_scheme = name.split_once(':').is_some_and(|it| is_scheme(it.0));
    has_scheme && name.parse::<IpAddr>().is_err()
}

/// The name of the file with the certificates that were revoked, one after the other.
const REVOKED: &str = "revoked";

/// The name of the certificate revocation list, which servers read.
const LIST: &str = "revoked.crl";

impl Authority {
    /// Revokes a certificate and those that it has superseded, and removes its files, so that
    /// another one can have the name. Returns the list of all that were revoked.
    pub(super) fn revoke(&self, name: &str) -> Result<PathBuf, CertificateError> {
        let (files, cert) = self.find(name)?;
        let mut serials = serial_numbers(&files.cert, &cert)?;
        let all = self.revoked();
        let mut revoked = String::new();
        for path in [&all, &superseded(&files)] {
            let (text, numbers) = read_if_present(path)?;
            revoked.push_str(&text);
            serials.extend(numbers);
        }
        revoked.push_str(&cert);
        let list = self.dir.join(LIST);
        replace(&list, &self.list(serials).map_err(failed(name))?)?;
        replace(&all, &revoked)?;
        // The key file may be missing, because it may have been moved to the client.
        for path in [superseded(&files), files.key, files.cert] {
            match fs::remove_file(&path) {
                Err(source) if source.kind() != io::ErrorKind::NotFound => {
                    return Err(CertificateError::Unwritable { path, source });
                }
                _ => {}
            }
        }
        Ok(list)
    }

    fn revoked(&self) -> PathBuf {
        self.dir.join(format!("{REVOKED}.pem"))
    }

    /// The list of these certificates, signed by the CA.
    fn list(&self, serials: Vec<SerialNumber>) -> Result<String, rcgen::Error> {
        let now = OffsetDateTime::now_utc();
        let revoked = serials.into_iter().map(|serial_number| RevokedCertParams {
            serial_number,
            revocation_time: now,
            reason_code: None,
            invalidity_date: None,
        });
        let list = CertificateRevocationListParams {
            this_update: yesterday(),
            next_update: now + CA_VALIDITY,
            crl_number: SerialNumber::from(now.unix_timestamp().cast_unsigned()),
            issuing_distribution_point: None,
            revoked_certs: revoked.collect(),
            key_identifier_method: KeyIdMethod::Sha256,
        };
        list.signed_by(&self.issuer)?.pem()
    }
}

/// The file with the certificates that renewals have replaced.
fn superseded(files: &TlsFiles) -> PathBuf {
    files.cert.with_extension("superseded")
}

/// Returns the text of a file of certificates, and their serial numbers. A missing file has none.
fn read_if_present(path: &Path) -> Result<(String, Vec<SerialNumber>), CertificateError> {
    let text = match FileKind::CRL.read_text(path) {
        Err(error) if error.source.kind() == io::ErrorKind::NotFound => String::new(),
        read => read?,
    };
    if text.trim().is_empty() {
        return Ok(Default::default());
    }
    let serials = serial_numbers(path, &text)?;
    Ok((text, serials))
}

/// Returns the serial numbers of all certificates in a file. A malformed certificate is an error,
/// because skipping it would leave it unrevoked.
fn serial_numbers(path: &Path, pem: &str) -> Result<Vec<SerialNumber>, CertificateError> {
    let certs = pem.split_inclusive("-----END CERTIFICATE-----");
    let certs = certs.filter(|text| text.contains("CERTIFICATE-----"));
    let serials = certs.map(|cert| serial_number(cert.as_bytes()).map(SerialNumber::from));
    let serials = serials
        .collect::<Option<Vec<_>>>()
        .filter(|it| !it.is_empty());
    serials.ok_or_else(|| CertificateError::Malformed {
        path: path.to_owned(),
    })
}

/// Keeps the private keys in `dir` out of any repository around it. The user's own `.gitignore`
/// stays as it is.
fn hide_keys_from_git(dir: &Path) -> Result<(), CertificateError> {
    match write_new(&dir.join(".gitignore"), 0o644, "*-key.pem\n") {
        Err(CertificateError::Exists { .. }) => Ok(()),
        written => written,
    }
}

/// Checks that a certificate with this name would not use the files of the CA or of the revoked
/// certificates.
fn check_name(name: &str) -> Result<(), CertificateError> {
    if [CA, REVOKED].contains(&name) {
        let name = name.to_owned();
        return Err(CertificateError::Reserved { name });
    }
    Ok(())
}

/// Replaces a file atomically, so that servers never read a partial file.
fn replace(path: &Path, text: &str) -> Result<(), CertificateError> {
    let new = path.with_extension("new");
    let replaced = fs::write(&new, text).and_then(|()| fs::rename(&new, path));
    replaced.map_err(|source| CertificateError::Unwritable {
        path: path.to_owned(),
        source,
    })
}

/// Returns the parameters of the CA, which are the same each time that it is opened. Its name is
/// derived from its key, so that certificates of another CA are recognised.
fn ca(key: &KeyPair) -> CertificateParams {
    let mut params = CertificateParams::default();
    let id = params.key_identifier(key);
    let id = id.first_chunk().copied().map_or(0, u32::from_be_bytes);
    let name = format!("lockservice CA {id:08x}");
    params.distinguished_name.push(DnType::CommonName, name);
    params.not_before = yesterday();
    params.is_ca = IsCa::Ca(BasicConstraints::Constrained(0));
    params.key_usages = vec![KeyUsagePurpose::KeyCertSign, KeyUsagePurpose::CrlSign];
    params
}

/// The start of a validity period: a day ago, to allow for clock skew.
fn yesterday() -> OffsetDateTime {
    OffsetDateTime::now_utc() - Duration::DAY
}

/// What the files of a certificate begin with: its name, or `spiffe_corp_ops` for a URI with
/// slashes such as `spiffe://corp/ops`.
fn file_stem(name: &str) -> String {
    if !(is_uri(name) && name.contains('/')) {
        return name.to_owned();
    }
    let is_separator = |it: char| !it.is_ascii_alphanumeric() && !"-.".contains(it);
    name.replace("://", "_").replace(is_separator, "_")
}

/// The files of a certificate.
pub(super) fn files(dir: &Path, name: &str) -> TlsFiles {
    let name = file_stem(name);
    let file = |name: String| dir.join(name);
    TlsFiles::new(
        file(format!("{name}.pem")),
        file(format!("{name}-key.pem")),
        file(format!("{CA}.pem")),
    )
}

fn failed(subject: &str) -> impl Fn(rcgen::Error) -> CertificateError {
    let subject = subject.to_owned();
    move |source| CertificateError::Failed {
        subject: subject.clone(),
        source,
    }
}

fn write(files: &TlsFiles, cert: &str, key: &KeyPair) -> Result<(), CertificateError> {
    write_new(&files.cert, 0o644, cert)?;
    // If the key cannot be written, the new certificate is removed: it is useless without its key,
    // and would not match an old key file.
    write_new(&files.key, 0o600, &key.serialize_pem())
        .inspect_err(|_| drop(fs::remove_file(&files.cert)))
}

/// Creates a file. Fails if the file exists.
pub(super) fn write_new(path: &Path, mode: u32, text: &str) -> Result<(), CertificateError> {
    let mut options = OpenOptions::new();
    let file = options.write(true).create_new(true).mode(mode).open(path);
    let written = file.and_then(|mut file| file.write_all(text.as_bytes()));
    written.map_err(|source| {
        let path = path.to_owned();
        match source.kind() {
            io::ErrorKind::AlreadyExists => CertificateError::Exists { path },
            _ => CertificateError::Unwritable { path, source },
        }
    })
}
