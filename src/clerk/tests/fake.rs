//! A server whose answers a test sets.

use std::collections::{BTreeMap, VecDeque};
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use futures::StreamExt;
use tarpc::server::{BaseChannel, Channel};
use tarpc::trace;
use tokio::sync::Notify;
use tokio::task::JoinHandle;
use tokio::time::{Instant, sleep, timeout, timeout_at};

use crate::config::{LEASE, MAX_ENTRIES_LISTED, MAX_FRAME_BYTES};
use crate::inspect::samples::free;
use crate::rpc;
use crate::service::{
    Acquired, Answer, CallId, Change, Dispatch, Holding, HoldingState, Holdings, InView, LockInfo,
    LockService as _, MemberStatus, Notifications, Opened, Page, Refusal, Request, RequestHandler,
    Revision, RoleName, ServerStatus,
};
use crate::transport::{Addr, Listener, MemoryNetwork, Network, Stream, farewell};
use crate::types::{ClusterId, LockName, Seq, ServerId, SessionId, Token, View};

pub(super) const TIME_TO_LIVE: Duration = Duration::from_mins(10);

/// How to answer a request.
#[derive(Debug, Clone, Copy)]
pub(super) enum Reply {
    /// Answer as a server whose locks are all free.
    Yes,
    /// Refuse it.
    No(Refusal),
    /// Never answer.
    Never,
    /// Answer after this time.
    Late(Duration),
    /// Refuse it after this time.
    LateNo(Duration, Refusal),
    /// Close the connection.
    HangUp,
}

/// A kind of request in a session with a lease.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Kind {
    Open,
    Acquire,
    Release,
    Withdraw,
    Poll,
    Holdings,
    KeepAlive,
    CloseSession,
}

/// A notification.
#[derive(Debug, Clone, Copy)]
enum Notification {
    Changed(Change),
    Broken(Seq),
}

/// A fake server. Clones are the same server.
#[derive(Clone)]
pub(super) struct Fake(Arc<State>);

struct State {
    script: Mutex<Script>,
    changed: Notify,
    hang_up: Notify,
}

struct Script {
    /// Whether it shares no version of the protocol with the clerk.
    is_foreign: bool,
    /// For the next calls of `lock` and `unlock`, one each.
    next: VecDeque<Reply>,
    /// For all later calls.
    then: Reply,
    /// For all other requests outside the session with a lease.
    others: Reply,
    /// The session without a lease that it knows.
    unleased: SessionId,
    /// The session with a lease that it knows.
    leased: SessionId,
    lease: Duration,
    /// For each kind of request in the session with a lease.
    of_session: BTreeMap<Kind, Reply>,
    /// The answers to the next calls that acquire. Later ones are granted.
    acquired: VecDeque<Acquired>,
    /// The answer to releases and calls.
    was_held: bool,
    /// The locks that are held.
    locks: Vec<LockInfo>,
    /// The answers to the next `show` requests. Later ones get the real state.
    shown: VecDeque<LockInfo>,
    /// The role that it reports; none if it does not answer.
    role: Option<RoleName>,
    /// The view in which it answers.
    view: View,
    /// The holdings of the session with a lease.
    holdings: Vec<Holding>,
    /// How many holdings are on a page.
    page: usize,
    /// The number of the last grant or notification.
    revision: u64,
    notifications: Vec<(Revision, Notification)>,
    asked: Vec<Request>,
    connections: usize,
    /// The status that it reports, apart from the role.
    status: ServerStatus,
    status_requests: usize,
}

impl Script {
    fn show(&mut self, name: &LockName) -> LockInfo {
        let held = self.locks.iter().find(|lock| lock.name == *name);
        let shown = self.shown.pop_front().or_else(|| held.cloned());
        shown.unwrap_or_else(|| free(name.as_str()))
    }

    /// A page of the holdings.
    fn holdings(&self, from: Seq) -> InView<Holdings> {
        let mut left = self.holdings.iter().filter(|it| it.acquired >= from);
        let holdings = left.by_ref().take(self.page).copied().collect();
        let answer = Holdings {
            through: Revision(self.revision),
            holdings,
            next: left.next().map(|it| it.acquired),
        };
        InView {
            view: self.view,
            answer,
        }
    }

    /// All locks with this prefix, each with its first entries.
    fn page(&self, prefix: &str) -> Page {
        let locks = self.locks.iter();
        let begins = locks.filter(|lock| lock.name.as_str().starts_with(prefix));
        let mut locks: Vec<_> = begins.cloned().collect();
        for lock in &mut locks {
            lock.entries.truncate(MAX_ENTRIES_LISTED);
        }
        Page { locks, next: None }
    }
}

