//! The servers that a clerk knows, and which of them it asks first.
//!
//! The addresses that the user gave always stay. Beside them, the clerk keeps those that the
//! servers advertise in their status, and dials one only to reach the leader or to fail over.
//!
//! It reads a status whenever it looks for the leader, and when the members may have changed: a
//! call had to fail over, or a poll reported a new view. A leader begins a new view with each
//! change of the members, so a holder learns of it at once, without asking periodically.

use std::mem::discriminant;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use tokio::time::Instant;

use super::clusters::Clusters;
use super::connection::{Connection, Origin};
use crate::config::{ATTEMPT_TIMEOUT, CALL_TIMEOUT, MAX_SERVERS};
use crate::service::ServerStatus;
use crate::transport::{Addr, Network, Servers};
use crate::types::ClusterId;

/// How long servers may take to answer.
#[derive(Debug, Clone, Copy)]
pub(super) struct AttemptTimeouts {
    /// How long a server may be silent before the next one is asked as well.
    pub(super) hedge_delay: Duration,
    /// How long it may be silent before it is asked again, on a new connection.
    pub(super) attempt_timeout: Duration,
}

/// The servers of a clerk. Clones are the same list.
#[derive(Debug, Clone)]
pub(super) struct ServerList {
    pub(super) network: Arc<dyn Network>,
    /// In the user's order.
    pub(super) given: Arc<[Arc<Connection>]>,
    pub(super) clusters: Arc<Clusters>,
    /// For requests that are answered at once.
    pub(super) timeouts: AttemptTimeouts,
    discovers: bool,
    state: Arc<Mutex<State>>,
}

#[derive(Debug)]
struct State {
    preferred: Arc<Connection>,
    /// The advertised addresses that were not given.
    learned: Vec<Arc<Connection>>,
    source: Source,
}

/// The newest status that the clerk has read.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Source {
    Unread,
    /// It had no addresses to learn.
    Empty,
    /// Its server belongs to this cluster, and had applied the log up to this entry.
    Member(ClusterId, Option<u64>),
}

impl ServerList {
    pub(super) fn new(
        network: Arc<dyn Network>,
        servers: &Servers,
        hedge_delay: Duration,
        discovers: bool,
    ) -> Self {
        let clusters = Arc::new(Clusters::new(network.clone(), servers.clone(), hedge_delay));
        let connect = |server| {
            let address = servers.address(server).clone();
            let origin = Origin::Given(clusters.clone(), server);
            Arc::new(Connection::new(network.clone(), address, origin))
        };
        let given: Arc<[_]> = servers.ids().map(connect).collect();
        let state = State {
            preferred: given[0].clone(),
            learned: Vec::new(),
            source: Source::Unread,
        };
        Self {
            network,
            given,
            clusters,
            timeouts: AttemptTimeouts {
                hedge_delay,
                attempt_timeout: ATTEMPT_TIMEOUT,
            },
            discovers,
            state: Arc::new(Mutex::new(state)),
        }
    }

    /// The same servers over new connections, for another runtime.
    pub(super) fn reconnected(&self) -> Self {
        let state = self.state();
        let preferred = Arc::new(state.preferred.reconnected());
        let reconnect = |old: &Arc<Connection>| {
            if Arc::ptr_eq(old, &state.preferred) {
                preferred.clone()
            } else {
                Arc::new(old.reconnected())
            }
        };
        Self {
            given: self.given.iter().map(reconnect).collect(),
            state: Arc::new(Mutex::new(State {
                learned: state.learned.iter().map(reconnect).collect(),
                source: state.source,
                preferred,
            })),
            ..self.clone()
        }
    }

    /// The given servers, followed by the learned ones.
    pub(super) fn all(&self) -> Vec<Arc<Connection>> {
        [&self.given[..], &self.state().learned].concat()
    }

    /// The server that is asked first: the one that leads, as far as the clerk knows. In the
    /// beginning it is the first of the list.
    pub(super) fn preferred(&self) -> Arc<Connection> {
        self.state().preferred.clone()
    }

