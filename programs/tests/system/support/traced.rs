//! A request that is part of a trace, as if its client used OpenTelemetry.

use lockservice::internals::config::MAX_FRAME_BYTES;
use lockservice::internals::rpc::{Checked, Purpose, client_transport, dial};
use lockservice::protocol::LockServiceClient;
use lockservice::transport::{Addr, SystemNetwork};
use lockservice::types::ClientId;
use tarpc::client::{Config, NewClient};
use tarpc::context;
use tarpc::trace::{SamplingDecision, SpanId, TraceId};

/// The trace of the requests.
pub(crate) const TRACE: u128 = 0x1234_5678_9abc_def0_0fed_cba9_8765_4321;

/// Opens a session at a server.
pub(crate) async fn open_session(address: &Addr) {
    let stream = dial(&SystemNetwork::default(), address, Purpose::Client).await;
    let transport = client_transport(stream.expect("it listens"), MAX_FRAME_BYTES);
    let NewClient { client, dispatch } = tarpc::client::new(Config::default(), transport);
    tokio::spawn(dispatch);
    let client = LockServiceClient::from(Checked::new(client));
    let mut context = context::current();
    context.trace_context.trace_id = TraceId::from(TRACE);
    context.trace_context.span_id = SpanId::from(7);
    context.trace_context.sampling_decision = SamplingDecision::Sampled;
    let opened = client.open_session(context, ClientId::random(), None);
    opened.await.expect("it answers").expect("a session");
}
