//! The command line of `lockc torture`.

use std::path::PathBuf;
use std::time::Duration;

use clap::{Args, value_parser};

use crate::options;

/// The options of `lockc torture`.
#[derive(Debug, Args)]
pub(in crate::lockc) struct TortureOptions {
    /// Number of clerks, each with its own connections
    #[arg(
        long,
        value_name = "N",
        default_value_t = 8,
        value_parser = value_parser!(u32).range(1..=10_000)
    )]
    pub(super) clerks: u32,
    /// Number of calls that each clerk has in flight
    #[arg(
        long,
        value_name = "N",
        default_value_t = 4,
        value_parser = value_parser!(u32).range(1..=1_000)
    )]
    pub(super) in_flight: u32,
    /// Number of locks; up to four of them are hot, and get half of the calls
    #[arg(
        long,
        value_name = "N",
        default_value_t = 64,
        value_parser = value_parser!(u32).range(1..=1_000_000)
    )]
    pub(super) locks: u32,
    /// Number of further clerks that acquire owned locks
    ///
    /// They use three locks, and check that nobody else holds the same one; the third lock has two
    /// permits, so one other may. Now and then they break a lock.
    #[arg(
        long,
        value_name = "N",
        default_value_t = 4,
        value_parser = value_parser!(u32).range(0..=1_000)
    )]
    pub(super) owners: u32,
    /// The lease of their sessions; with the default, some are lost while a server hangs
    #[arg(
        long,
        value_name = "DURATION",
        default_value = "2s",
        value_parser = options::lease,
        allow_hyphen_values = true
    )]
    pub(super) lease: humantime::Duration,
    /// How long to run
    #[arg(
        long,
        value_name = "DURATION",
        default_value = "10s",
        value_parser = options::duration,
        allow_hyphen_values = true
    )]
    pub(super) duration: Duration,
    /// Prefix of the lock names; a unique part follows
    #[arg(long, value_name = "TEXT", default_value = "lockc-torture")]
    pub(super) prefix: String,
    /// The seed of the random calls; the default is random, and is printed
    #[arg(long, value_name = "NUMBER")]
    pub(super) seed: Option<u64>,
    /// Where to write the history of a violation
    #[arg(long, value_name = "FILE", default_value = "lockc-torture.history")]
    pub(super) history: PathBuf,
    /// Print JSON, with latencies in microseconds
    ///
    /// The fields include `verdict`, `answered`, `failed`, `calls_per_second`, `latency_us` and
    /// `longest_gap_us`, the longest time without an answer. The verdict is `violated` if an answer
    /// was wrong.
    #[arg(long)]
    pub(super) json: bool,
}
