//! The admin listener of real servers: health checks, metrics, the API, and who gets in.

#[cfg(target_os = "linux")]
mod clocks;
mod metrics;
mod probes;
mod single;
mod slow;
#[cfg(feature = "otel")]
mod traces;
