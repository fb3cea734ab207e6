//! Certificates, keys, CRLs and tokens, as other tools write them.

use std::fs;
use std::process::Command;

use lockservice_test_support::skip::skip;
use rustls::pki_types::pem::{PemObject as _, SectionKind};

use super::certificates::{Ca, numbered, text};
use super::check::check;
use super::pair::{HOSTS, Pair};

fn with_bom(text: &str) -> Vec<u8> {
    format!("\u{feff}{text}").into()
}

/// As `>` of Windows PowerShell writes it.
fn utf16(text: &str) -> Vec<u8> {
    let text = format!("\u{feff}{}", text.replace('\n', "\r\n"));
    text.encode_utf16().flat_map(u16::to_le_bytes).collect()
}

fn der(pem: &str) -> Vec<u8> {
    let sections = <(SectionKind, Vec<u8>)>::pem_slice_iter(pem.as_bytes());
    sections.flat_map(|it| it.expect("PEM").1).collect()
}

#[tokio::test]
async fn every_file_means_the_same_in_every_encoding() {
    for encode in [with_bom, utf16, der] {
        let mut pair = Pair::new();
        let second = Ca::new(pair.path(), "second");
        let server = pair.ca.server(HOSTS[0]).also_trusting(&second);
        let crl = pair.ca.revoke(7);
        for path in [&server.ca, &server.cert, &server.key, &crl] {
            fs::write(path, encode(&text(path))).expect("a file");
        }
        pair.start(0, &server, &[&format!("--tls-crl={}", crl.display())])
            .await;
        for ca in [&pair.ca, &second] {
            assert_eq!(pair.connect(&ca.client("app").trusting(&pair.ca)), Ok(()));
        }
        let refused = pair.connect(&pair.ca.issue("app", numbered(7)));
        assert!(refused.is_err_and(|said| said.contains("revoked")));
    }
}

#[test]
fn a_token_has_the_same_hash_in_every_encoding() {
    let pair = Pair::new();
    let path = pair.path().join("token");
    let hash = || pair.lockc(&["access", "token"]).arg(&path).assert().code(0);
    let expected = hash().get_output().stdout.clone();
    let token = text(&path);
    for encode in [with_bom, utf16] {
        fs::write(&path, encode(&token)).expect("a file");
        hash().stdout(expected.clone());
    }
}

#[test]
fn a_version_1_certificate_is_named_as_such() {
    let pair = Pair::new();
    let server = pair.ca.server(HOSTS[0]);
    // The test patches the version field, because recent tools refuse to issue such a certificate.
    let mut cert = der(&text(&server.cert));
    let version = cert.windows(5).position(|it| it == [0xa0, 3, 2, 1, 2]);
    cert[version.expect("version 3") + 4] = 0;
    fs::write(&server.cert, cert).expect("a file");
    let (code, said) = check(&pair, &server, &[]);
    assert!(
        code == Some(2) && said.contains("X.509 version 1"),
        "{said}"
    );
}

#[test]
fn an_unsupported_file_is_refused_with_the_command_that_helps() {
    if Command::new("openssl").arg("version").output().is_err() {
        return skip("files that OpenSSL writes: it needs `openssl`");
    }
    let pair = Pair::new();
    for (command, is_key, expected) in [
        ("ecparam -genkey -name secp521r1", true, "P-521"),
        (
            "pkey -in $KEY -aes128 -passout pass:1234",
            true,
            "`openssl pkey",
        ),
        (
            "ec -in $KEY -aes128 -passout pass:1234",
            true,
            "`openssl pkey",
        ),
        (
            "pkcs12 -export -in $CERT -inkey $KEY -passout pass:",
            true,
            "`openssl pkcs12",
        ),
        ("crl2pkcs7 -nocrl -certfile $CERT", false, "-inform PEM"),
        (
            "crl2pkcs7 -nocrl -certfile $CERT -outform DER",
            false,
            "-inform DER",
        ),
        ("x509 -in $CERT -trustout", false, "`openssl x509"),
    ] {
        let server = pair.ca.server(HOSTS[0]);
        let args = command.split(' ').map(|arg| match arg {
            "$KEY" => server.key.as_os_str(),
            "$CERT" => server.cert.as_os_str(),
            arg => arg.as_ref(),
        });
        let output = Command::new("openssl")
            .args(args)
            .output()
            .expect("it runs");
        assert!(output.status.success(), "{output:?}");
        let path = if is_key { &server.key } else { &server.cert };
        fs::write(path, output.stdout).expect("a file");
        let (code, said) = check(&pair, &server, &[]);
        assert!(
            code == Some(2) && said.contains(expected),
            "{command}: {said}"
        );
    }
}
