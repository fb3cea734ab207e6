//! The session of a ticket, while this process keeps it alive.
//!
//! Any number of processes and HTTP clients may act for such a session at once. So it is not a
//! [`LeasedSession`](super::LeasedSession), whose sequence numbers one process issues: two
//! processes would reuse a number, and get each other's results. Only the `acquire` has a sequence
//! number, and nobody else knows the ticket then. After that, reading the holdings renews the
//! lease, and closing the session releases the lock. Both are idempotent, and cannot affect another
//! session's lock.
//!
//! A session has one long poll at a time, so only the `acquire` polls. A holder learns of a break,
//! or of another process's release, by its next renewal.
//!
//! The renewals and the closing run on the [standby thread](super::standby), so they do not depend
//! on the caller's runtime.

use std::convert::Infallible;
use std::future::pending;
use std::sync::{Arc, Mutex, OnceLock, Weak};
use std::time::Duration;

use tokio::runtime::Handle;
use tokio::sync::oneshot;
use tokio::time::{Instant, sleep, sleep_until, timeout};
use tokio_util::task::TaskTracker;

use super::lease::{LeaseState, RoundTrips, Sent};
use super::{GuardState, standby};
use crate::clerk::call::{AskError, Failover, RenewalState, RetryPolicy, TimeLimit};
use crate::clerk::error::{LossReason, TicketError};
use crate::clerk::exit::PendingRelease;
use crate::clerk::server_list::ServerList;
use crate::clerk::shared::Shared;
use crate::clerk::single_flight::locked;
use crate::config::{MIN_RENEWAL_PAUSE, RENEWALS_IN_LEASE, TICKET_CHECK_INTERVAL};
use crate::service::{Answer, Holding, HoldingState, Holdings, InView, Request, SessionTerms};
use crate::types::{ClientId, Lease, Seq, Ticket, Token};

/// The lease that is assumed of a secret that does not state its own, as those of older servers:
/// the shortest that HTTP allows.
const UNKNOWN_LEASE: Duration = Duration::from_secs(1);

/// The tasks that keep the tickets of one clerk.
#[derive(Debug, Default)]
pub(in crate::clerk) struct TicketTasks {
    tasks: TaskTracker,
    /// Their connections, which are dialled when one is first needed.
    servers: Mutex<Weak<ServerList>>,
}

impl TicketTasks {
    /// Waits until the sessions of a closed clerk are closed, or that has failed.
    pub(in crate::clerk) async fn ended(&self) {
        self.tasks.close();
        self.tasks.wait().await;
    }

    fn servers(&self, shared: &Shared) -> Arc<ServerList> {
        let mut known = locked(&self.servers);
        let servers = known.upgrade();
        let servers = servers.unwrap_or_else(|| shared.servers.reconnected());
        *known = Arc::downgrade(&servers);
        servers
    }
}

/// Renews the session of a ticket. Dropping it closes the session.
#[derive(Debug)]
pub(in crate::clerk) struct TicketSession {
    state: Arc<State>,
    /// Tells the task how to end.
    ending: Option<oneshot::Sender<Ending>>,
}

#[derive(Debug)]
enum Ending {
    Close(PendingRelease),
    /// The session lives on for its lease.
    Leave,
}

#[derive(Debug)]
struct State {
    shared: Arc<Shared>,
    ticket: Ticket,
    lease: LeaseState,
    /// Set once the lock is granted.
    token: OnceLock<Token>,
}

impl TicketSession {
    /// Opens a session. Its client is a new one: a ticket with the clerk's id would let its bearer
    /// end the clerk's other sessions.
    pub(in crate::clerk) async fn open(
        tasks: &TicketTasks,
        shared: &Arc<Shared>,
        lease: Lease,
        limit: &TimeLimit,
    ) -> Result<Self, AskError> {
        let (client, sent) = (ClientId::stateless(lease), Sent::now());
        let terms = SessionTerms {
            lease,
            ..SessionTerms::clone(&shared.terms)
        };
        let terms = Some(terms.into());
        let request = Request::OpenSession { client, terms };
        let asked = shared.servers.ask(&request, sent.at, limit.deadline);
        let session = match asked.await? {
            Answer::Opened(opened) => opened.session,
            answer => unreachable!("open was answered with {answer:?}"),
        };
        Ok(Self::start(tasks, shared, Ticket { client, session }, sent))
    }

    /// Takes over a ticket that holds its lock. Returns the token too.
    pub(in crate::clerk) async fn resume(
        tasks: &TicketTasks,
        shared: &Arc<Shared>,
        ticket: Ticket,
    ) -> Result<(Self, Token), TicketError> {
        let sent = Sent::now();
        let token = renew(shared, ticket).await?;
        let session = Self::start(tasks, shared, ticket, sent);
        session.note_granted(token);
        Ok((session, token))
    }