    /// Prefers `server` from now on, unless another one than `former` is preferred by now.
    pub(super) fn prefer(&self, former: &Arc<Connection>, server: &Arc<Connection>) {
        let mut state = self.state();
        if Arc::ptr_eq(&state.preferred, former) && !Arc::ptr_eq(former, server) {
            state.preferred = server.clone();
            drop(state);
            tracing::debug!(addr = %server.addr(), "switched to another server");
        }
    }

    /// Prefers the server that leads, if it says so soon. The others relay each request to it.
    ///
    /// # Cancel safety
    ///
    /// Safe.
    pub(super) async fn prefer_leader(&self) {
        let (preferred, limit) = (self.preferred(), self.clusters.time_limit());
        let hint = match self.read_status(&preferred, limit).await {
            Some(status) if status.role.leads() => return,
            Some(status) => status.leader.and_then(|it| it.parse::<Addr>().ok()),
            None => {
                self.refresh_from(&preferred);
                None
            }
        };
        let is_hint = |server: &Arc<Connection>| Some(server.addr()) == hint.as_ref();
        let mut candidates = self.all();
        candidates.retain(is_hint);
        // The user may know the leader by another address than the one that it advertises.
        candidates.extend(self.given.iter().filter(|it| !is_hint(it)).cloned());
        candidates.retain(|server| !Arc::ptr_eq(server, &preferred));
        for server in candidates {
            let status = self.read_status(&server, limit).await;
            if status.is_some_and(|status| status.role.leads()) {
                return self.prefer(&preferred, &server);
            }
        }
    }

    /// Asks the preferred server for the members, in the background.
    pub(super) fn refresh(&self) {
        self.refresh_from(&self.preferred());
    }

    /// Asks `server` for the members, in the background.
    pub(super) fn refresh_from(&self, server: &Arc<Connection>) {
        if !self.discovers || self.state().source == Source::Empty {
            return;
        }
        if let Ok(permit) = server.refreshes.clone().try_acquire_owned() {
            let (list, server) = (self.clone(), server.clone());
            tokio::spawn(async move {
                list.read_status(&server, CALL_TIMEOUT).await;
                drop(permit);
            });
        }
    }

    async fn read_status(&self, server: &Connection, limit: Duration) -> Option<ServerStatus> {
        let status = server.status(Instant::now() + limit).await.ok()?;
        if self.discovers {
            self.learn(&status, server.addr());
        }
        Some(status)
    }

    /// Replaces the learned servers by those of a status, unless a newer one is known: a member
    /// that lags, or was removed, advertises former members.
    fn learn(&self, status: &ServerStatus, from: &Addr) {
        let Some(cluster) = status.cluster else {
            return;
        };
        let applied = status.member.and_then(|member| member.applied);
        let mut addresses = advertised(status, from, self.given.len());
        let mut state = self.state();
        match state.source {
            Source::Member(known, newest) if known == cluster => {
                if applied < newest || addresses.is_empty() {
                    return;
                }
            }
            _ => state.learned.clear(),
        }
        state.source = if addresses.is_empty() {
            Source::Empty
        } else {
            Source::Member(cluster, applied)
        };
        addresses.retain(|addr| self.given.iter().all(|given| given.addr() != addr));
        let connect = |addr: &Addr| {
            let known = state.learned.iter().find(|known| known.addr() == addr);
            known.cloned().unwrap_or_else(|| {
                let origin = Origin::Advertised(cluster);
                Arc::new(Connection::new(self.network.clone(), addr.clone(), origin))
            })
        };
        state.learned = addresses.iter().map(connect).collect();
        self.clusters.note_learned(cluster, addresses);
    }

    /// The state is usable after every step, so a poisoned lock is sound.
    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// Returns the addresses that a client with `given` addresses may learn from the status of the
/// server at `from`.
///
/// A pair never changes, so two addresses are all that it has. An address of another transport is
/// left out: a remote server must not direct a client to a local socket.
#[must_use]
#[cfg_attr(
    not(feature = "internals"),
    expect(unreachable_pub, reason = "the programs use it")
)]
pub fn advertised(status: &ServerStatus, from: &Addr, given: usize) -> Vec<Addr> {
    if status.member.is_none() && given > 1 {
        return Vec::new();
    }
    let addresses = status.servers.iter().filter_map(|it| it.parse().ok());
    let usable = addresses.filter(|addr| discriminant(addr) == discriminant(from));
    usable.take(MAX_SERVERS).collect()
}
