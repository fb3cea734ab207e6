//! `lockc observe`: prints the holders of a lock, now and after each change.

use std::mem;
use std::time::SystemTime;

use super::options::ObserveOptions;
use super::view::holder;
use super::watch::until_interrupted;
use crate::escape::escaped;
use crate::exit::{Exit, complain};
use crate::lockc::lazy_client::{Failure, LazyClient};
use crate::lockc::print_either;
use crate::view::locks::HoldersView;
use lockservice::clerk::{Clerk, InspectError};
use lockservice::inspect::QueueEntryInfo;
use lockservice::types::LockName;

/// Observes until it is interrupted, the reader of its output has gone, or an error is permanent.
pub(in crate::lockc) async fn observe(client: &LazyClient, options: &ObserveOptions) -> Exit {
    let clerk = match client.builder("lockc observe").connect_lazily() {
        Ok(clerk) => clerk,
        Err(error) => return Failure::from(error).report(),
    };
    let exit = until_interrupted(print_states(&clerk, options)).await;
    clerk.close().await;
    exit
}

async fn print_states(clerk: &Clerk, options: &ObserveOptions) -> Exit {
    let name = &options.name;
    let mut states = clerk.observe(name);
    let mut had_contact = true;
    loop {
        match states.next().await.unwrap_or(Err(InspectError::Closed)) {
            Ok(holders) => {
                had_contact = true;
                let json = || serde_json::to_string(&HoldersView::new(name, &holders));
                let printed = print_either(options.json, json, || sentence(name, &holders));
                if let Err(unwritten) = printed.await {
                    return unwritten.end("lockc", Exit::Yes);
                }
            }
            Err(InspectError::Unavailable(why)) if !why.is_permanent() => {
                if mem::take(&mut had_contact) {
                    let failure = Failure::from(InspectError::from(why));
                    complain("lockc", &format!("still trying: {failure}"));
                }
            }
            Err(error) => return Failure::from(error).report(),
        }
    }
}

fn sentence(name: &LockName, holders: &[QueueEntryInfo]) -> String {
    let name = escaped(name.as_str());
    let now = SystemTime::now();
    if holders.is_empty() {
        return format!("{name} has no holder");
    }
    let holders: Vec<_> = holders.iter().map(|it| holder(it, now)).collect();
    format!("{name} is held by {}", holders.join("; by "))
}
