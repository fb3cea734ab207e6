//! Certificates for a pair on this machine, as `lockc cert init` makes them.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use lockservice::transport::{Servers, Tls, TlsFiles};

/// The host of both servers.
const HOST: &str = "127.0.0.1";

/// A directory with certificates, and perhaps an access policy.
pub(crate) struct Certificates(PathBuf);

/// The file of the policy.
const POLICY: &str = "access.toml";

impl Certificates {
    pub(crate) fn make(directory: &Path, servers: &Servers) -> Self {
        let made = Self(directory.join("tls"));
        let servers = format!("--servers={servers}");
        made.run(&[&servers, "cert", "init"], &[]);
        made
    }

    /// Adds an access policy, and a certificate for another client.
    pub(crate) fn with_policy(self, policy: &str, client: &str) -> Self {
        fs::write(self.0.join(POLICY), policy).expect("a file");
        self.run(&["cert", "client"], &[client]);
        self
    }

    /// Runs `lockc` with the directory between these arguments.
    fn run(&self, before: &[&str], after: &[&str]) {
        let mut lockc = Command::new(env!("CARGO_BIN_EXE_lockc"));
        lockc.args(before).arg(&self.0).args(after);
        let output = lockc.output().expect("lockc runs");
        assert!(output.status.success(), "{output:?}");
    }

    fn files(&self, name: &str) -> TlsFiles {
        let file = |name: &str| self.0.join(name);
        let (cert, key) = (format!("{name}.pem"), format!("{name}-key.pem"));
        TlsFiles::new(file(&cert), file(&key), file("ca.pem"))
    }

    /// The options of `lockc` for a client with the certificate `name`.
    pub(crate) fn options_of(&self, name: &str) -> Vec<String> {
        let files = self.files(name);
        let options = [
            ("--tls-cert", files.cert),
            ("--tls-key", files.key),
            ("--tls-ca", files.ca),
        ];
        let options = options.map(|(name, path)| format!("{name}={}", path.display()));
        options.into()
    }

    /// The options of a server.
    pub(crate) fn server_options(&self) -> Vec<String> {
        let mut options = self.options_of(HOST);
        let policy = self.0.join(POLICY);
        if policy.exists() {
            options.push(format!("--access={}", policy.display()));
        }
        options
    }

    /// The TLS of a client with the certificate `name`.
    pub(crate) fn tls(&self, name: &str) -> Tls {
        Tls::new(self.files(name)).expect("good files")
    }
}
