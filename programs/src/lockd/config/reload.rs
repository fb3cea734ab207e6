//! Reads the configuration file again on SIGHUP.

use std::future::pending;

use tokio::signal::unix::Signal;
use tokio::task::spawn_blocking;

use super::file::ConfigFile;
use super::parse;
use crate::lockd::args::Cli;
use crate::lockd::logs;
use crate::lockd::reload::{NEXT_START, RELOADS, hang_ups};
use crate::usage::summary;

/// The option that applies at once.
const FILTER: &str = "log-filter";

/// Reloads the file on each SIGHUP, for as long as the future is polled. Applies the options that
/// can change at run time, and logs those that need a restart. SIGHUP is caught as soon as this
/// function is called.
pub(in crate::lockd) fn keep_current(cli: &Cli) -> impl Future<Output = ()> {
    let file = cli.config.file.as_ref();
    // A server catches SIGHUP even without a configuration file, so that the signal does not kill
    // it. `lockd dev` without a file does not catch it here, so that it exits with its terminal
    // unless it has certificates to reload.
    let hang_ups = (file.is_some() || !cli.is_dev()).then(hang_ups);
    reload_on(file.zip(hang_ups.flatten()))
}

async fn reload_on(started: Option<(&ConfigFile, Signal)>) {
    let Some((started, mut hang_ups)) = started else {
        return pending().await;
    };
    while hang_ups.recv().await.is_some() {
        // The file is read on a blocking thread, so that a hung disk does not stall the server.
        // Options and environment variables still take precedence over the file.
        let parsed = spawn_blocking(parse).await.expect("it does not panic");
        let now = match parsed {
            Ok(now) => now,
            Err(error) => {
                RELOADS.add("refused");
                let error = summary(&error);
                tracing::error!("the configuration was not reloaded: {error} ({NEXT_START})");
                continue;
            }
        };
        let file = now.config.file.iter();
        let mut changed: Vec<_> = file.flat_map(|file| started.differences(file)).collect();
        changed.retain(|key| *key != FILTER);
        if !changed.is_empty() {
            let changed = changed.join(", ");
            tracing::warn!(
                "changes in the configuration take effect at the next start: {changed}; before \
                 it, run `lockd check`, and wait until `lockc status` says whole"
            );
        }
        if logs::set_filter(&now.logs.log_filter) {
            RELOADS.add("applied");
            tracing::info!("the log filter is now {}", now.logs.log_filter);
        }
    }
}
