//! The servers that a clerk knows, and which server it asks first.
//!
//! The addresses that the user gave always stay. The clerk dials each of them to check its cluster
//! id, and keeps those connections as spares: when a leader fails, a fleet needs no handshakes. The
//! clerk also discovers advertised addresses, but dials those only to reach the leader or fail
//! over.
//!
//! Any server relays, so requests go to the server that replied last. After a failover the clerk
//! reads that server's status, which names the leader and the members. The clerk reads it again
//! when a poll reports a new view, because every membership change begins a new view.

use std::mem::discriminant;
use std::sync::{Arc, Mutex, OnceLock, Weak};
use std::task::Waker;
use std::time::Duration;

use futures::future::{FutureExt as _, join_all};
use tokio::runtime;
use tokio::sync::{Notify, watch};
use tokio::task::AbortHandle;
use tokio::time::{Instant, sleep};
use tokio_util::task::AbortOnDropHandle;

use super::backoff::jittered;
use super::connection::{Connection, Dialer, Live};
use super::retry_policy::RedialDelays;
use super::send_queue::SendQueue;
use crate::config::{
    ATTEMPT_TIMEOUT, CALLS_IN_FLIGHT, MAX_SERVERS, SPARE_PROBE_INTERVAL, SPARE_REDIALS,
};
use crate::poison::locked;
use crate::service::ServerStatus;
use crate::transport::{Addr, Servers};
use crate::types::{ClusterId, LockName};

/// A server is about as near as another if its last dial took at most this much longer. 30 ms: a
/// tenth of the default hedge delay, and less than a dial to another region takes.
const NEAR_DIAL: Duration = Duration::from_millis(30);

/// Each runtime has its own line for a lock, so one that is blocked holds up no other.
pub(super) type Queue = SendQueue<(runtime::Id, LockName), Waker>;

/// The servers of a clerk.
#[derive(Debug)]
pub(in crate::clerk) struct ServerList {
    pub(in crate::clerk) dialer: Dialer,
    /// In the user's order.
    pub(in crate::clerk) given: Vec<Arc<Connection>>,
    pub(in crate::clerk) hedge_delay: Duration,
    pub(super) queue: Mutex<Queue>,
    /// When a call last got a reply while other calls may have been queued.
    pub(in crate::clerk) progress: Mutex<Option<Instant>>,
    /// Notified when requests go to another connection, so that long polls move there too.
    pub(in crate::clerk) moved: Notify,
    /// Changes whenever a server answers a call, while anybody listens.
    pub(in crate::clerk) answers: watch::Sender<()>,
    /// The connections over which sessions are closed after this list is disconnected.
    pub(in crate::clerk) successor: Reconnected,
    pub(super) health_checks: Mutex<Vec<HealthChecks>>,
    discovers: bool,
    state: Mutex<State>,
    spares: OnceLock<AbortOnDropHandle<()>>,
    /// The random number that decides the [fallback](Self::fallback).
    lot: OnceLock<usize>,
}

/// The connection on which requests are sent first.
#[derive(Debug)]
pub(in crate::clerk) struct Route {
    pub(in crate::clerk) server: Arc<Connection>,
    pub(in crate::clerk) live: Arc<Live>,
}

#[derive(Debug, Default)]
struct State {
    /// Weak, so that a connection which was replaced closes, and frees its place at the server.
    route: Option<(Arc<Connection>, Weak<Live>)>,
    /// Whether the last check found several clusters. Then each request checks again.
    is_mixed: bool,
    /// Whether the clerk is closed. Then nothing dials.
    is_disconnected: bool,
    /// The advertised addresses that were not given.
    learned: Vec<Arc<Connection>>,
    /// The cluster that advertised them, and how much of its log the server had applied.
    source: Option<(ClusterId, Option<u64>)>,
    /// The search for the leader.
    refresh: Option<AbortHandle>,
}

/// The health checks on one runtime. Each runtime has its own task, so that an idle runtime delays
/// no other runtime's checks.
#[derive(Debug)]
pub(super) struct HealthChecks {
    pub(super) runtime: runtime::Id,
    pub(super) left: u32,
    pub(super) task: AbortOnDropHandle<Option<()>>,
}