impl Fake {
    pub(super) fn new(server: ServerId) -> Self {
        let script = Script {
            is_foreign: false,
            next: VecDeque::new(),
            then: Reply::Yes,
            others: Reply::Yes,
            unleased: SessionId(1),
            leased: SessionId(101),
            lease: LEASE,
            of_session: BTreeMap::new(),
            acquired: VecDeque::new(),
            was_held: true,
            locks: Vec::new(),
            shown: VecDeque::new(),
            view: View::first(ServerId::A),
            holdings: Vec::new(),
            page: usize::MAX,
            role: Some(RoleName::Standalone),
            revision: 0,
            notifications: Vec::new(),
            asked: Vec::new(),
            connections: 0,
            status: ServerStatus::starting(server),
            status_requests: 0,
        };
        Self(Arc::new(State {
            script: Mutex::new(script),
            changed: Notify::new(),
            hang_up: Notify::new(),
        }))
    }

    /// Sets the answers to the next calls. Later ones are answered with yes.
    pub(super) fn on_calls(&self, replies: impl IntoIterator<Item = Reply>) {
        self.script().next = replies.into_iter().collect();
    }

    /// Sets the role that it reports; none if it does not answer.
    pub(super) fn set_role(&self, role: impl Into<Option<RoleName>>) {
        self.script().role = role.into();
    }

    /// Makes it a member of `cluster` that has `applied` this much, and advertises `servers`, of
    /// which the first leads.
    pub(super) fn advertise(&self, cluster: u64, applied: u64, servers: &[&str]) {
        let mut member: MemberStatus = postcard::from_bytes(&[0; 64]).expect("all zeros");
        member.applied = Some(applied);
        let status = &mut self.script().status;
        status.cluster = Some(ClusterId(cluster));
        status.server = None;
        status.member = Some(member);
        status.servers = servers.iter().map(ToString::to_string).collect();
        status.leader = status.servers.first().cloned();
    }

    pub(super) fn report_unconfirmed(&self) {
        self.script().status.unconfirmed = true;
    }

    pub(super) fn status_requests(&self) -> usize {
        self.script().status_requests
    }

    /// Sets the answer to all calls.
    pub(super) fn on_every_call(&self, reply: Reply) {
        self.script().then = reply;
    }

    /// Sets the answer to all requests outside the session with a lease, except calls.
    pub(super) fn on_others(&self, reply: Reply) {
        self.script().others = reply;
    }

    /// Sets the answer to a kind of request in the session with a lease.
    pub(super) fn on(&self, kind: Kind, reply: Reply) {
        self.script().of_session.insert(kind, reply);
    }

    /// Sets the answer to all requests in the session with a lease.
    pub(super) fn on_session(&self, reply: Reply) {
        use Kind::{Acquire, CloseSession, Holdings, KeepAlive, Open, Poll, Release};
        for kind in [
            Open,
            Acquire,
            Release,
            Poll,
            Holdings,
            KeepAlive,
            CloseSession,
        ] {
            self.on(kind, reply);
        }
    }

    /// Sets the answers to the next calls that acquire. Later ones are granted.
    pub(super) fn on_acquires(&self, answers: impl IntoIterator<Item = Acquired>) {
        self.script().acquired = answers.into_iter().collect();
    }

    /// Sets the answer to releases.
    pub(super) fn on_releases(&self, was_held: bool) {
        self.script().was_held = was_held;
    }

    /// Lists and shows these locks as held.
    pub(super) fn holds(&self, locks: &[LockInfo]) {
        self.script().locks = locks.to_vec();
    }

    /// Sets the answers to the next `show` requests, whatever is listed.
    pub(super) fn shows(&self, locks: impl IntoIterator<Item = LockInfo>) {
        self.script().shown = locks.into_iter().collect();
    }

    /// The number of requests to list locks.
    pub(super) fn listings(&self) -> usize {
        let asked = self.asked();
        let is_list = |request: &&Request| matches!(request, Request::Search(_));
        asked.iter().filter(is_list).count()
    }

    /// Notifies of the lock that the call `acquired` asked for: it is granted, or contended.
    pub(super) fn tell(&self, acquired: u64, token: u64, contended: bool) {
        self.push(Notification::Changed(Change {
            acquired: Seq(acquired),
            token: Token(token),
            contended,
        }));
    }

    /// Notifies of the lock that the call `acquired` asked for: it is broken.
    pub(super) fn break_lock(&self, acquired: u64) {
        self.push(Notification::Broken(Seq(acquired)));
    }

