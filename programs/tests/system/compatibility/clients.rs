//! The clients of 0.17.0 work against this build's servers.
//!
//! `scripts/upgrade` runs the real ones.

use std::collections::BTreeSet;

use lockservice::internals::config::MAX_FRAME_BYTES;
use lockservice::internals::rpc::client_transport;
use lockservice::protocol::LockServiceClient;
use lockservice::types::ClientId;
use lockservice::{Network as _, SystemNetwork};
use tarpc::{client, context};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};

use super::release::Release;
use crate::support::group::Group;

/// Another test compares `tests/formats.txt` with the code.
#[test]
fn every_message_of_a_released_client_keeps_its_format() {
    let formats = include_str!("../../../../tests/formats.txt");
    let formats: BTreeSet<_> = formats.lines().collect();
    for line in Release::PROMISED.fixture("messages.txt").lines() {
        assert!(formats.contains(line), "released clients need `{line}`");
    }
}

#[tokio::test]
async fn a_released_client_is_served() {
    for mut group in [Group::pair(), Group::cluster()] {
        group.start_all().await;
        let address = group.servers().addresses()[0].clone();
        let hex = Release::PROMISED.fixture("preface.txt");
        let byte = |at: usize| u8::from_str_radix(&hex[2 * at..][..2], 16).expect("hex");
        let preface: Vec<_> = (0..hex.len() / 2).map(byte).collect();
        let stream = SystemNetwork::default().connect(&address).await;
        let mut stream = stream.expect("it listens");
        stream.write_all(&preface).await.expect("it is read");

        let mut reply = [0; 11];
        stream.read_exact(&mut reply).await.expect("a reply");
        let magic_and_version = &preface[..10];
        let welcome = &[0][..];
        assert_eq!(reply.split_at(10), (magic_and_version, welcome));
        stream.read_u64().await.expect("the id of its cluster");

        let transport = client_transport(stream, MAX_FRAME_BYTES);
        let server = LockServiceClient::new(client::Config::default(), transport).spawn();
        let opened = server.open_session(context::current(), ClientId::from_u128(1), None);
        opened.await.expect("a reply").expect("a session");
    }
}