/// A second set of connections to the servers of a list, for as long as anybody uses it.
#[derive(Debug, Default)]
pub(in crate::clerk) struct Reconnected(Mutex<Weak<ServerList>>);

impl Reconnected {
    pub(in crate::clerk) fn of(&self, list: &ServerList) -> Arc<ServerList> {
        let mut known = locked(&self.0);
        let servers = known.upgrade().unwrap_or_else(|| list.reconnected());
        *known = Arc::downgrade(&servers);
        servers
    }
}

impl ServerList {
    pub(in crate::clerk) fn new(
        dialer: Dialer,
        servers: &Servers,
        hedge_delay: Duration,
        discovers: bool,
    ) -> Arc<Self> {
        let may_be_balancer = servers.addresses().len() == 1;
        let connect =
            |addr: &Addr| Connection::new(dialer.clone(), addr.clone(), None, may_be_balancer);
        Arc::new(Self {
            given: servers
                .addresses()
                .iter()
                .map(connect)
                .map(Arc::new)
                .collect(),
            dialer,
            hedge_delay,
            queue: Mutex::new(Queue::new(CALLS_IN_FLIGHT)),
            progress: Mutex::default(),
            moved: Notify::new(),
            answers: watch::Sender::default(),
            successor: Reconnected::default(),
            health_checks: Mutex::default(),
            discovers,
            state: Mutex::default(),
            spares: OnceLock::new(),
            lot: OnceLock::new(),
        })
    }

    /// The same servers over new connections. The preferred one is first.
    fn reconnected(&self) -> Arc<Self> {
        let mut all = self.all();
        let preferred = self.preferred();
        all.sort_by_key(|server| !Arc::ptr_eq(server, &preferred));
        Arc::new(Self {
            dialer: self.dialer.clone(),
            given: all.iter().map(Connection::reconnected).collect(),
            queue: Mutex::new(Queue::new(CALLS_IN_FLIGHT)),
            progress: Mutex::default(),
            moved: Notify::new(),
            answers: watch::Sender::default(),
            successor: Reconnected::default(),
            health_checks: Mutex::default(),
            state: Mutex::default(),
            spares: OnceLock::new(),
            lot: self.lot.clone(),
            ..*self
        })
    }

    /// The given servers, followed by the learned ones.
    pub(in crate::clerk) fn all(&self) -> Vec<Arc<Connection>> {
        [&self.given[..], &locked(&self.state).learned].concat()
    }

    /// The server that answered last, or leads. In the beginning it is the first of the list.
    pub(in crate::clerk) fn preferred(&self) -> Arc<Connection> {
        let route = &locked(&self.state).route;
        let server = route.as_ref().map(|(server, _)| server);
        server.unwrap_or_else(|| &self.given[0]).clone()
    }

    /// The connection to the preferred server, if it is usable.
    pub(in crate::clerk) fn route(&self) -> Option<Route> {
        let state = locked(&self.state);
        let (server, live) = state.route.as_ref().filter(|_| !state.is_mixed)?;
        Some(Route {
            live: live.upgrade().filter(|it| it.is_open())?,
            server: server.clone(),
        })
    }

    /// Closes each connection as soon as its calls in flight have ended, and dials no more.
    pub(in crate::clerk) fn disconnect(&self) {
        let mut state = locked(&self.state);
        state.is_disconnected = true;
        state.route = None;
        drop(state);
        self.spares.get().inspect(|it| it.abort());
        locked(&self.health_checks).clear();
        self.all().iter().for_each(|server| server.disconnect());
    }

    pub(in crate::clerk) fn is_disconnected(&self) -> bool {
        locked(&self.state).is_disconnected
    }

    pub(in crate::clerk) fn set_mixed(&self, is_mixed: bool) {
        locked(&self.state).is_mixed = is_mixed;
    }

    /// Sends requests on this connection from now on. Returns whether that is a change.
    pub(in crate::clerk) fn prefer(&self, server: &Arc<Connection>, live: &Arc<Live>) -> bool {
        let mut state = locked(&self.state);
        let live = Arc::downgrade(live);
        if state.route.as_ref().is_some_and(|(_, it)| it.ptr_eq(&live)) {
            return false;
        }
        state.route = Some((server.clone(), live));
        drop(state);
        tracing::debug!(addr = %server.addr, "switched to another server");
        self.moved.notify_waiters();
        true
    }

