//! A CA that makes certificates of every kind, good and bad.

use std::fs::{self, Permissions};
use std::os::unix::fs::PermissionsExt as _;
use std::path::{Path, PathBuf};

use lockservice::transport::{Tls, TlsFiles};
use rcgen::ExtendedKeyUsagePurpose::{ClientAuth, ServerAuth};
use rcgen::{
    BasicConstraints, CertificateParams, CertificateRevocationListParams, DnType, IsCa, Issuer,
    KeyIdMethod, KeyPair, PKCS_ECDSA_P256_SHA256, RevokedCertParams, SanType, SerialNumber,
};
use time::{Duration, OffsetDateTime};

/// The files of a certificate, and of the CAs that its owner trusts.
#[derive(Debug, Clone)]
pub(crate) struct Identity {
    pub(crate) cert: PathBuf,
    pub(crate) key: PathBuf,
    pub(crate) ca: PathBuf,
}

impl Identity {
    pub(crate) fn options(&self) -> Vec<String> {
        let option = |name: &str, file: &Path| format!("--tls-{name}={}", file.display());
        vec![
            option("cert", &self.cert),
            option("key", &self.key),
            option("ca", &self.ca),
        ]
    }

    /// The same for an application.
    pub(crate) fn tls(&self) -> Tls {
        Tls::new(TlsFiles::new(&self.cert, &self.key, &self.ca)).expect("good files")
    }

    /// The same certificate, for somebody who trusts another CA.
    pub(crate) fn trusting(&self, ca: &Ca) -> Self {
        let ca = ca.pem.clone();
        Self { ca, ..self.clone() }
    }

    /// The same certificate, for somebody who trusts a second CA too.
    pub(crate) fn also_trusting(&self, other: &Ca) -> Self {
        let ca = self.cert.with_extension("cas");
        fs::write(&ca, text(&self.ca) + &text(&other.pem)).expect("a file");
        Self { ca, ..self.clone() }
    }

    /// Takes the place of `old`: its files are replaced, as with `mv`.
    pub(crate) fn replace(&self, old: &Self) {
        for (new, old) in [(&self.key, &old.key), (&self.cert, &old.cert)] {
            let beside = old.with_extension("new");
            fs::copy(new, &beside).expect("a copy");
            fs::rename(&beside, old).expect("it is replaced");
        }
    }
}

pub(crate) struct Ca {
    dir: PathBuf,
    issuer: Issuer<'static, KeyPair>,
    pub(crate) pem: PathBuf,
    /// What follows each certificate that it issues: its own, if it is an intermediate.
    chain: String,
}

impl Ca {
    pub(crate) fn new(parent: &Path, name: &str) -> Self {
        Self::create(parent, name, None, |_| {})
    }

    /// An intermediate CA below this one.
    pub(crate) fn intermediate(
        &self,
        name: &str,
        change: impl FnOnce(&mut CertificateParams),
    ) -> Self {
        Self::create(&self.dir, name, Some(self), change)
    }

    pub(crate) fn create(
        parent: &Path,
        name: &str,
        above: Option<&Self>,
        change: impl FnOnce(&mut CertificateParams),
    ) -> Self {
        let dir = parent.join(name);
        fs::create_dir(&dir).expect("a directory");
        let key = KeyPair::generate_for(&PKCS_ECDSA_P256_SHA256).expect("a key");
        let mut params = CertificateParams::default();
        params.distinguished_name.push(DnType::CommonName, name);
        params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        change(&mut params);
        let cert = match above {
            Some(above) => params.signed_by(&key, &above.issuer),
            None => params.self_signed(&key),
        };
        let cert = cert.expect("a certificate");
        let pem = dir.join("ca.pem");
        fs::write(&pem, cert.pem()).expect("a file");
        Self {
            dir,
            issuer: Issuer::new(params, key),
            pem,
            chain: above.map_or_else(String::new, |above| cert.pem() + &above.chain),
        }
    }

    /// A certificate for the servers of `host`.
    pub(crate) fn server(&self, host: &str) -> Identity {
        self.issue(host, |params| params.subject_alt_names = vec![san(host)])
    }

    /// A certificate for a client.
    pub(crate) fn client(&self, name: &str) -> Identity {
        self.issue(name, |params| params.extended_key_usages = vec![ClientAuth])
    }

    /// A certificate for both, with what `change` makes of it.
    pub(crate) fn issue(
        &self,
        name: &str,
        change: impl FnOnce(&mut CertificateParams),
    ) -> Identity {
        let key = KeyPair::generate_for(&PKCS_ECDSA_P256_SHA256).expect("a key");
        let mut params = CertificateParams::default();
        params.distinguished_name.push(DnType::CommonName, name);
        params.extended_key_usages = vec![ServerAuth, ClientAuth];
        params.subject_alt_names = vec![san(name)];
        change(&mut params);
        let cert = params.signed_by(&key, &self.issuer).expect("a certificate");
        let file = |kind: &str| self.dir.join(format!("{name}{kind}.pem"));
        let identity = Identity {
            cert: file(""),
            key: file("-key"),
            ca: self.pem.clone(),
        };
        fs::write(&identity.cert, cert.pem() + &self.chain).expect("a file");
        fs::write(&identity.key, key.serialize_pem()).expect("a file");
        fs::set_permissions(&identity.key, Permissions::from_mode(0o600)).expect("it is ours");
        identity
    }

    /// A list that revokes the certificate with this serial number.
    pub(crate) fn revoke(&self, serial_number: u64) -> PathBuf {
        let now = OffsetDateTime::now_utc();
        let params = CertificateRevocationListParams {
            this_update: now - Duration::DAY,
            next_update: now + Duration::DAY,
            crl_number: SerialNumber::from(1),
            issuing_distribution_point: None,
            revoked_certs: vec![RevokedCertParams {
                serial_number: SerialNumber::from(serial_number),
                revocation_time: now - Duration::HOUR,
                reason_code: None,
                invalidity_date: None,
            }],
            key_identifier_method: KeyIdMethod::Sha256,
        };
        let list = params.signed_by(&self.issuer).expect("a list");
        let path = self.dir.join("crl.pem");
        fs::write(&path, list.pem().expect("text")).expect("a file");
        path
    }
}

/// Gives a certificate a serial number.
pub(crate) fn numbered(number: u64) -> impl FnOnce(&mut CertificateParams) {
    move |params| params.serial_number = Some(SerialNumber::from(number))
}

pub(crate) fn text(path: &Path) -> String {
    fs::read_to_string(path).expect("a text file")
}

/// The name or the IP address of a server, as its certificate has it.
pub(crate) fn san(name: &str) -> SanType {
    match name.parse() {
        Ok(ip) => SanType::IpAddress(ip),
        Err(_) => SanType::DnsName(name.try_into().expect("a name")),
    }
}
