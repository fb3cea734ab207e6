//! Observes a server from its own process, for monitoring.
//!
//! An observer needs no connection, session or permission. So it works when those are used up, and
//! no metric counts it. An observer may run on another runtime; the server answers on the server's
//! runtime.

use std::ops::ControlFlow;
use std::sync::{Arc, Weak};

use tokio::runtime::Handle;
use tokio::sync::SetOnce;
use tokio::time::Instant;

use super::Shared;
use super::access::{Access, IdentityUsage};
use super::http_budgets::HttpBudgets;
use crate::config::Limits;
use crate::engine::{Budget, RequestTrace};
use crate::metrics::Metrics;
use crate::service::{
    AccessStatus, Answer, History, HistoryFilter, LockInfo, Refusal, Request, Scope, Search,
    ServerStatus, collect_locks, find_locks, read_own_history,
};
use crate::transport::Addr;
use crate::types::LockName;

/// Observes a server, also before it runs and after it has stopped. Cheap to clone.
#[derive(Debug, Clone, Default)]
pub struct Observer(Arc<Observed>);

#[derive(Debug, Default)]
struct Observed {
    metrics: Arc<Metrics>,
    http: Arc<HttpBudgets>,
    /// Set once the server runs.
    running: SetOnce<(Handle, Weak<Shared>)>,
}

/// Some locks of a server.
#[derive(Debug, Clone, Default)]
pub struct SomeLocks {
    /// The locks, in the order of their names.
    pub locks: Vec<LockInfo>,
    /// Whether there are more.
    pub is_truncated: bool,
}

impl Observer {
    /// The counts of the server.
    #[must_use]
    pub fn metrics(&self) -> &Arc<Metrics> {
        &self.0.metrics
    }

    /// Notes that the server runs, on this runtime.
    pub(super) fn begin(&self, shared: &Arc<Shared>) {
        let running = (Handle::current(), Arc::downgrade(shared));
        // `set` cannot fail, because a server runs only once.
        let _ = self.0.running.set(running);
    }

    /// Waits until the server runs.
    ///
    /// # Cancel safety
    ///
    /// Safe.
    pub async fn started(&self) {
        self.0.running.wait().await;
    }

    /// The address of every server of the cluster, as far as this one knows. Before a bootstrap,
    /// those are the servers that it waits for.
    #[must_use]
    pub fn servers(&self) -> Vec<Addr> {
        self.shared().map_or_else(Vec::new, |shared| {
            let pending = shared.engine.pending_bootstrap();
            pending.unwrap_or_else(|| shared.engine.servers())
        })
    }

    /// The address of this server in that list.
    #[must_use]
    pub fn address(&self) -> Option<Addr> {
        Some(self.shared()?.engine.address())
    }

    /// The limits of the server. None if it does not run.
    #[must_use]
    pub fn limits(&self) -> Option<Limits> {
        Some(self.shared()?.limits)
    }