    fn push(&self, notification: Notification) {
        let mut script = self.script();
        script.revision += 1;
        let revision = Revision(script.revision);
        script.notifications.push((revision, notification));
        drop(script);
        self.0.changed.notify_waiters();
    }

    /// Enters another view with these holdings of the session: calls that wait, or hold by a token.
    /// Counts its notifications from 0 again.
    pub(super) fn enters(&self, view: View, holdings: &[(u64, Option<u64>)]) {
        let mut script = self.script();
        script.view = view;
        script.holdings = holdings.iter().map(|it| holding(*it)).collect();
        script.revision = 0;
        script.notifications.clear();
        drop(script);
        self.0.changed.notify_waiters();
    }

    /// Sets the number of holdings on a page.
    pub(super) fn tells_pages_of(&self, holdings: usize) {
        self.script().page = holdings;
    }

    /// Forgets the session with a lease. The next one gets the next number.
    pub(super) fn lose_the_leased_session(&self) {
        let mut script = self.script();
        script.leased = script.leased.next();
        script.notifications.clear();
        drop(script);
        self.0.changed.notify_waiters();
    }

    /// Forgets the session without a lease. The next one gets the next number.
    pub(super) fn lose_the_unleased_session(&self) {
        let mut script = self.script();
        script.unleased = script.unleased.next();
    }

    /// All requests so far.
    pub(super) fn asked(&self) -> Vec<Request> {
        self.script().asked.clone()
    }

    /// The ids of all calls.
    pub(super) fn calls(&self) -> Vec<CallId> {
        let id = |request| match request {
            Request::Call { id, .. } => Some(id),
            _ => None,
        };
        self.asked().into_iter().filter_map(id).collect()
    }

    /// The number of requests of this kind.
    pub(super) fn count(&self, kind: Kind) -> usize {
        let script = self.script();
        let kinds = script.asked.iter().map(kind_of);
        kinds.filter(|asked| *asked == Some(kind)).count()
    }

    /// The calls whose locks were released.
    pub(super) fn released(&self) -> Vec<u64> {
        let acquired = |request| match request {
            Request::Release { acquired, .. } => Some(acquired.0),
            _ => None,
        };
        self.asked().into_iter().filter_map(acquired).collect()
    }

    /// Waits until there were `times` requests of this kind.
    pub(super) async fn was_asked_to(&self, kind: Kind, times: usize) {
        let asked = async {
            loop {
                let changed = self.0.changed.notified();
                if self.count(kind) >= times {
                    return;
                }
                changed.await;
            }
        };
        let asked = timeout(Duration::from_hours(24), asked).await;
        asked.unwrap_or_else(|_| panic!("it was never asked to {kind:?} {times} times"));
    }

    /// Closes all connections.
    pub(super) fn hang_up(&self) {
        self.0.hang_up.notify_waiters();
    }

    pub(super) fn speak_another_protocol(&self) {
        self.script().is_foreign = true;
    }

    pub(super) fn connections(&self) -> usize {
        self.script().connections
    }

    /// Waits until there were `times` requests.
    pub(super) async fn was_asked(&self, times: usize) {
        loop {
            let changed = self.0.changed.notified();
            if self.asked().len() >= times {
                return;
            }
            changed.await;
        }
    }

    /// Listens until the handle is aborted.
    pub(super) async fn listen(&self, network: &MemoryNetwork, addr: &Addr) -> JoinHandle<()> {
        let listener = network.listen(addr).await.expect("nobody else listens");
        tokio::spawn(serve(self.clone(), listener))
    }

