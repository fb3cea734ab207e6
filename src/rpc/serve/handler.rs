//! Runs the handler of one message, within its deadline and its trace.

use std::io;
use std::panic::AssertUnwindSafe;
use std::time::{Instant, SystemTime};

use futures::FutureExt as _;
use futures::future::{AbortRegistration, Abortable};
use opentelemetry::trace::{SpanContext, TraceContextExt as _, TraceState};
use tarpc::server::Serve;
use tarpc::{Request, RequestName, ServerError, trace};
use tokio::time::timeout;
use tracing::{Instrument as _, Span};
use tracing_opentelemetry::OpenTelemetrySpanExt as _;

/// Returns none if the message is `cancelled`, or its deadline passes. A panic is answered at once.
pub(super) fn execute<S: Serve>(
    serve: S,
    mut request: Request<S::Req>,
    cancelled: AbortRegistration,
) -> impl Future<Output = Option<Result<S::Resp, ServerError>>> {
    let span = continue_trace(&mut request);
    tracing::debug!(parent: &span, "received a request");
    let limit = request.context.deadline - Instant::now();
    let handler = AssertUnwindSafe(serve.serve(request.context, request.message)).catch_unwind();
    timeout(limit, Abortable::new(handler, cancelled))
        .map(|served| Some(served.ok()?.ok()?.unwrap_or_else(|_| Err(panicked()))))
        .inspect(|reply| tracing::debug!(is_answered = reply.is_some(), "finished a request"))
        .instrument(span)
}

/// Makes the server's span, with the names that users of tarpc filter by, as a child of the
/// client's.
fn continue_trace(request: &mut Request<impl RequestName>) -> Span {
    let context = &mut request.context.trace_context;
    let deadline = request.context.deadline;
    let span = tracing::info_span!(
        target: "tarpc::server",
        "RPC",
        otel.kind = "server",
        otel.name = request.message.name(),
        rpc.trace_id = %context.trace_id,
        rpc.deadline = %humantime::format_rfc3339(SystemTime::now() + (deadline - Instant::now())),
    );
    if !span.is_disabled() {
        let trace = context.trace_id.into();
        let id = context.span_id.into();
        let flags = context.sampling_decision.into();
        let client = SpanContext::new(trace, id, flags, true, TraceState::NONE);
        // Setting the parent and converting the span both fail unless traces are recorded.
        let _ = span.set_parent(opentelemetry::Context::new().with_remote_span_context(client));
        *context = trace::Context::try_from(&span).unwrap_or(*context);
    }
    span
}

fn panicked() -> ServerError {
    tracing::error!("a handler panicked; its caller gets an error");
    let detail = "the handler of this request panicked".to_owned();
    ServerError::new(io::ErrorKind::Other, detail)
}