    fn start(tasks: &TicketTasks, shared: &Arc<Shared>, ticket: Ticket, renewed: Sent) -> Self {
        let lease = ticket.client.lease().map_or(UNKNOWN_LEASE, Lease::duration);
        let state = Arc::new(State {
            shared: shared.clone(),
            ticket,
            lease: LeaseState::new(lease, renewed),
            token: OnceLock::new(),
        });
        let network = &*shared.servers.network;
        shared.exit.watch_current_runtime(network);
        let runtime = standby::runtime_for(network).unwrap_or_else(Handle::current);
        let (ending, ended) = oneshot::channel();
        let keep = state.clone().keep(tasks.servers(shared), ended);
        tasks.tasks.spawn_on(keep, &runtime);
        let ending = Some(ending);
        Self { state, ending }
    }

    pub(in crate::clerk) fn ticket(&self) -> Ticket {
        self.state.ticket
    }

    /// From now on, the session is lost unless it holds its lock by `token`.
    pub(in crate::clerk) fn note_granted(&self, token: Token) {
        self.state.token.get_or_init(|| token);
    }

    /// Waits in the queue that the session has joined.
    pub(in crate::clerk) async fn granted(&self) -> Result<Token, LossReason> {
        let state = &*self.state;
        loop {
            let read = state.read(&state.shared.servers, true);
            let holdings = tokio::select! {
                biased;
                reason = state.lease.lost() => return Err(reason),
                holdings = read => holdings?,
            };
            match holdings.answer.holdings.first().map(|it| it.state) {
                Some(HoldingState::Held { token, .. }) => return Ok(token),
                Some(HoldingState::Broken) => return Err(LossReason::Broken),
                None => return Err(LossReason::SessionLost),
                Some(HoldingState::Queued) => {}
            }
            // A held poll does not show that its server hangs. The next read does, and comes so
            // soon that the task has nothing to renew.
            let _ = timeout(state.interval() / 2, state.poll(&holdings)).await;
        }
    }

    pub(in crate::clerk) fn safe_until(&self) -> Instant {
        self.state.lease.safe_until()
    }

    pub(in crate::clerk) fn state(&self) -> GuardState {
        self.state.lease.guard_state()
    }

    pub(in crate::clerk) fn loss(&self) -> Option<LossReason> {
        self.state.lease.loss()
    }

    pub(in crate::clerk) async fn lost(&self) -> LossReason {
        self.state.lease.lost().await
    }

    /// Stops the renewals, and leaves the session open. Returns false if it is too late: the clerk
    /// was closed, and closes the session.
    pub(in crate::clerk) fn leave(&mut self) -> bool {
        let ending = self.ending.take();
        ending.is_some_and(|it| it.send(Ending::Leave).is_ok())
    }
}

impl Drop for TicketSession {
    fn drop(&mut self) {
        if let Some(ending) = self.ending.take() {
            let exit = &self.state.shared.exit;
            drop(ending.send(Ending::Close(exit.releases.add())));
            exit.wait_after_shutdown();
        }
    }
}

impl State {
    /// Renews the session until it is left, dropped, or closed with its clerk.
    async fn keep(self: Arc<Self>, servers: Arc<ServerList>, mut ended: oneshot::Receiver<Ending>) {
        let ending = tokio::select! {
            biased;
            ending = &mut ended => ending.ok(),
            () = self.shared.closed() => {
                ended.close();
                ended.try_recv().ok()
            }
            never = self.renew_until_lost(&servers) => match never {},
        };
        let is_lost = self.lease.end(LossReason::Closed) != LossReason::Closed;
        let _pending = match ending {
            // Another bearer of the ticket may have taken over from this one.
            _ if is_lost && self.token.get().is_some() => return,
            Some(Ending::Leave) => return,
            Some(Ending::Close(pending)) => pending,
            None => self.shared.exit.releases.add(),
        };
        // For as long as a call, which outlasts a failover: the lease may be an hour.
        if let Err(error) = close(&self.shared, &servers, self.ticket).await {
            let session = self.ticket.session;
            tracing::warn!(%session, %error, "a ticket is not released; its lease will expire");
        }
    }

    async fn renew_until_lost(&self, servers: &Arc<ServerList>) -> Infallible {
        let reason = tokio::select! {
            biased;
            reason = self.lease.lost() => reason,
            Err(reason) = self.renewals(servers) => self.lease.end(reason),
        };
        if let Some(Token(token)) = self.token.get() {
            let session = self.ticket.session;
            tracing::warn!(%session, token, %reason, "the lock is lost");
        }
        pending().await
    }

