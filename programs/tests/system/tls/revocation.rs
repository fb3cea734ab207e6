//! Several CRLs, intermediate CAs and re-keyed CAs.

use std::fs;

use rcgen::DnType;

use super::certificates::{Ca, Identity, numbered, text};
use super::check::check;
use super::pair::{HOSTS, Pair};
use super::reload::RELOADED;

/// Writes a file with a CRL for each CA and serial number. Returns the option that names it.
fn crls(pair: &Pair, revoked: &[(&Ca, u64)]) -> String {
    let lists = revoked.iter().map(|(ca, serial)| text(&ca.revoke(*serial)));
    let path = pair.path().join("all.crl");
    fs::write(&path, lists.collect::<String>()).expect("a file");
    format!("--tls-crl={}", path.display())
}

#[track_caller]
fn is_revoked(pair: &Pair, client: &Identity) -> bool {
    let Err(said) = pair.connect(&client.trusting(&pair.ca)) else {
        return false;
    };
    assert!(said.contains("it was revoked"), "{said}");
    true
}

/// Which of the serial numbers 7, 8 and 9 of a CA are revoked.
fn revoked(pair: &Pair, ca: &Ca) -> Vec<u64> {
    let is_revoked = |serial: &u64| is_revoked(pair, &ca.issue("app", numbered(*serial)));
    (7..=9).filter(is_revoked).collect()
}

#[tokio::test]
async fn every_crl_of_an_issuer_counts() {
    let mut pair = Pair::new();
    let below = pair.ca.intermediate("below", |_| {});
    let option = crls(
        &pair,
        &[(&pair.ca, 7), (&below, 8), (&pair.ca, 8), (&below, 9)],
    );
    pair.start(0, &pair.ca.server(HOSTS[0]), &[&option]).await;
    assert_eq!(revoked(&pair, &pair.ca), [7, 8]);
    assert_eq!(revoked(&pair, &below), [8, 9]);
}

#[tokio::test]
async fn clients_of_a_revoked_intermediate_are_refused_even_if_it_is_in_the_ca_file() {
    let mut pair = Pair::new();
    let bad = pair.ca.intermediate("bad", numbered(7));
    let good = pair.ca.intermediate("good", numbered(8));
    let lower = bad.intermediate("lower", |_| {});
    let option = crls(&pair, &[(&pair.ca, 7)]);
    let server = pair.ca.server(HOSTS[0]);
    for server in [&server, &server.also_trusting(&bad).also_trusting(&lower)] {
        pair.start(0, server, &[&option]).await;
        let revoked = [&bad, &lower, &good].map(|ca| is_revoked(&pair, &ca.client("app")));
        assert_eq!(revoked, [true, true, false]);
    }
}

#[tokio::test]
async fn the_crls_of_a_rekeyed_ca_apply_to_both_keys() {
    let mut pair = Pair::new();
    let next = Ca::create(pair.path(), "next", None, |it| {
        it.distinguished_name.push(DnType::CommonName, "ca");
    });
    let option = crls(&pair, &[(&pair.ca, 7), (&next, 8)]);
    let server = pair.ca.server(HOSTS[0]);
    pair.start(0, &server.also_trusting(&next), &[&option])
        .await;
    assert_eq!([&pair.ca, &next].map(|ca| revoked(&pair, ca)), [[7, 8]; 2]);
    let (code, said) = check(&pair, &server, &[&option]);
    assert_eq!(code, Some(0), "the CRL of a retired key may stay: {said}");

    crls(&pair, &[(&next, 9)]);
    pair.reload(0, RELOADED).await;
    assert_eq!([&pair.ca, &next].map(|ca| revoked(&pair, ca)), [[9], [9]]);

    let (code, said) = check(&pair, &server, &[&option]);
    assert!(code == Some(2) && said.contains("signature"), "{said}");
}

#[tokio::test]
async fn a_server_does_not_dial_a_peer_whose_intermediate_is_revoked() {
    let mut pair = Pair::new();
    let second = pair.ca.intermediate("bad", numbered(7)).server(HOSTS[1]);
    pair.start(1, &second.trusting(&pair.ca), &[]).await;
    let option = crls(&pair, &[(&pair.ca, 7)]);
    let (_, said) = check(&pair, &pair.ca.server(HOSTS[0]), &[&option]);
    assert!(said.contains("certificate was revoked"), "{said}");
}

#[tokio::test]
async fn a_crl_that_revokes_the_server_itself_still_applies_to_its_clients() {
    let mut pair = Pair::new();
    let server = pair.ca.issue(HOSTS[0], numbered(1));
    let option = crls(&pair, &[(&pair.ca, 7)]);
    pair.start(0, &server, &[&option]).await;
    crls(&pair, &[(&pair.ca, 1), (&pair.ca, 8)]);
    pair.reload(0, RELOADED).await;
    assert_eq!(revoked(&pair, &pair.ca), [8]);
    pair.logs(0, "has expired or was revoked").await;
    let (code, said) = check(&pair, &server, &[&option]);
    assert!(code == Some(2) && said.contains("was revoked"), "{said}");
}
