//! Files and variables as people write them.

use std::fs::{self, File};

use super::place::{TestDir, log_until};
use crate::support::program::Program;

#[tokio::test]
async fn a_huge_file_is_refused_with_its_limit() {
    let place = TestDir::new("");
    let huge = File::create(place.path("huge")).expect("a file");
    huge.set_len(100_000_000).expect("a sparse file");
    for (option, limit) in [("--config", "1 MiB"), ("--access", "4 MiB")] {
        let (code, _, said) = place.ends(&["check", "primary", option, "huge"]).await;
        assert!(code == Some(2) && said.contains(limit), "{said}");
    }
}

#[tokio::test]
async fn the_configuration_and_the_policy_may_be_utf16() {
    let place = TestDir::new("");
    for (name, text) in [
        (
            "lockd.toml",
            "\u{feff}role = 'primary'\r\naccess = 'entr\u{e9}'\r\n",
        ),
        ("entr\u{e9}", "\u{feff}[[identity]]\r\nname = 'a'\r\n"),
    ] {
        let bytes: Vec<_> = text.encode_utf16().flat_map(u16::to_le_bytes).collect();
        fs::write(place.path(name), bytes).expect("a file");
    }
    let (code, _, said) = place.ends(&["check", "--config", "lockd.toml"]).await;
    assert_eq!(code, Some(0), "{said}");
}

#[tokio::test]
async fn whitespace_around_a_value_is_ignored_except_in_a_path() {
    let place = TestDir::new("role = 'primary '\nmax-calls = '5 '\nmax-memory = '32MiB '");
    let mut lockd = place.lockd(&["--config", "lockd.toml", "--peer-timeout", "2 "]);
    lockd.envs([
        ("LOCK_SERVERS", "unix:a, unix:b, "),
        ("LOCK_MAX_MEMORY", "64MiB "),
        ("LOCK_MAX_LOCKS", "100\r"),
        ("LOCK_LOG", " json"),
        ("LOCK_SLOW", " "),
        ("LOCK_AUDIT", "audit "),
    ]);
    let log = log_until(&mut Program::start(lockd), "listens on unix:a").await;
    assert!(log.starts_with('{') && log.contains("64.0 MiB"), "{log}");
    assert!(place.path("audit ").exists());
}

#[tokio::test]
async fn an_empty_list_of_isolation_addresses_means_none() {
    for (config, expected) in [
        ("role = 'primary'\nisolation-address = []", 0),
        ("role = 'backup'\nisolation-address = ''", 2),
        ("role = 'backup'\nisolation-address = ['']", 2),
        (
            "role = 'member'\ndata-dir = 'd'\nlisten = 'unix:a'\nisolation-address = []",
            0,
        ),
        ("role = 'primary'\nservers = []", 2),
        ("role = 'primary'\naccess = ''", 2),
    ] {
        let place = TestDir::new(config);
        let (code, _, said) = place.ends(&["check", "--config", "lockd.toml"]).await;
        assert_eq!(code, Some(expected), "{config}: {said}");
    }
}

#[tokio::test]
async fn an_implausible_unit_brings_a_warning_from_the_check_and_in_the_log() {
    for (line, hint) in [
        ("peer-timeout = 100", Some("write 100ms or 100s")),
        ("slow = '500'", Some("write 500ms or 500s")),
        ("peer-timeout = 99\nslow = '500s'", None),
        ("session-ttl = 600\nmax-memory = '512M'", None),
    ] {
        let place = TestDir::new(&format!("role = 'primary'\nlog = 'json'\n{line}"));
        let (code, _, said) = place.ends(&["check", "--config", "lockd.toml"]).await;
        assert_eq!(
            (code, said.is_empty()),
            (Some(0), hint.is_none()),
            "{line}: {said}"
        );
        let Some(hint) = hint else { continue };
        assert!(said.contains(hint), "{said}");
        let mut lockd = Program::start(place.lockd(&["--config", "lockd.toml"]));
        let log = log_until(&mut lockd, "listens on").await;
        assert!(log.starts_with('{') && log.contains(hint), "{log}");
    }
}

#[tokio::test]
async fn a_variable_that_overrides_the_file_is_named_with_its_error() {
    let place = TestDir::new("role = 'primary'\ntls-cert = 'c'\ntls-key = 'k'\ntls-ca = 'a'");
    for (variable, option, is_named) in [
        ("LOCK_TLS_CERT", None, true),
        ("LOCK_TLS_CERT", Some("--tls-cert=c"), false),
        ("LOCK_ACCESS", None, true),
        ("LOCK_AUDIT", None, false),
    ] {
        let mut lockd = place.lockd(&["check", "--config", "lockd.toml"]);
        lockd.env(variable, "other").args(option);
        let ended = Program::start(lockd).ended().await;
        assert_eq!(ended.code, Some(2));
        assert_eq!(ended.stderr.contains(variable), is_named, "{ended:?}");
    }
}
