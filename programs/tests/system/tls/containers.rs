//! Servers that are reached under another name than their own, as in containers.

use std::assert_matches;
use std::fs;
use std::sync::Arc;

use lockservice::SystemNetwork;
use lockservice::internals::rpc::{Purpose, dial};
use lockservice::testkit::{Reserved, wait_until};

use super::certificates::{Identity, san};
use super::pair::{HOSTS, Pair, TIMEOUT};

#[tokio::test]
async fn the_health_check_of_the_image_needs_no_certificate_for_loopback() {
    for host in ["localhost", "127.0.0.3"] {
        let mut pair = Pair::new();
        let listen = pair.addresses[0].clone();
        pair.addresses[0] = listen.replace(HOSTS[0], host);
        let own = pair.ca.server(host);
        pair.start(0, &own, &["--listen", &listen]).await;
        let health = |identity: &Identity, args: &[&str]| {
            let mut lockc = pair.lockc(&["health"]);
            lockc.env("LOCK_LISTEN", listen.replace(HOSTS[0], "0.0.0.0"));
            lockc.args(identity.options()).args(args).assert()
        };
        let role = health(&own, &[]).get_output().stdout.clone();
        assert_matches!(&*role, b"starting\n" | b"primary\n", "{host}");
        // The health check still verifies the name in the server's certificate.
        health(&own, &[&listen]).code(69);
        health(&pair.ca.server("other.test"), &[]).code(69);
    }
}

#[tokio::test]
async fn the_health_check_needs_no_resolver_and_falls_back_to_the_advertised_address() {
    let mut pair = Pair::new();
    let listen = pair.addresses[0].clone();
    // No resolver knows this name.
    let name = "lockd-0.invalid";
    let own = pair
        .ca
        .issue(name, |it| it.subject_alt_names.push(san("localhost")));
    let at = |host| listen.replace(HOSTS[0], host);
    pair.addresses[0] = at("localhost");
    pair.start(0, &own, &["--listen", &listen]).await;
    let client = pair.ca.client("probe");
    let elsewhere = pair.addresses[1].clone();
    let other_port = Reserved::tcp().expect("a free port");
    for (identity, listen, advertise, code) in [
        (&own, at("0.0.0.0"), at(name), 1),
        (&own, at("[::]"), at(name), 1),
        (&own, String::new(), at("localhost"), 1),
        (&own, elsewhere.clone(), at("localhost"), 1),
        (&client, at("0.0.0.0"), at("localhost"), 1),
        // The server at the listen address is not the advertised server, which is down.
        (&own, at("0.0.0.0"), other_port.addr().to_string(), 69),
        (&own, elsewhere.clone(), elsewhere, 69),
    ] {
        let mut lockc = pair.lockc(&["health"]);
        lockc.envs([("LOCK_LISTEN", listen), ("LOCK_ADVERTISE", advertise)]);
        lockc.args(identity.options()).assert().code(code);
    }
}

#[tokio::test]
async fn server_certificates_can_have_the_name_of_a_service() {
    let mut pair = Pair::new();
    let dir = pair.path().join("made");
    for (names, code) in [("localhost:5100", 2), ("lockservice, localhost", 0)] {
        let mut lockc = pair.lockc(&["cert", "init", "--san", names]);
        lockc.arg(&dir).assert().code(code);
    }
    let identity = |name: &str| Identity {
        cert: dir.join(format!("{name}.pem")),
        key: dir.join(format!("{name}-key.pem")),
        ca: dir.join("ca.pem"),
    };
    pair.start(0, &identity(HOSTS[0]), &[]).await;
    pair.addresses[0] = pair.addresses[0].replace(HOSTS[0], "localhost");
    assert_eq!(pair.connect(&identity("client")), Ok(()));
}

#[tokio::test]
async fn a_full_server_with_a_policy_is_healthy_and_names_its_limit_and_who_fills_it() {
    let mut pair = Pair::new();
    let policy = "[[identity]]\nname = 'other'\nsan = ['other']";
    fs::write(pair.path().join("access.toml"), policy).expect("a file");
    let own = pair.ca.server(HOSTS[0]);
    let options = ["--alone", "--access=access.toml", "--max-connections=2"];
    pair.start(0, &own, &options).await;
    // The server closes the connections of clients when it gets its cluster id.
    let serves = async || pair.status(Some(&own))["serves"] == true;
    wait_until("it serves", TIMEOUT, serves).await;
    let client = pair.ca.client("client");
    let network = client.tls().over(Arc::new(SystemNetwork::default()));
    let address = pair.addresses[0].parse().expect("an address");
    let mut taken = Vec::new();
    wait_until("it is full", TIMEOUT, async || {
        taken.extend(dial(&*network, &address, Purpose::Client).await);
        taken.len() == 2
    })
    .await;
    let health = |identity: &Identity| {
        let mut lockc = pair.lockc(&["health", &pair.addresses[0]]);
        lockc.args(identity.options()).assert()
    };
    health(&own).success();
    health(&client).code(69);
    health(&pair.ca.server("other.test")).code(69);
    pair.logs(0, r#"most_connections="2 from 127.0.0.1""#).await;

    let names_limit = || {
        let status = pair.lockc(&["status"]).args(own.options()).output();
        let text = String::from_utf8(status.expect("lockc runs").stdout).expect("text");
        text.contains("A refuses new clients: `--max-connections` is reached, with 2 in use")
    };
    assert!(names_limit());
    drop(taken);
    wait_until("it has room", TIMEOUT, async || !names_limit()).await;
}
