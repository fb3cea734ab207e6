//! An application that calls `ClerkBuilder::from_env` works wherever `lockc` does.

use std::env;
use std::ffi::OsStr;
use std::fs;

use assert_cmd::Command;
use lockservice::{ClerkBuilder, Error};

use super::pair::{HOSTS, Pair, TIMEOUT};
use crate::support::lockc::Lockc;

/// The test runs itself as the application, with this variable set.
const IS_APPLICATION: &str = "TEST_APPLICATION";

async fn application() -> Result<bool, Error> {
    Ok(ClerkBuilder::from_env()?.connect().await?.lock("a").await?)
}

#[tokio::test]
#[expect(clippy::disallowed_methods, reason = "only a child can have others")]
async fn an_application_reads_the_variables_of_lockc() {
    if env::var_os(IS_APPLICATION).is_some() {
        return println!("{:?}", application().await.map_err(|it| it.to_string()));
    }
    let mut pair = Pair::new();
    let token = pair.path().join("token");
    let policy = pair.path().join("access.toml");
    let mut lockc = pair.lockc(&["access", "token"]);
    let made = lockc.arg(&token).assert().success();
    let hash = String::from_utf8_lossy(&made.get_output().stdout);
    let identity = format!("[[identity]]\nname = 'app'\nsan = ['app']\n{hash}roles = ['all']");
    fs::write(&policy, identity + "\n[role.all]\n'*' = ['lock']").expect("a file");
    let server = pair.ca.server(HOSTS[0]);
    let access = format!("--access={}", policy.display());
    pair.start(0, &server, &["--alone", &access]).await;

    let run = |mut command: Command, variables: &[(&str, &OsStr)]| {
        command.timeout(TIMEOUT).env_clear();
        command.envs(variables.iter().copied());
        let output = command.env("LOCK_SERVERS", &pair.addresses[0]).output();
        String::from_utf8(output.expect("it runs").stdout).expect("text")
    };
    let run_application = |variables: &[(&str, &OsStr)]| {
        let mut command = Command::new(env::current_exe().expect("this test"));
        command.args(["an_application_reads_the_variables_of_lockc", "--nocapture"]);
        run(
            command,
            &[variables, &[(IS_APPLICATION, "1".as_ref())]].concat(),
        )
    };
    let client = pair.ca.client("app");
    let cert = ("LOCK_TLS_CERT", client.cert.as_os_str());
    let key = ("LOCK_TLS_KEY", client.key.as_os_str());
    let ca = ("LOCK_TLS_CA", client.ca.as_os_str());
    let token = ("LOCK_ACCESS_TOKEN", token.as_os_str());
    for variables in [&[cert, key, ca][..], &[token, ca]] {
        let said = run_application(variables);
        assert!(said.contains("Ok(true)"), "{said}");
        let mut lockc = Lockc::new().into_assert();
        lockc.args(["unlock", "a"]);
        assert_eq!(run(lockc, variables), "true\n");
    }

    let secret = "0123456789abcdef-secret";
    for (name, value, others) in [
        (key.0, secret, &[cert, ca][..]),
        (token.0, secret, &[ca]),
        (ca.0, "missing.pem", &[cert, key]),
    ] {
        let said = run_application(&[others, &[(name, value.as_ref())]].concat());
        assert!(said.contains(&format!("{name}: cannot read")), "{said}");
        assert!(!said.contains(secret), "{said}");
    }
}