    /// Dials all given servers, and keeps their connections open from now on.
    pub(in crate::clerk) fn dial_given(self: &Arc<Self>) {
        if self.is_disconnected() {
            return;
        }
        for server in &self.given {
            let _ = server.connect(RedialDelays::CALL).now_or_never();
        }
        let keep = || AbortOnDropHandle::new(tokio::spawn(keep_spares(Arc::downgrade(self))));
        self.spares.get_or_init(keep);
        if let [only] = &self.given[..] {
            // The clerk asks for the members at once, because its only known server may fail right
            // after it has opened the session.
            self.learn_from(only);
        }
    }

    /// Dials one server other than the `silent` one, unless any of them is connected.
    pub(super) fn dial_spare(&self, silent: &Arc<Connection>) {
        let mut others = self.all();
        others.retain(|server| !Arc::ptr_eq(server, silent));
        if self.is_disconnected() || others.iter().any(|server| server.open().is_some()) {
            return;
        }
        let fallback = self.fallback(silent);
        let is_fallback = |server| fallback.is_some_and(|it| Arc::ptr_eq(it, server));
        let spare = others
            .iter()
            .min_by_key(|it| (it.is_unreached(), !is_fallback(it)));
        if let Some(spare) = spare {
            spare.dial_as_spare();
        }
    }

    /// The server that a holder dials first if it leaves `failed`. Each clerk draws it from the
    /// nearest ones, so that those share the handshakes of a fleet.
    ///
    /// Only given servers that the clerk has reached take part. Any other may be distant or
    /// unreachable, and drawing it would slow down a failover that the list's order makes fast.
    pub(super) fn fallback(&self, failed: &Arc<Connection>) -> Option<&Arc<Connection>> {
        let others = self.given.iter().filter(|it| !Arc::ptr_eq(it, failed));
        let timed = others.filter_map(|it| Some((it, it.expected_dial_time()?)));
        let mut timed: Vec<_> = timed.collect();
        let nearest = timed.iter().map(|(_, time)| *time).min()?;
        timed.retain(|(_, time)| *time <= nearest + NEAR_DIAL);
        let lot = if timed.len() > 1 {
            *self.lot.get_or_init(|| fastrand::usize(..))
        } else {
            0
        };
        Some(timed[lot % timed.len()].0)
    }

    /// Dials `server` again if it keeps refusing requests, and no other one is connected. The old
    /// connection stays until that succeeds, as a balancer forwards none while no server is ready.
    pub(super) fn redial_if_stuck(&self, server: &Arc<Connection>) {
        let is_another_way = |it: &Arc<Connection>| !Arc::ptr_eq(it, server) && it.open().is_some();
        if server.is_stuck_behind_balancer() && !self.all().iter().any(is_another_way) {
            server.dial_as_spare();
        }
    }

    /// Learns the members and moves to the leader, in the background.
    pub(in crate::clerk) fn refresh(self: &Arc<Self>) {
        let search = tokio::spawn(self.clone().prefer_leader()).abort_handle();
        let outdated = locked(&self.state).refresh.replace(search);
        outdated.inspect(AbortHandle::abort);
    }

    /// Calls [`refresh`](Self::refresh) after a `pause`.
    pub(in crate::clerk) fn refresh_after(self: &Arc<Self>, pause: Duration) {
        if pause.is_zero() {
            return self.refresh();
        }
        let list = Arc::downgrade(self);
        tokio::spawn(sleep(pause).map(move |()| list.upgrade().map(|list| list.refresh())));
    }

    async fn prefer_leader(self: Arc<Self>) -> Option<()> {
        let asked = self.preferred();
        let (_, status) = self
            .read_status(&asked)
            .await
            .filter(|(_, it)| !it.role.leads())?;
        let hint = status.leader.as_ref().and_then(|it| it.parse().ok());
        let is_hint = |server: &Arc<Connection>| Some(&server.addr) == hint.as_ref();
        let mut candidates = self.all();
        // The user may know the leader by another address than the one that it advertises.
        let is_given = self.given.iter().any(is_hint);
        candidates.retain(|it| is_hint(it) || (!is_given && it.open().is_some()));
        for server in candidates.iter().filter(|it| !Arc::ptr_eq(it, &asked)) {
            if let Some((live, status)) = self.read_status(server).await
                && status.role.leads()
            {
                return self.prefer(server, &live).then_some(());
            }
        }
        None
    }

