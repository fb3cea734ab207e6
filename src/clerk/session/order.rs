//! Sends the requests for one lock in the order in which the program has made them.
//!
//! A request may have to wait before it is sent: for a session, for a pending release, or for an
//! in-flight permit. A runtime wakes such requests in any order, and a later request may not have
//! to wait at all. So a request that cannot be sent at once joins a line, and so do all requests
//! for its lock until that line is empty.
//!
//! A request leaves the line when it is sent, not when it is answered, so the requests still share
//! a round trip. The price is that retries, as in a failover, have no order.

use std::collections::{BTreeMap, HashMap};
use std::future::poll_fn;
use std::pin::pin;
use std::sync::{Arc, Mutex};

use foldhash::fast::RandomState;
use tokio::runtime;
use tokio_util::sync::CancellationToken;

use crate::clerk::call::driven::expect_runtime;
use crate::clerk::call::server_list::ServerList;
use crate::clerk::call::single_flight::locked;
use crate::types::LockName;

/// Each runtime has its own lines, so one that is blocked holds up no other.
type LineId = (runtime::Id, LockName);

/// The requests of a line in their order, each with the signal that it is the first.
type Line = BTreeMap<u64, CancellationToken>;

/// The requests of a clerk that are not sent yet.
#[derive(Debug, Default)]
pub(in crate::clerk) struct SendOrder {
    lines: Mutex<HashMap<LineId, Line, RandomState>>,
}

/// The place of a request in its line. Dropping it leaves the line.
#[derive(Debug)]
pub(in crate::clerk) struct Place {
    order: Arc<SendOrder>,
    line: LineId,
    number: u64,
    first: CancellationToken,
}

impl SendOrder {
    /// Whether a request for `name` would overtake another one if it were sent now.
    pub(in crate::clerk) fn has_unsent(&self, name: &LockName) -> bool {
        let lines = locked(&self.lines);
        !lines.is_empty() && lines.contains_key(&line_of(name))
    }

    pub(in crate::clerk) fn join(self: &Arc<Self>, name: &LockName) -> Place {
        let id = line_of(name);
        let first = CancellationToken::new();
        let mut lines = locked(&self.lines);
        let line = lines.entry(id.clone()).or_default();
        if line.is_empty() {
            first.cancel();
        }
        let number = line.last_key_value().map_or(0, |(last, _)| last + 1);
        line.insert(number, first.clone());
        Place {
            order: self.clone(),
            line: id,
            number,
            first,
        }
    }
}

fn line_of(name: &LockName) -> LineId {
    (expect_runtime().id(), name.clone())
}

impl Place {
    pub(in crate::clerk) fn is_first(&self) -> bool {
        self.first.is_cancelled()
    }

    /// Waits until all earlier requests have left the line.
    pub(in crate::clerk) async fn first(&self) {
        self.first.cancelled().await;
    }

    /// Runs `call`, and leaves the line once it is sent. On an open connection, the first poll
    /// sends a call. Otherwise only its answer shows that it was sent.
    pub(in crate::clerk) async fn leave_once_sent<F: Future>(
        self,
        servers: &ServerList,
        call: F,
    ) -> F::Output {
        let is_connected = servers.route().is_some();
        let mut place = Some(self);
        let mut call = pin!(call);
        poll_fn(|cx| {
            let polled = call.as_mut().poll(cx);
            place.take_if(|_| is_connected);
            polled
        })
        .await
    }
}

impl Drop for Place {
    fn drop(&mut self) {
        let mut lines = locked(&self.order.lines);
        let Some(line) = lines.get_mut(&self.line) else {
            return;
        };
        line.remove(&self.number);
        let Some(next) = line.values().next().cloned() else {
            lines.remove(&self.line);
            return;
        };
        drop(lines);
        next.cancel();
    }
}
