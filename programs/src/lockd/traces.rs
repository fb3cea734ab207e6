//! Sends traces to an OpenTelemetry collector.
//!
//! Each request has a span in the trace of its client. Only traces that clients have begun are
//! sent: what the servers say to each other would be far more.

use std::env;
use std::sync::OnceLock;
use std::time::Duration;

use hyper::Uri;
use opentelemetry::trace::TracerProvider as _;
use opentelemetry_otlp::{ExporterBuildError, SpanExporter, WithExportConfig as _};
use opentelemetry_sdk::Resource;
use opentelemetry_sdk::trace::{Sampler, SdkTracerProvider};
use tracing::Level;
use tracing_subscriber::filter::Targets;
use tracing_subscriber::{Layer, Registry};

/// The standard variables that name the collector, by precedence, and the path that each omits.
const ENDPOINTS: [(&str, Option<&str>); 2] = [
    ("OTEL_EXPORTER_OTLP_TRACES_ENDPOINT", None),
    ("OTEL_EXPORTER_OTLP_ENDPOINT", Some("/v1/traces")),
];

/// How long the last traces may delay the end of the process.
const LONGEST_FLUSH: Duration = Duration::from_secs(1);

static PROVIDER: OnceLock<SdkTracerProvider> = OnceLock::new();

/// Why no traces can be sent.
#[derive(Debug, thiserror::Error)]
pub(super) enum TraceError {
    /// The URL is not shown, as it may have a password.
    #[error(
        "{0} must be an http:// URL, such as http://127.0.0.1:4318: for https, send traces through \
         a local collector"
    )]
    Endpoint(&'static str),
    #[error("cannot send traces: {0}")]
    Exporter(#[from] ExporterBuildError),
}

/// Returns the URL for traces, if the environment names a collector.
pub(super) fn endpoint() -> Result<Option<String>, TraceError> {
    let set = |(name, path)| Some((name, variable(name)?, path));
    let Some((name, mut url, path)) = ENDPOINTS.into_iter().find_map(set) else {
        return Ok(None);
    };
    if let Some(path) = path {
        url = [url.trim_end_matches('/'), path].concat();
    }
    match url.parse::<Uri>() {
        Ok(parsed) if parsed.scheme_str() == Some("http") => Ok(Some(url)),
        _ => Err(TraceError::Endpoint(name)),
    }
}

#[expect(
    clippy::disallowed_methods,
    reason = "the library reads these variables too, and others"
)]
fn variable(name: &str) -> Option<String> {
    let value = env::var_os(name)?.to_string_lossy().trim().to_owned();
    (!value.is_empty()).then_some(value)
}

/// Makes the layer that sends traces, if the environment names a collector.
pub(super) fn layer() -> Result<Option<Box<dyn Layer<Registry> + Send + Sync>>, TraceError> {
    let Some(url) = endpoint()? else {
        return Ok(None);
    };
    let exporter = SpanExporter::builder()
        .with_http()
        .with_endpoint(url)
        .build()?;
    let resource = match variable("OTEL_SERVICE_NAME") {
        Some(_) => Resource::builder(), // The builder reads the variable itself.
        None => Resource::builder().with_service_name("lockd"),
    };
    let provider = SdkTracerProvider::builder()
        .with_batch_exporter(exporter)
        .with_sampler(Sampler::ParentBased(Box::new(Sampler::AlwaysOff)))
        .with_resource(resource.build())
        .build();
    let tracer = provider.tracer("lockd");
    let _ = PROVIDER.set(provider);
    let requests = Targets::new().with_target("tarpc", Level::INFO);
    let layer = tracing_opentelemetry::layer().with_tracer(tracer);
    Ok(Some(layer.with_filter(requests).boxed()))
}

/// Sends the last traces.
pub(super) fn end() {
    if let Some(provider) = PROVIDER.get() {
        let _ = provider.shutdown_with_timeout(LONGEST_FLUSH);
    }
}
