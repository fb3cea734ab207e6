//! Reads the configuration file again on SIGHUP.

use std::future::pending;

use tokio::signal::unix::Signal;
use tokio::task::spawn_blocking;

use super::file::ConfigFile;
use super::parse;
use crate::lockd::args::Cli;
use crate::lockd::logs;
use crate::lockd::reload::{RELOADS, hang_ups};
use crate::usage::summary;

/// The option that applies at once.
const FILTER: &str = "log-filter";

/// Applies what can change while a server runs, and names the rest, for as long as it is polled.
/// SIGHUP is caught from the call on.
pub(in crate::lockd) fn keep_current(cli: &Cli) -> impl Future<Output = ()> {
    let file = cli.config.file.as_ref();
    // A server lives on though there is nothing to read again. `lockd dev` ends with its terminal.
    let hang_ups = (file.is_some() || !cli.is_dev()).then(hang_ups);
    reload_on(file.zip(hang_ups.flatten()))
}

async fn reload_on(started: Option<(&ConfigFile, Signal)>) {
    let Some((started, mut hang_ups)) = started else {
        return pending().await;
    };
    while hang_ups.recv().await.is_some() {
        // A disk that hangs does not stop the server. Options and variables still take precedence.
        let parsed = spawn_blocking(parse).await.expect("it does not panic");
        let now = match parsed {
            Ok(now) => now,
            Err(error) => {
                RELOADS.add("refused");
                tracing::error!("the configuration was not reloaded: {}", summary(&error));
                continue;
            }
        };
        let file = now.config.file.iter();
        let mut changed: Vec<_> = file.flat_map(|file| started.differences(file)).collect();
        changed.retain(|key| *key != FILTER);
        if !changed.is_empty() {
            let changed = changed.join(", ");
            tracing::warn!("changes in the configuration take effect at the next start: {changed}");
        }
        if logs::set_filter(&now.logs.log_filter) {
            RELOADS.add("applied");
            tracing::info!("the log filter is now {}", now.logs.log_filter);
        }
    }
}