    /// Asks `server` for the members, in the background.
    pub(in crate::clerk) fn learn_from(self: &Arc<Self>, server: &Arc<Connection>) {
        let list = self.clone();
        let server = server.clone();
        if self.discovers {
            tokio::spawn(async move { list.read_status(&server).await });
        }
    }

    async fn read_status(
        &self,
        server: &Arc<Connection>,
    ) -> Option<(Arc<Live>, Arc<ServerStatus>)> {
        let live = self.connect(server, RedialDelays::CALL).await.ok()?;
        let status = self.read_status_on(&live, server).await?;
        Some((live, status))
    }

    /// Probes the connection `live` to a `server`, and learns the members from the reply.
    pub(super) async fn read_status_on(
        &self,
        live: &Arc<Live>,
        server: &Connection,
    ) -> Option<Arc<ServerStatus>> {
        let status = live.probe(ATTEMPT_TIMEOUT).await?;
        if let Some(cluster) = status.cluster.filter(|_| self.discovers) {
            self.learn(cluster, &status, &server.addr);
        }
        Some(status)
    }

    /// Replaces the learned servers by those of a status, unless a newer one is known: a member
    /// that lags, or was removed, advertises former members.
    fn learn(&self, cluster: ClusterId, status: &ServerStatus, from: &Addr) {
        let applied = status.member.and_then(|member| member.applied);
        let mut addresses = advertised(status, from, self.given.len());
        let mut state = locked(&self.state);
        match state.source.filter(|(known, _)| *known == cluster) {
            Some((_, newest)) if applied < newest || addresses.is_empty() => return,
            Some(_) => {}
            None => state.learned.clear(),
        }
        for given in self.given.iter().filter(|it| addresses.contains(&it.addr)) {
            given.note_advertised();
        }
        addresses.retain(|addr| self.given.iter().all(|given| given.addr != *addr));
        // If the server at `from` falls silent, its other name is the least likely to help.
        let own = status.address.parse().ok().filter(|own| own != from);
        addresses.sort_by_key(|addr| Some(addr) == own.as_ref());
        let connect = |addr: Addr| {
            let known = state.learned.iter().find(|it| it.addr == addr).cloned();
            known.unwrap_or_else(|| {
                Arc::new(Connection::new(
                    self.dialer.clone(),
                    addr,
                    Some(cluster),
                    false,
                ))
            })
        };
        state.learned = addresses.into_iter().map(connect).collect();
        state.source = Some((cluster, applied));
    }
}

/// Keeps the servers from closing unused connections, and reopens those that were lost.
async fn keep_spares(list: Weak<ServerList>) {
    loop {
        for _ in 0..SPARE_REDIALS {
            sleep(jittered(SPARE_PROBE_INTERVAL / SPARE_REDIALS)).await;
            let Some(list) = list.upgrade() else { return };
            for server in &list.given {
                let _ = server.connect(RedialDelays::CALL).now_or_never();
            }
        }
        let Some(list) = list.upgrade() else { return };
        join_all(list.given.iter().map(|server| list.read_status(server))).await;
        list.refresh();
    }
}

/// Returns the addresses that a client with `given` addresses may learn from the status of the
/// server at `from`.
///
/// A pair never changes, so two addresses are all that it has. An address of another transport is
/// left out: a remote server must not direct a client to a local socket.
#[must_use]
pub fn advertised(status: &ServerStatus, from: &Addr, given: usize) -> Vec<Addr> {
    if status.member.is_none() && given > 1 {
        return Vec::new();
    }
    let addresses = status.servers.iter().filter_map(|it| it.parse().ok());
    let usable = addresses.filter(|addr| discriminant(addr) == discriminant(from));
    usable.take(MAX_SERVERS).collect()
}
