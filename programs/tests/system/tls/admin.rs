//! The admin listener at an address that other machines reach.

use std::fs;

use lockservice::testkit::Reserved;

use super::certificates::Ca;
use super::pair::{HOSTS, Pair};
use super::raw::{Oddity, client, get, get_with};

const POLICY: &str = r#"
[[identity]]
name = "ops"
san = ["ops"]
roles = ["admin"]

[[identity]]
name = "app"
san = ["app"]
roles = ["app"]

[[identity]]
name = "monitor"
san = ["monitor"]
roles = ["monitor"]

[role.monitor]
metrics = true

[role.admin]
admin = true

[role.app]
"*" = ["lock", "look"]
"#;

#[tokio::test]
async fn from_other_machines_administrators_get_every_page_and_monitors_the_metrics() {
    let mut pair = Pair::new();
    let port = Reserved::tcp().expect("a free port");
    let address = port.addr().to_string();
    let everywhere = address.replace(HOSTS[0], "0.0.0.0");
    let policy = pair.path().join("access.toml");
    fs::write(&policy, POLICY).expect("a file");
    let admin = format!("--admin={everywhere}");
    let access = format!("--access={}", policy.display());

    let (code, log) = pair.ends(0, &["--tls=off", &admin]).await;
    assert_eq!(code, Some(2), "{log}");
    assert!(log.contains("without TLS anyone there could read"), "{log}");

    let identity = pair.ca.server(HOSTS[0]);
    pair.start(0, &identity, &[&admin, &access]).await;
    pair.logs(0, "health checks").await;
    let stranger = Ca::new(pair.path(), "other")
        .client("ops")
        .trusting(&pair.ca);
    get(Some(&stranger), &address, "/livez")
        .await
        .expect_err("its CA is not trusted");
    let [ops, app] = ["ops", "app"].map(|name| pair.ca.client(name));
    for (client, status) in [(Some(&ops), 200), (Some(&app), 403), (None, 403)] {
        let answer = get(client, &address, "/metrics").await.expect("an answer");
        assert_eq!(answer.status, status, "{answer:?}");
    }

    let monitor = pair.ca.client("monitor");
    for (path, status) in [("/metrics", 200), ("/", 403), ("/api/v1/locks", 403)] {
        let answer = get(Some(&monitor), &address, path).await.expect(path);
        assert_eq!(answer.status, status, "{path}: {answer:?}");
    }

    let handshakes = async || {
        let metrics = get(Some(&ops), &address, "/metrics").await;
        let metrics = metrics.expect("an answer");
        let mut lines = metrics.body.lines();
        let count = lines.find_map(|it| it.strip_prefix("lockd_tls_handshake_seconds_count "));
        count.expect("it is there").parse::<u64>().expect("a count")
    };
    let before = handshakes().await;
    let mut lockc = pair.lockc(&["status"]);
    lockc.args(ops.options()).output().expect("it runs");
    assert!(handshakes().await > before);
    let log = pair.log(0);
    assert!(!log.contains("panicked"), "{log}");
}

#[tokio::test]
async fn a_load_balancer_without_a_certificate_gets_the_health_checks_and_nothing_else() {
    let mut pair = Pair::new();
    let port = Reserved::tcp().expect("a free port");
    let address = port.addr().to_string();
    let admin = format!("--admin={}", address.replace(HOSTS[0], "0.0.0.0"));
    let identity = pair.ca.server(HOSTS[0]);
    pair.start(0, &identity, &[&admin]).await;
    pair.logs(0, "health checks").await;
    let anonymous = client(&identity, Oddity::HttpWithoutCertificate);
    for tls in [None, Some(anonymous)] {
        for (path, status) in [
            ("/livez", 200),
            ("/readyz", 503), // The server waits for its peer.
            ("/", 403),
            ("/whole", 403),
            ("/metrics", 403),
            ("/api/v1/locks", 403),
            ("/api/v1/events?/readyz", 403),
            ("/readyz/../metrics", 403),
        ] {
            let answer = get_with(tls.clone(), &address, path).await.expect(path);
            assert_eq!(answer.status, status, "{path}: {answer:?}");
        }
    }
}

#[tokio::test]
async fn under_a_policy_a_local_user_without_a_certificate_reads_no_names() {
    let mut pair = Pair::new();
    let port = Reserved::tcp().expect("a free port");
    let address = port.addr().to_string();
    fs::write(pair.path().join("access.toml"), POLICY).expect("a file");
    let admin = format!("--admin={address}");
    let identity = pair.ca.server(HOSTS[0]);
    let options = ["--alone", &admin, "--access=access.toml"];
    pair.start(0, &identity, &options).await;
    pair.logs(0, "health checks").await;
    let [ops, app] = ["ops", "app"].map(|name| pair.ca.client(name));
    let open = ["/livez", "/readyz", "/whole", "/metrics"];
    let closed = [
        "status",
        "locks",
        "jobs",
        "history",
        "events",
        "lock?name=a",
    ];
    let closed = closed.map(|it| format!("/api/v1/{it}"));
    for path in open.into_iter().chain(closed.iter().map(String::as_str)) {
        for (client, is_admin) in [(Some(&ops), true), (Some(&app), false), (None, false)] {
            let answer = get(client, &address, path).await.expect(path);
            let is_refused = answer.status == 403;
            let may = is_admin || open.contains(&path);
            assert_eq!(is_refused, !may, "{path}: {answer:?}");
        }
    }
    let page = get(None, &address, "/").await.expect("an answer");
    assert!(page.body.contains("ssh -L"), "{page:?}");
}