    fn script(&self) -> MutexGuard<'_, Script> {
        self.0.script.lock().expect("no test panicked in here")
    }

    fn take(&self, request: &Request) -> Reply {
        let mut script = self.script();
        script.asked.push(request.clone());
        self.0.changed.notify_waiters();
        let number = match request {
            Request::OpenSession { terms: None, .. }
            | Request::Show { .. }
            | Request::ShowWithoutAttributes { .. }
            | Request::IsHeld { .. }
            | Request::Watch(_)
            | Request::History(_)
            | Request::CheckRecords
            | Request::IsRecorded { .. }
            | Request::RaiseTokens { .. }
            | Request::AcquireEntry { .. }
            | Request::ChangeEntry { .. }
            | Request::Grants { .. }
            | Request::Search(_)
            | Request::NotedHistory(..)
            | Request::NotedRelease { .. }
            | Request::NotedClose { .. }
            | Request::List { .. } => script.unleased,
            Request::OpenSession { terms: Some(_), .. } => script.leased,
            Request::Call { id, .. }
            | Request::Acquire { id, .. }
            | Request::AcquireWith { id, .. }
            | Request::SetValue { id, .. }
            | Request::Release { id, .. }
            | Request::Withdraw { id, .. }
            | Request::Retain { id, .. }
            | Request::Break { id, .. } => id.session,
            Request::Poll {
                session: session_id,
                ..
            }
            | Request::LongPoll {
                session: session_id,
                ..
            }
            | Request::Holdings {
                session: session_id,
                ..
            }
            | Request::HeldName {
                session: session_id,
                ..
            }
            | Request::FindEntry {
                session: session_id,
                ..
            }
            | Request::KeepAlive {
                session: session_id,
                ..
            }
            | Request::CloseSession {
                session: session_id,
                ..
            } => *session_id,
        };
        if number != script.unleased && number != script.leased {
            return Reply::No(Refusal::UnknownSession);
        }
        match (request, kind_of(request)) {
            (Request::Call { .. }, _) => script.next.pop_front().unwrap_or(script.then),
            (_, Some(kind)) => *script.of_session.get(&kind).unwrap_or(&Reply::Yes),
            (_, None) => script.others,
        }
    }

    async fn answer(&self, request: &Request) -> Result<Answer, Refusal> {
        if let Request::Poll {
            session,
            since,
            view,
            ..
        }
        | Request::LongPoll {
            session,
            since,
            view,
            ..
        } = request
        {
            let hold = match request {
                Request::Poll { .. } => self.script().lease / 4,
                _ => crate::config::LONG_POLL_HOLD,
            };
            return self
                .notifications(*session, *since, *view, Instant::now() + hold)
                .await
                .map(Box::new)
                .map(Answer::Notifications);
        }
        let mut script = self.script();
        Ok(match request {
            Request::OpenSession { terms: None, .. } => Answer::Opened(Opened {
                session: script.unleased,
                time_to_live: TIME_TO_LIVE,
                inside: Vec::new(),
                view: script.view,
            }),
            Request::OpenSession {
                terms: Some(terms), ..
            } => {
                script.lease = terms.lease.duration();
                Answer::Opened(Opened {
                    session: script.leased,
                    time_to_live: terms.lease.duration(),
                    inside: terms.inside.into_iter().collect(),
                    view: script.view,
                })
            }
            Request::Call { .. }
            | Request::Release { .. }
            | Request::Retain { .. }
            | Request::SetValue { .. } => Answer::Call(script.was_held),
            // Nobody waits behind the clerk, so its entry stays.
            Request::Withdraw { .. } => Answer::Acquired(Acquired::Queued),
            Request::Acquire { .. } | Request::AcquireWith { .. } => {
                script.revision += 1;
                let granted = Acquired::Granted(Token(script.revision));
                Answer::Acquired(script.acquired.pop_front().unwrap_or(granted))
            }
            Request::Holdings { from, .. } => Answer::Holdings(script.holdings(*from).into()),
            Request::Show { name } | Request::ShowWithoutAttributes { name } => {
                Answer::Lock(script.show(name).into())
            }
            Request::IsHeld { name } => Answer::Call(script.show(name).is_held()),
            Request::HeldName { acquired, .. } => {
                let name = |request: &Request| match request {
                    Request::Acquire { id, name, .. } if id.seq == *acquired => Some(name.clone()),
                    _ => None,
                };
                Answer::Name(script.asked.iter().rev().find_map(name))
            }
            Request::Search(search) => Answer::Page(script.page(&search.prefix).into()),
            _ => Answer::Done,
        })
    }

    /// Waits for notifications after `since`, until the poll `ends`.
    async fn notifications(
        &self,
        session: SessionId,
        since: Revision,
        view: View,
        ends: Instant,
    ) -> Result<InView<Notifications>, Refusal> {
        loop {
            let pushed = self.0.changed.notified();
            {
                let script = self.script();
                if session != script.leased {
                    return Err(Refusal::UnknownSession);
                }
                let mut notifications = Notifications {
                    through: Revision(script.revision),
                    ..Notifications::default()
                };
                let is_met = view == script.view;
                for (_, notification) in script
                    .notifications
                    .iter()
                    .filter(|it| is_met && it.0 > since)
                {
                    match notification {
                        Notification::Changed(change) => notifications.changes.push(*change),
                        Notification::Broken(acquired) => notifications.broken.push(*acquired),
                    }
                }
                let is_any = !notifications.changes.is_empty() || !notifications.broken.is_empty();
                if is_any || !is_met || Instant::now() >= ends {
                    return Ok(InView {
                        view: script.view,
                        answer: notifications,
                    });
                }
            }
            let _ = timeout_at(ends, pushed).await;
        }
    }
}

