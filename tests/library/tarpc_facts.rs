//! What this crate relies on in tarpc, or guards against. If an upgrade changes one of these facts,
//! a test fails; then review the code that the test names.

use std::assert_matches;
use std::time::{Duration, Instant};

use futures::{FutureExt, SinkExt, StreamExt};
use lockservice::internals::rpc;
use lockservice::internals::rpc::ServerTransport;
use lockservice::transport::Stream;
use tarpc::client::{Config, RpcError};
use tarpc::server::{self, BaseChannel, Channel};
use tarpc::{ClientMessage, context};
use tokio::io::{AsyncWriteExt, DuplexStream, duplex};
use tokio::sync::oneshot;

type Client = tarpc::client::Channel<u64, u64>;

fn client_on(stream: DuplexStream) -> Client {
    let transport = rpc::client_transport(Stream::new(stream), 1024);
    tarpc::client::new(Config::default(), transport).spawn()
}

fn channel_on(stream: DuplexStream) -> BaseChannel<u64, u64, ServerTransport<u64, u64>> {
    BaseChannel::with_defaults(rpc::server_transport(Stream::new(stream), 1024))
}

fn within(wait: Duration) -> context::Context {
    let mut context = context::current();
    context.deadline = Instant::now() + wait;
    context
}

/// `rpc/codec.rs` keeps such requests from tarpc.
#[test]
fn decoding_a_deadline_beyond_the_clock_panics() {
    let trace = ([0_u8; 16], 0_u64, 1_u32);
    let request = (0_u32, Duration::from_secs(u64::MAX), trace, 7_u64, 1_u64);
    let bytes = postcard::to_vec(&request).expect("it encodes");
    let decoded = std::panic::catch_unwind(|| postcard::from_bytes::<ClientMessage<u64>>(&bytes));
    decoded.expect_err("refused");
}

/// `rpc/codec.rs` prevents this at servers. The clerk must not pass a timeout of years to tarpc.
#[tokio::test]
async fn a_deadline_of_years_panics_the_task_that_reads_it() {
    let (mut client, server) = tarpc::transport::channel::unbounded();
    let mut server = BaseChannel::<u64, u64, _>::with_defaults(server);
    let century = Duration::from_hours(100 * 365 * 24);
    let trace = ([0_u8; 16], 0_u64, 1_u32);
    let bytes = postcard::to_vec(&(0_u32, century, trace, 7_u64, 1_u64)).expect("it encodes");
    let request: ClientMessage<u64> = postcard::from_bytes(&bytes).expect("it decodes");
    client.send(request).await.expect("sent");
    assert!(
        tokio::spawn(async move { server.next().await })
            .await
            .is_err_and(|e| e.is_panic())
    );
}

/// The clerk treats each of these errors as "may have happened".
#[tokio::test]
async fn a_closed_connection_is_a_shutdown() {
    let (near, far) = duplex(1024);
    let client = client_on(near);
    let mut server = channel_on(far);
    let closes = async {
        server
            .next()
            .await
            .expect("a request")
            .expect("well-formed");
        drop(server);
    };
    let (result, ()) = tokio::join!(client.call(context::current(), 1), closes);
    assert_matches!(result, Err(RpcError::Shutdown));
}

#[tokio::test]
async fn garbage_from_a_server_is_a_channel_error() {
    let (near, mut far) = duplex(1024);
    let client = client_on(near);
    far.write_all(&[0, 0, 0, 1, 0xff]).await.expect("sent");
    let result = client.call(context::current(), 1).await;
    assert_matches!(result, Err(RpcError::Channel(_)));
}

#[tokio::test(start_paused = true)]
async fn silence_is_a_deadline_exceeded() {
    let (near, _far) = duplex(1024);
    let result = client_on(near)
        .call(within(Duration::from_secs(1)), 1)
        .await;
    assert_matches!(result, Err(RpcError::DeadlineExceeded));
}

/// The clerk treats only this text as "certainly not executed", as the kind of a server's error is
/// lost on the way.
#[tokio::test]
async fn a_request_over_the_limit_is_a_server_error() {
    let (near, far) = duplex(1024);
    let client = client_on(near);
    let (_never, wait) = oneshot::channel::<()>();
    let wait = wait.map(|_| ()).shared();
    let handler = server::serve(move |_, n: u64| wait.clone().map(move |()| Ok(n)));
    let calls = channel_on(far).max_concurrent_requests(1).execute(handler);
    tokio::spawn(calls.for_each(async |call| {
        tokio::spawn(call);
    }));
    let first = client.call(context::current(), 1);
    let second = client.call(context::current(), 2);
    let result = futures::future::select(Box::pin(first), Box::pin(second)).await;
    let (result, _) = result.factor_first();
    let Err(RpcError::Server(error)) = result else {
        panic!("{result:?}")
    };
    assert_eq!(error.detail, "server throttled the request.");
    assert_ne!(
        error.kind,
        std::io::ErrorKind::WouldBlock,
        "the kind that was sent"
    );
}
