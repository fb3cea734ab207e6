//! The command line of `lockc bench`.

use std::time::Duration;

use clap::{Args, value_parser};

use crate::options;

/// The options of `lockc bench`.
#[derive(Debug, Args)]
pub(in crate::lockc) struct BenchOptions {
    /// Acquire and release owned locks, instead of locking and unlocking
    #[arg(long)]
    pub(super) owned: bool,
    /// Let all wait for one owned lock; count its grants, and the time waited for each
    #[arg(long)]
    pub(super) contended: bool,
    /// Number of clerks, each with its own connection
    #[arg(
        long,
        value_name = "N",
        default_value_t = 1,
        value_parser = value_parser!(u32).range(1..=10_000)
    )]
    pub(super) clerks: u32,
    /// Number of calls that each clerk has in flight
    #[arg(
        long,
        value_name = "N",
        default_value_t = 1,
        value_parser = value_parser!(u32).range(1..=4_096)
    )]
    pub(super) in_flight: u32,
    /// How long to measure
    #[arg(
        long,
        value_name = "DURATION",
        default_value = "5s",
        value_parser = options::duration,
        allow_hyphen_values = true
    )]
    pub(super) duration: Duration,
    /// How long to load the servers before measuring
    #[arg(
        long,
        value_name = "DURATION",
        default_value = "1s",
        value_parser = options::duration,
        allow_hyphen_values = true
    )]
    pub(super) warm_up: Duration,
    /// Print JSON, with latencies in microseconds
    #[arg(long)]
    pub(super) json: bool,
}
