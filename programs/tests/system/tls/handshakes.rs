//! Many clients connect at once, as after a failure of the network.

use std::sync::Arc;

use futures::future::ready;
use futures::{StreamExt as _, stream};
use lockservice::Addr;
use lockservice::internals::rpc::{Purpose, dial};
use lockservice::transport::SystemNetwork;
use rustls::NamedGroup;
use rustls::server::Acceptor;
use tokio::net::TcpListener;
use tokio_rustls::LazyConfigAcceptor;

use super::pair::Pair;
use super::torture::Torture;
use crate::support::edition;

/// How many connect at a time.
const AT_ONCE: usize = 256;

#[tokio::test]
#[ignore = "takes long: `.ci/run exhaustive` runs it"]
async fn thousands_of_handshakes_cause_no_failover() {
    let pair = Pair::whole().await;
    let client = pair.ca.client("app");
    let view = || pair.status(Some(&client))["servers"][0]["view"].clone();
    let before = view();
    let torture = Torture::start(&pair.addresses, pair.path(), Some(&client)).await;
    let tls = client.tls();
    let network = tls.over(Arc::new(SystemNetwork::default()));
    let primary: Addr = pair.addresses[0].parse().expect("an address");
    // A handshake that takes too long is aborted, and its client tries again.
    let connect = async |_| while dial(&*network, &primary, Purpose::Client).await.is_err() {};
    let clients = stream::iter(0..edition::rounds(150, 10_000)).map(connect);
    clients.buffer_unordered(AT_ONCE).for_each(ready).await;
    torture.is_served().await;
    torture.end().await;
    assert_eq!(view(), before);
}

#[tokio::test]
async fn a_client_offers_only_cheap_key_exchanges() {
    let pair = Pair::whole().await;
    let network = pair
        .ca
        .client("app")
        .tls()
        .over(Arc::new(SystemNetwork::default()));
    let listener = TcpListener::bind("127.0.0.1:0").await.expect("a free port");
    let address = listener.local_addr().expect("it is bound").into();
    tokio::spawn(async move { network.connect(&address).await });
    let (stream, _) = listener.accept().await.expect("it dials");
    let begun = LazyConfigAcceptor::new(Acceptor::default(), stream).await;
    let begun = begun.expect("a client hello");
    let expected = [NamedGroup::X25519, NamedGroup::secp256r1];
    assert_eq!(begun.client_hello().named_groups(), Some(&expected[..]));
}
