//! `lockd check`.

use std::fs;
use std::os::unix::fs::PermissionsExt as _;

use super::place::{TestDir, log_until};
use crate::support::program::Program;

#[tokio::test]
async fn a_good_server_is_checked_together_with_the_other_one() {
    let place = TestDir::new("role = 'primary'\nmax-locks = 5");
    let check = ["check", "--config", "lockd.toml"];
    let (code, out, _) = place.ends(&check).await;
    assert_eq!(code, Some(0), "{out}");
    assert!(out.starts_with("unix:b is unreachable: "), "{out}");
    assert!(out.ends_with("\nthe server would start\n"), "{out}");

    let mut backup = Program::start(place.lockd(&["backup"]));
    log_until(&mut backup, "listens on").await;
    let (code, out, _) = place.ends(&check).await;
    assert_eq!(code, Some(0), "{out}");
    assert_eq!(out, "unix:b answers\nthe server would start\n");
}

#[tokio::test]
async fn a_server_that_could_not_start_is_refused() {
    let place = TestDir::new("role = 'primary'\nmax-locks = 0");
    fs::create_dir(place.path("empty")).expect("a directory");
    fs::write(place.path("access.toml"), "[[identity]]").expect("a file");
    for (line, expected) in [
        (
            "check --config lockd.toml",
            "invalid value '0' for 'max-locks'",
        ),
        (
            "check primary --access access.toml",
            "access.toml:1: missing field",
        ),
        ("check primary --tls-cert none.pem", "--tls-key is missing"),
        (
            "check primary --listen 0.0.0.0:5100",
            "other machines reach 0.0.0.0:5100",
        ),
        (
            "check primary --admin 0.0.0.0:5180",
            "other machines reach 0.0.0.0:5180",
        ),
        (
            "check primary --http 0.0.0.0:5190",
            "--http: other machines reach 0.0.0.0:5190",
        ),
        (
            "check primary --listen 192.0.2.1:5100",
            "not an address of this machine",
        ),
        (
            "check primary --servers a:1,b:1,c:1",
            "a pair must have two servers",
        ),
        (
            "check primary --audit none/audit.log",
            "cannot write the audit log",
        ),
        (
            "check member --data-dir .",
            "unexpected file in the data directory",
        ),
        (
            "check member --data-dir new --listen 0.0.0.0:5100",
            "name one with --advertise",
        ),
        (
            "check member --data-dir empty --audit ./empty/audit.log",
            "audit.log is in the data directory",
        ),
        (
            "check member --data-dir empty --history-log empty/grants",
            "grants is in the data directory",
        ),
        (
            "check member --data-dir empty --listen unix:empty/socket",
            "socket is in the data directory",
        ),
        (
            "check primary --listen 127.0.0.1:5100 --admin localhost:5100",
            "the server at 127.0.0.1:5100 and --admin at localhost:5100 would take the same",
        ),
        (
            "check primary --admin 127.0.0.1:5100 --http 127.0.0.1:5100",
            "would take the same address",
        ),
        ("check primary --audit empty", "cannot write the audit log"),
        ("check primary --http unix:a", "would take the same address"),
    ] {
        let (code, out, said) = place.ends(&line.split(' ').collect::<Vec<_>>()).await;
        assert_eq!((code, &*out), (Some(2), ""), "{line}: {said}");
        assert!(said.contains(expected), "{line}: {said}");
    }
}

#[tokio::test]
async fn listeners_may_share_port_0_and_one_port_on_different_addresses() {
    let place = TestDir::new("");
    let mut lines = vec!["--listen=127.0.0.1:0 --admin=127.0.0.1:0 --http=127.0.0.1:0"];
    if cfg!(target_os = "linux") {
        lines.push("--listen=127.0.0.1:5100 --admin=127.0.0.2:5100 --http=127.0.0.1:5101");
    }
    for line in lines {
        let args: Vec<_> = ["check", "primary"]
            .into_iter()
            .chain(line.split(' '))
            .collect();
        let (code, _, said) = place.ends(&args).await;
        assert_eq!(code, Some(0), "{line}: {said}");
    }
}

#[tokio::test]
async fn a_check_changes_no_data_directory_and_works_while_it_is_in_use() {
    let place = TestDir::new("role = 'member'\ndata-dir = 'data'\nlisten = 'unix:a'");
    let check = ["check", "--config", "lockd.toml"];
    let (code, ..) = place.ends(&check).await;
    assert_eq!(code, Some(0));
    assert!(!place.path("data").exists());

    let mut member = Program::start(place.lockd(&["--config", "lockd.toml"]));
    log_until(&mut member, "listens on").await;
    let (code, out, said) = place.ends(&check).await;
    assert_eq!(code, Some(0), "{out}{said}");

    let logging = [&check[..], &["--audit=data/audit.log"]].concat();
    assert_eq!(place.ends(&logging).await.0, Some(0), "it is not new");

    let segment = place.path("data/log-00000001");
    let aside = place.path("segment");
    fs::rename(&segment, &aside).expect("it is there");
    fs::create_dir(&segment).expect("what not even root can read");
    let (code, _, said) = place.ends(&check).await;
    let is_named = said.contains("cannot open data/log-00000001");
    assert!(code == Some(2) && is_named, "{said}");
    fs::remove_dir(&segment).expect("it is empty");
    fs::rename(&aside, &segment).expect("it is there");

    let identity = place.path("data/identity");
    let text = fs::read_to_string(&identity).expect("a file");
    fs::write(&identity, text.replace("format 2", "format 1")).expect("a file");
    let (code, _, said) = place.ends(&check).await;
    assert!(code == Some(2) && said.contains("has format 1"), "{said}");
    fs::write(&identity, text).expect("a file");
    let everybody = fs::Permissions::from_mode(0o777);
    fs::set_permissions(place.path("data"), everybody).expect("it is ours");
    let (code, _, said) = place.ends(&check).await;
    assert!(code == Some(2) && said.contains("chmod 700"), "{said}");
}

#[tokio::test]
async fn servers_to_try_things_out_are_not_open_to_other_machines() {
    let place = TestDir::new("");
    let open = ["dev", "--http=0.0.0.0:0"];
    let mut lockd = Program::start(place.lockd(&open));
    log_until(&mut lockd, "--http: other machines reach 0.0.0.0").await;
}
