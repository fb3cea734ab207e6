//! What servers prove to each other.

mod authorization;

use std::future::pending;

use lockservice::{Server, ServerId};
use rcgen::ExtendedKeyUsagePurpose::ClientAuth;

use super::certificates::{Ca, Identity, san};
use super::pair::{HOSTS, Pair};

/// Expects that no pair forms while the second server has the certificate `wrong`. Neither server
/// then knows the state of the other, so neither serves.
///
/// `clients`: the CA of the clients, if it is not that of the servers.
async fn assert_no_pair(mut pair: Pair, wrong: Identity, clients: Option<&Ca>) {
    let peer_ca = format!("--tls-peer-ca={}", pair.ca.pem.display());
    let clients = clients.unwrap_or(&pair.ca);
    let client = clients.client("app").trusting(&pair.ca);
    let servers = HOSTS.map(|host| pair.ca.server(host).trusting(clients));
    pair.start(0, &servers[0], &[&peer_ca]).await;
    // The impostor runs in this process, because `lockd` would refuse to start with some of the
    // wrong certificates.
    let addresses = pair.addresses.join(",").parse().expect("a pair");
    let impostor = Server::builder(addresses, ServerId::B)
        .tls(wrong.tls())
        .bind()
        .await
        .expect("a free port");
    let impostor = tokio::spawn(impostor.run(pending()));
    pair.wait_until_apart(&client).await;
    let why = "not authorized as a peer";
    pair.logs(0, why).await;
    let (code, said) = pair.lock(&client, "x");
    assert_eq!(code, Some(69), "{said}");

    impostor.abort();
    let ended = impostor.await;
    assert!(ended.is_err_and(|error| error.is_cancelled()));
    pair.start(1, &servers[1], &[&peer_ca]).await;
    pair.wait_until_whole(Some(&client)).await;
    assert_eq!(pair.lock(&client, "x"), (Some(0), String::new()));
}

#[tokio::test]
async fn a_peer_with_a_client_certificate_is_refused() {
    let pair = Pair::new();
    let client = pair.ca.issue("client", |it| {
        it.subject_alt_names = vec![san(HOSTS[1])];
        it.extended_key_usages = vec![ClientAuth];
    });
    assert_no_pair(pair, client, None).await;
}

#[tokio::test]
async fn a_peer_with_the_certificate_of_another_host_is_refused() {
    let pair = Pair::new();
    let first = pair.ca.server(HOSTS[0]);
    assert_no_pair(pair, first, None).await;
}

#[tokio::test]
async fn a_peer_with_a_certificate_from_the_client_ca_is_refused() {
    let pair = Pair::new();
    let clients = Ca::new(pair.path(), "clients");
    let stranger = clients.server(HOSTS[1]).trusting(&pair.ca);
    assert_no_pair(pair, stranger, Some(&clients)).await;
}

#[tokio::test]
async fn a_server_certificate_also_authenticates_a_client() {
    let pair = Pair::whole().await;
    let server = pair.ca.server(HOSTS[1]);
    assert_eq!(pair.lock(&server, "x"), (Some(0), String::new()));
}