fn holding((acquired, token): (u64, Option<u64>)) -> Holding {
    let held = |token| HoldingState::Held {
        token: Token(token),
        contended: false,
    };
    Holding {
        acquired: Seq(acquired),
        state: token.map_or(HoldingState::Queued, held),
    }
}

/// The kind of a request in a session with a lease. Such sessions have numbers of three digits.
fn kind_of(request: &Request) -> Option<Kind> {
    Some(match request {
        Request::OpenSession { terms: Some(_), .. } => Kind::Open,
        Request::Acquire { .. } | Request::AcquireWith { .. } => Kind::Acquire,
        Request::Release { .. } | Request::Retain { .. } | Request::SetValue { .. } => {
            Kind::Release
        }
        Request::Withdraw { .. } => Kind::Withdraw,
        Request::Poll { .. } | Request::LongPoll { .. } => Kind::Poll,
        Request::Holdings { .. } | Request::FindEntry { .. } | Request::HeldName { .. } => {
            Kind::Holdings
        }
        Request::KeepAlive {
            session: session_id,
            ..
        } if session_id.0 > 100 => Kind::KeepAlive,
        Request::CloseSession {
            session: session_id,
            ..
        } if session_id.0 > 100 => Kind::CloseSession,
        Request::OpenSession { terms: None, .. }
        | Request::Call { .. }
        | Request::Break { .. }
        | Request::ShowWithoutAttributes { .. }
        | Request::Show { .. }
        | Request::List { .. }
        | Request::Search(_)
        | Request::NotedHistory(..)
        | Request::NotedRelease { .. }
        | Request::NotedClose { .. }
        | Request::KeepAlive { .. }
        | Request::Watch(_)
        | Request::History(_)
        | Request::CheckRecords
        | Request::IsRecorded { .. }
        | Request::RaiseTokens { .. }
        | Request::AcquireEntry { .. }
        | Request::ChangeEntry { .. }
        | Request::Grants { .. }
        | Request::IsHeld { .. }
        | Request::CloseSession { .. } => return None,
    })
}

async fn serve(fake: Fake, mut listener: Listener) {
    let mut connections = tokio::task::JoinSet::new();
    loop {
        let (stream, _) = listener.accept().await.expect("it listens");
        connections.spawn(serve_connection(fake.clone(), stream));
    }
}

async fn serve_connection(fake: Fake, mut stream: Stream) {
    let cluster = fake.script().status.cluster;
    if fake.script().is_foreign {
        let _ = farewell(&mut stream, b"lockserv\0\x12\x01\0\x0b").await;
        return;
    }
    if rpc::greet(&mut stream).await.is_err() || rpc::welcome(&mut stream, cluster).await.is_err() {
        return;
    }
    fake.script().connections += 1;
    let hang_up = Arc::new(Notify::new());
    let handler = Handler {
        fake: fake.clone(),
        hang_up: hang_up.clone(),
    };
    let calls = BaseChannel::with_defaults(rpc::server_transport(stream, MAX_FRAME_BYTES))
        .execute(Dispatch(handler).serve());
    let serving = calls.for_each(async |call| {
        tokio::spawn(call);
    });
    tokio::select! {
        () = serving => {}
        () = hang_up.notified() => {}
        () = fake.0.hang_up.notified() => {}
    }
}

#[derive(Clone)]
struct Handler {
    fake: Fake,
    hang_up: Arc<Notify>,
}

impl RequestHandler for Handler {
    async fn handle(&self, _: trace::Context, request: Request) -> Result<Answer, Refusal> {
        match self.fake.take(&request) {
            Reply::Yes => self.fake.answer(&request).await,
            Reply::No(refusal) => Err(refusal),
            Reply::Never => std::future::pending().await,
            Reply::Late(by) => {
                sleep(by).await;
                self.fake.answer(&request).await
            }
            Reply::LateNo(by, refusal) => {
                sleep(by).await;
                Err(refusal)
            }
            Reply::HangUp => {
                self.hang_up.notify_one();
                std::future::pending().await
            }
        }
    }

    async fn status(&self) -> Box<ServerStatus> {
        let role = self.fake.script().role;
        self.fake.script().status_requests += 1;
        let mut status = self.fake.script().status.clone();
        status.role = match role {
            Some(role) => role,
            None => std::future::pending().await,
        };
        Box::new(status)
    }
}
