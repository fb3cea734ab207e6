//! `lockc watch`: prints changes until it is interrupted.

use futures::{StreamExt as _, stream};
use serde_json::to_string;

use super::changes::{ChangeView, Sentence};
use super::options::WatchOptions;
use crate::exit::{Exit, complain};
use crate::lockc::lazy_client::LazyClient;
use crate::output::answer::{self, Unwritten};
use crate::signals::StopSignals;
use lockservice::clerk::InspectError;
use lockservice::clerk::WatchEvent;

/// How many events to print by one write, if they are ready.
const EVENTS_PER_WRITE: usize = 1_024;

/// Watches until it is interrupted, or the reader of its output has gone.
pub(in crate::lockc) async fn watch(mut client: LazyClient, options: &WatchOptions) -> Exit {
    let exit = until_interrupted(print_changes(&mut client, options)).await;
    client.close().await;
    exit
}

/// Runs `print` until it ends, a signal comes, or the reader of the output has gone.
pub(super) async fn until_interrupted(print: impl Future<Output = Exit>) -> Exit {
    let mut signals = match StopSignals::catch_with_hang_up() {
        Ok(signals) => signals,
        Err(error) => {
            complain("lockc", &format!("cannot catch signals: {error}"));
            return Exit::Internal;
        }
    };
    tokio::select! {
        biased;
        _ = signals.next() => Exit::Yes,
        exit = print => exit,
        () = answer::reader_gone() => Exit::Yes,
    }
}

/// Prints changes until they cannot be written, or the first inspection fails.
async fn print_changes(client: &mut LazyClient, options: &WatchOptions) -> Exit {
    let begun = client.watch(&options.prefix, options.every).await;
    let (watch, held) = match begun {
        Ok(begun) => begun,
        Err(failure) => return failure.report(),
    };
    let held = stream::iter(held).map(|change| Ok(WatchEvent::Change(change)));
    let mut events = held.chain(watch).ready_chunks(EVENTS_PER_WRITE);
    while let Some(events) = events.next().await {
        if let Err(unwritten) = print(events, options).await {
            return unwritten.end("lockc", Exit::Yes);
        }
    }
    // The stream of a watch ends only if its clerk is closed.
    Exit::Internal
}

async fn print(
    events: Vec<Result<WatchEvent, InspectError>>,
    options: &WatchOptions,
) -> Result<(), Unwritten> {
    let mut lines = String::new();
    for event in events {
        let line = match (event, options.json) {
            (Ok(WatchEvent::Change(change)), true) => to_string(&ChangeView::new(&change))?,
            (Ok(WatchEvent::Change(change)), false) => Sentence(&change).to_string(),
            (Ok(WatchEvent::Missed), true) => to_string(&ChangeView::missed(&options.prefix))?,
            (Ok(WatchEvent::Missed), false) => {
                // The notice goes to stderr, because scripts treat each line on stdout as a change.
                complain("lockc", &"changes may have been missed");
                continue;
            }
            (Ok(_), _) => continue,
            (Err(error), _) => {
                complain("lockc", &error);
                continue;
            }
        };
        lines.extend([&line, "\n"]);
    }
    answer::write(lines).await
}