    async fn renewals(&self, servers: &Arc<ServerList>) -> Result<Infallible, LossReason> {
        let (due, mut view) = (|| self.lease.renewed_at() + self.interval(), None);
        loop {
            while Instant::now() < due() {
                sleep_until(due()).await;
            }
            // Before the read, which may be older than a grant that is noted meanwhile.
            let token = self.token.get().copied();
            let holdings = self.read(servers, false).await?;
            if view.replace(holdings.view) != Some(holdings.view) {
                servers.refresh();
            }
            if let Some(token) = token {
                check(&holdings.answer.holdings, token)?;
            }
        }
    }

    /// Reads the holdings, which renews the lease. Asks until a server answers, or the lease ends.
    async fn read(
        &self,
        servers: &Arc<ServerList>,
        is_waiting: bool,
    ) -> Result<InView<Holdings>, LossReason> {
        let (lease, request) = (&self.lease, holdings(self.ticket));
        loop {
            lease.loss().map_or(Ok(()), Err)?;
            let (sent, RoundTrips { last, min_rtt }) = (Sent::now(), lease.round_trips());
            let state = RenewalState {
                lease: lease.duration,
                renewed_at: lease.renewed_at(),
                last_round_trip: last,
                min_rtt,
                is_waiting,
            };
            let policy = RetryPolicy::renewal(servers.hedge_delay, state, sent.at);
            let limit = TimeLimit::between(sent.at, lease.safe_until());
            match Box::pin(Failover::new(servers, &request, policy, limit).run()).await {
                Ok(Answer::Holdings(holdings)) => {
                    lease.renewed(sent);
                    return Ok(*holdings);
                }
                Ok(answer) => unreachable!("holdings was answered with {answer:?}"),
                Err(AskError::Refused(..)) => return Err(lease.end(LossReason::SessionLost)),
                Err(_) => sleep(self.interval() / 4).await,
            }
        }
    }

    /// Returns when the holdings may have changed since they were `known`.
    async fn poll(&self, known: &InView<Holdings>) {
        let (Ticket { client, session }, begun) = (self.ticket, Instant::now());
        let request = Request::LongPoll {
            client,
            session,
            since: known.answer.through,
            view: known.view,
        };
        let _permit = self.shared.watches.acquire().await;
        if let Some(route) = self.shared.servers.route()
            && let Ok(Answer::Notifications(news)) =
                route.live.ask(&request, begun + self.interval()).await
            && !news.answer.changes.is_empty()
        {
            return;
        }
        sleep_until(begun + MIN_RENEWAL_PAUSE).await;
    }

    /// The time between two renewals.
    fn interval(&self) -> Duration {
        TICKET_CHECK_INTERVAL.min(self.lease.duration / RENEWALS_IN_LEASE)
    }
}

/// Checks that one of the `holdings` is the grant of `token`.
fn check(holdings: &[Holding], token: Token) -> Result<(), LossReason> {
    let mut reason = LossReason::SessionLost;
    for holding in holdings {
        match holding.state {
            HoldingState::Held { token: held, .. } if held == token => return Ok(()),
            HoldingState::Broken => reason = LossReason::Broken,
            HoldingState::Held { .. } | HoldingState::Queued => {}
        }
    }
    Err(reason)
}

const fn holdings(Ticket { client, session }: Ticket) -> Request {
    Request::Holdings {
        client,
        session,
        from: Seq(0),
    }
}

/// Renews the lease of a ticket. Returns the token of its lock.
pub(in crate::clerk) async fn renew(shared: &Shared, ticket: Ticket) -> Result<Token, TicketError> {
    let holdings = match ask(shared, &shared.servers, &holdings(ticket)).await? {
        Answer::Holdings(page) => page.answer.holdings,
        answer => unreachable!("holdings was answered with {answer:?}"),
    };
    // The session of an HTTP client remembers the locks that were broken.
    let states = holdings.iter().map(|it| it.state);
    let states: Vec<_> = states.filter(|it| *it != HoldingState::Broken).collect();
    match states[..] {
        [HoldingState::Held { token, .. }] => Ok(token),
        [] if !holdings.is_empty() => Err(TicketError::Broken),
        [] | [_] => Err(TicketError::Ended),
        _ => Err(TicketError::SeveralLocks),
    }
}

/// Closes the session of a ticket. It is no error if it has ended before.
pub(in crate::clerk) async fn close(
    shared: &Shared,
    servers: &Arc<ServerList>,
    Ticket { client, session }: Ticket,
) -> Result<(), TicketError> {
    let request = Request::CloseSession { client, session };
    ask(shared, servers, &request).await.map(drop)
}

async fn ask(
    shared: &Shared,
    servers: &Arc<ServerList>,
    request: &Request,
) -> Result<Answer, TicketError> {
    let TimeLimit { now, deadline, .. } = TimeLimit::new(shared.timeout);
    let asked = servers.ask(request, now, deadline).await;
    asked.map_err(|error| match error {
        AskError::Refused(..) => TicketError::Ended,
        error => error.unavailable(shared.timeout).into(),
    })
}
