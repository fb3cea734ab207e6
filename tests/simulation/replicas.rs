//! Compares the members of a cluster all the time: at one op, all must have had the same digest.
//!
//! A comparison at the end would miss a member that has diverged, and was then restarted or got a
//! snapshot. So each process reports its state often, and the reports outlive it.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use lockservice::internals::server::Observer;
use lockservice::types::{Digest, OpNumber, ServerId};

use super::context::pass;
use super::reached::{self, State};

/// The time between two reports of a member. A run executes some commands in that time.
const INTERVAL: Duration = Duration::from_millis(50);

/// The states that the members have reported. Clones share them.
#[derive(Clone, Default)]
pub(crate) struct Replicas(Arc<Mutex<Reports>>);

#[derive(Default)]
struct Reports {
    /// The first report of each op.
    digests: BTreeMap<OpNumber, (ServerId, Digest)>,
    difference: Option<String>,
}

impl Replicas {
    /// Reports the states of a member. Runs in its process.
    pub(crate) async fn watch(self, server: ServerId, observer: Observer) {
        let mut last = None;
        loop {
            pass(INTERVAL).await;
            let state = observer.status().await.map(|it| (it.op, it.digest));
            // A member that stops reports no state.
            if let Some((op, digest)) = state.filter(|(op, _)| op.0 > 0 && state != last) {
                self.note(server, op, digest);
                last = state;
            }
        }
    }

    fn note(&self, server: ServerId, op: OpNumber, digest: Digest) {
        let mut reports = self.reports();
        let (first, theirs) = *reports.digests.entry(op).or_insert((server, digest));
        if first != server {
            reached::note(State::ComparedReplicas);
        }
        if theirs != digest {
            let difference = format!("at op {op}, {first} had {theirs} and {server} had {digest}");
            reports.difference.get_or_insert(difference);
        }
    }

    /// Fails if two reports have differed.
    pub(crate) fn check(&self) -> Result<(), String> {
        match &self.reports().difference {
            Some(difference) => Err(format!("the replicas differ: {difference}")),
            None => Ok(()),
        }
    }

    fn reports(&self) -> MutexGuard<'_, Reports> {
        self.0.lock().expect("no panic holds it")
    }
}
