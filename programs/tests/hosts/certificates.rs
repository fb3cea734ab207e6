//! Certificates as a company issues them. Unlike those of `lockc cert`, they need several packets.

use std::process::Command;

use tempfile::TempDir;

/// Issues a root, an intermediate, and one certificate for all servers.
const ISSUE: &str = r#"
issue() {
    name=$1
    shift
    openssl req -x509 -config /dev/null -newkey rsa:2048 -nodes -keyout "$name.key" \
        -subj "/C=US/ST=California/O=Example Corporation/OU=Platform Engineering/CN=$name" \
        -out "$name.pem" "$@"
}
issue root -addext basicConstraints=critical,CA:true
issue intermediate -CA root.pem -CAkey root.key -addext basicConstraints=critical,CA:true
issue server -CA intermediate.pem -CAkey intermediate.key \
    -addext subjectAltName=DNS:a,DNS:b,IP:10.77.0.1,IP:10.77.0.2,IP:10.77.0.4 \
    -addext extendedKeyUsage=serverAuth,clientAuth
cat intermediate.pem >>server.pem
"#;

pub(crate) struct Certificates {
    options: [String; 3],
    _directory: TempDir,
}

impl Certificates {
    pub(crate) fn new() -> Self {
        let directory = tempfile::tempdir().expect("a directory");
        let mut shell = Command::new("sh");
        shell.args(["-ec", ISSUE]).current_dir(&directory);
        let output = shell.output().expect("there is a shell");
        assert!(output.status.success(), "{output:?}");
        let path = directory.path().display();
        Self {
            options: [
                format!("--tls-ca={path}/root.pem"),
                format!("--tls-cert={path}/server.pem"),
                format!("--tls-key={path}/server.key"),
            ],
            _directory: directory,
        }
    }

    /// The options of `lockd` for these files.
    pub(crate) fn options(&self) -> [&str; 3] {
        self.options.each_ref().map(String::as_str)
    }
}
