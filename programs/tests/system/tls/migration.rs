//! A pair changes to TLS, and to other certificates, while clients use it.

use std::fs;

use super::certificates::{Ca, Identity};
use super::pair::{HOSTS, Pair};
use super::reload::RELOADED;
use super::torture::Torture;

/// Restarts both servers with another mode, one after the other.
async fn change_to(
    pair: &mut Pair,
    mode: &str,
    servers: &[Identity; 2],
    client: Option<&Identity>,
) {
    for (server, identity) in servers.iter().enumerate() {
        pair.terminate(server).await;
        pair.start(server, identity, &["--tls", mode]).await;
        pair.wait_until_whole(client).await;
    }
}

#[tokio::test]
#[ignore = "takes long: `.ci/run exhaustive` runs it"]
async fn a_pair_changes_to_tls_under_torture() {
    let mut pair = Pair::new();
    let identities = HOSTS.map(|host| pair.ca.server(host));
    let client = pair.ca.client("app");
    for server in 0..2 {
        pair.start_with(server, &[]).await;
    }
    pair.wait_until_whole(None).await;

    let plaintext = Torture::start(&pair.addresses, pair.path(), None).await;
    change_to(&mut pair, "allow", &identities, None).await;
    let tls = Torture::start(&pair.addresses, pair.path(), Some(&client)).await;
    change_to(&mut pair, "prefer", &identities, None).await;
    plaintext.end().await;
    change_to(&mut pair, "require", &identities, Some(&client)).await;
    tls.is_served().await;
    tls.end().await;
}

/// Servers and clients get new certificates of the same CA, then of another one.
#[tokio::test]
#[ignore = "takes long: `.ci/run exhaustive` runs it"]
async fn certificates_and_their_ca_are_replaced_under_torture() {
    let pair = Pair::whole().await;
    let client = pair.ca.client("app");
    let torture = Torture::start(&pair.addresses, pair.path(), Some(&client)).await;
    let next = Ca::new(pair.path(), "next");
    let reload = async || {
        for server in [0, 1] {
            pair.reload(server, RELOADED).await;
        }
        torture.is_served().await;
    };

    // The new certificates overwrite the files of the old ones.
    let servers = HOSTS.map(|host| pair.ca.server(host));
    pair.ca.client("app");
    reload().await;

    let old = fs::read_to_string(&pair.ca.pem).expect("text");
    let new = fs::read_to_string(&next.pem).expect("text");
    fs::write(&pair.ca.pem, [&*old, &*new].concat()).expect("a file");
    reload().await;
    for (host, server) in HOSTS.iter().zip(&servers) {
        next.server(host).replace(server);
    }
    next.client("app").replace(&client);
    reload().await;
    fs::write(&pair.ca.pem, new).expect("a file");
    reload().await;
    pair.logs(0, "its certificate is not valid now").await;
    torture.end().await;
}