    /// How many connections there are, by who uses them.
    #[must_use]
    pub fn connections(&self) -> [(&'static str, usize); 2] {
        let shared = self.shared();
        let count =
            |of: fn(&Shared) -> &Budget| shared.as_ref().map_or(0, |shared| of(shared).taken());
        [
            ("client", count(|shared| &shared.clients)),
            ("server", count(|shared| &shared.servers)),
        ]
    }

    /// The name, usage and limit of each budget that neither the status nor the limits show.
    #[must_use]
    pub fn budgets(&self) -> Vec<(&'static str, usize, usize)> {
        let watches = |it: Arc<Shared>| ("watches", it.engine.watches(), it.limits.watches());
        let mut budgets = Vec::from_iter(self.shared().map(watches));
        let http = self.http();
        if let Some(limit) = http.max_connections.get() {
            budgets.push(("http_connections", http.connections.taken(), *limit));
            budgets.push(("http_waits", http.waits.taken(), http.max_waits()));
        }
        budgets
    }

    /// How many messages were refused because their connection had too many unanswered requests.
    #[must_use]
    pub fn throttled(&self) -> u64 {
        self.shared().map_or(0, |it| it.admission.throttled())
    }

    pub(super) fn http(&self) -> &Arc<HttpBudgets> {
        &self.0.http
    }

    /// How the server sees itself and its peers. None if it does not run.
    ///
    /// # Cancel safety
    ///
    /// Safe.
    pub async fn status(&self) -> Option<ServerStatus> {
        let status = self.ask(|shared| async move {
            let access = shared.trust.access.as_ref().map(Access::digest);
            let access = access.map(|policy| AccessStatus::new(None, policy));
            let asked = Instant::now().into_std();
            let status = shared.status(access).await;
            status.exchanged(asked, Instant::now().into_std())
        });
        status.await
    }

    /// Lets `ledger` note the promises that a member relies on, from its start until it stops.
    ///
    /// # Cancel safety
    ///
    /// Safe.
    #[cfg(all(feature = "quorum", feature = "testkit"))]
    pub async fn record_promises(self, ledger: crate::engine::durability::Ledger) {
        self.started().await;
        let shared = self.shared();
        let recording = shared.and_then(|it| it.engine.record_promises(ledger));
        if let Some(recording) = recording {
            recording.await;
        }
    }

    /// What the clients of each identity use, and what they may use. Empty if the server does not
    /// run, or has no access policy.
    ///
    /// # Cancel safety
    ///
    /// Safe.
    pub async fn usage(&self) -> Vec<IdentityUsage> {
        let usage = self.ask(|shared| async move {
            let access = shared.trust.access.as_ref()?;
            Some(access.usage(&shared.engine).await)
        });
        usage.await.flatten().unwrap_or_default()
    }

    /// The locks of `search`, but no more than about `most`.
    ///
    /// # Errors
    ///
    /// [`Refusal`] if the server cannot answer now.
    ///
    /// # Cancel safety
    ///
    /// Safe.
    pub async fn list(&self, search: Search, most: usize) -> Result<SomeLocks, Refusal> {
        list(|request| self.request(request), search, most).await
    }

    /// Passes the locks of `search` to `take` until that breaks, for a caller that keeps only some.
    /// Returns whether there may be more. They have no order, and one may come twice.
    ///
    /// # Errors
    ///
    /// [`Refusal`] if the server cannot answer now.
    ///
    /// # Cancel safety
    ///
    /// Safe.
    #[doc(hidden)]
    pub async fn visit(
        &self,
        search: Search,
        take: impl FnMut(Vec<LockInfo>) -> ControlFlow<()>,
    ) -> Result<bool, Refusal> {
        find_locks(|request| self.request(request), search, take).await
    }

    /// The holders and waiters of a lock.
    ///
    /// # Errors
    ///
    /// [`Refusal`] if the server cannot answer now.
    ///
    /// # Cancel safety
    ///
    /// Safe.
    pub async fn show(&self, name: LockName) -> Result<LockInfo, Refusal> {
        let lock = self.request(Request::Show { name }).await?;
        Ok(*Box::<LockInfo>::try_from(lock)?)
    }

    /// The last `most` ended grants of `scope`.
    ///
    /// # Errors
    ///
    /// [`Refusal`] if the server cannot answer now.
    ///
    /// # Cancel safety
    ///
    /// Safe.
    #[doc(hidden)]
    pub async fn history(
        &self,
        scope: Scope,
        filter: HistoryFilter,
        most: usize,
    ) -> Result<History, Refusal> {
        read_own_history(|request| self.request(request), scope, filter, most).await
    }

    async fn request(&self, request: Request) -> Result<Answer, Refusal> {
        let answer = self.ask(|shared| async move {
            let trace = RequestTrace::default();
            shared.engine.submit(request, trace).await
        });
        answer.await.unwrap_or(Err(Refusal::NotReady))
    }

    fn shared(&self) -> Option<Arc<Shared>> {
        Some(self.running()?.1)
    }

    /// The server, and the runtime on which it answers. None if it does not run.
    pub(super) fn running(&self) -> Option<(&Handle, Arc<Shared>)> {
        let (runtime, shared) = self.0.running.get()?;
        Some((runtime, shared.upgrade()?))
    }

    /// Runs `question` on the runtime of the server, which owns all the server's connections.
    async fn ask<T, F>(&self, question: impl FnOnce(Arc<Shared>) -> F) -> Option<T>
    where
        T: Send + 'static,
        F: Future<Output = T> + Send + 'static,
    {
        let (runtime, shared) = self.running()?;
        let answer = runtime.spawn(question(shared));
        answer.await.ok()
    }
}

/// Asks for the locks of `search`, until there are about `most`.
pub(super) async fn list<F>(
    ask: impl Fn(Request) -> F,
    search: Search,
    most: usize,
) -> Result<SomeLocks, Refusal>
where
    F: Future<Output = Result<Answer, Refusal>>,
{
    let mut locks = Vec::new();
    let is_truncated = collect_locks(ask, search, most, &mut locks).await?;
    Ok(SomeLocks {
        locks,
        is_truncated,
    })
}
