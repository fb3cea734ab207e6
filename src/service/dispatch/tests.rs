use std::assert_matches;
use std::sync::Mutex;
use std::time::Duration;

use tarpc::context;
use tarpc::server::Serve as _;

use super::*;
use crate::config::LEASE;
use crate::inspect::samples::free;
use crate::service::{
    EntryChange, HistoryFilter, LockMode, Position, Records, RunNote, RunNotes, RunOutcome, Scope,
    Search, SessionEntry, Updates, WatchCursor, WatchRequest,
};
use crate::types::{ClusterId, Lease, OpNumber, ServerId};

/// Notes each request, and gives all of them the same answer.
#[derive(Debug, Clone)]
struct Scripted {
    requests: Arc<Mutex<Vec<Request>>>,
    answer: Result<Answer, Refusal>,
}

impl RequestHandler for Scripted {
    async fn handle(&self, _: trace::Context, request: Request) -> Result<Answer, Refusal> {
        self.requests.lock().expect("no panic").push(request);
        self.answer.clone()
    }

    async fn status(&self) -> Box<ServerStatus> {
        Box::new(ServerStatus::starting(ServerId::A))
    }
}

/// Sends a message to a handler that gives this answer. Returns what the handler got, and what its
/// client gets.
fn exchange(
    message: LockServiceRequest,
    answer: Result<Answer, Refusal>,
) -> (Vec<Request>, Result<Answer, Refusal>) {
    let requests = Arc::default();
    let handler = Scripted {
        requests: Arc::clone(&requests),
        answer,
    };
    let served = Dispatch(handler).serve().serve(context::current(), message);
    let response = served.now_or_never().expect("it waits for nothing");
    let requests = requests.lock().expect("no panic").clone();
    (requests, response.expect("a response").into_answer())
}

const CLIENT: ClientId = ClientId::from_u128(1);
const SESSION: SessionId = SessionId(2);
const ID: CallId = CallId {
    client: CLIENT,
    session: SESSION,
    seq: Seq(4),
    first_incomplete: Seq(3),
};

fn value_set() -> (Request, Answer) {
    let id = ID;
    let acquired = Seq(1);
    let value = "v".parse().expect("a value");
    (
        Request::SetValue {
            id,
            acquired,
            value,
        },
        Answer::Call(true),
    )
}

fn held_name(name: LockName) -> (Request, Answer) {
    let request = Request::HeldName {
        client: CLIENT,
        session: SESSION,
        acquired: Seq(1),
    };
    (request, Answer::Name(Some(name)))
}

fn history(name: LockName) -> (Request, Answer) {
    let request = crate::service::HistoryRequest {
        scope: Scope::Holders(name),
        before: None,
        most: 1,
    };
    let page = crate::service::HistoryPage {
        grants: Vec::new(),
        next: None,
        complete_since: crate::types::UnixTime(1),
    };
    (
        Request::History(request.into()),
        Answer::History(page.into()),
    )
}

/// The requests of version 20 that carry a note, or ask for the notes.
fn noted(name: &LockName) -> [(Request, Answer); 4] {
    let (Request::History(request), Answer::History(page)) = history(name.clone()) else {
        panic!("it asks for the history");
    };
    let note = RunNote::of_job(RunOutcome::Failed);
    let change = Request::ChangeEntry {
        id: ID,
        name: name.clone(),
        acquired: Seq(1),
        change: EntryChange::NotedRelease(note),
    };
    [
        (
            Request::NotedHistory(request, HistoryFilter::Jobs),
            Answer::NotedHistory(page, Vec::new()),
        ),
        (Request::release(ID, Seq(1), Some(note)), Answer::Call(true)),
        (
            Request::close(CLIENT, SESSION, Some(RunNotes::All(note))),
            Answer::Done,
        ),
        (change, Answer::Call(true)),
    ]
}

fn watched(name: LockName) -> (Request, Answer) {
    let request = WatchRequest {
        scope: Scope::Holders(name),
        from: None,
        hold: Duration::ZERO,
    };
    let end = Position {
        op: OpNumber(1),
        index: 0,
    };
    let history = (ClusterId(1), View::first(ServerId::A));
    let cursor = WatchCursor {
        history,
        scope: 0,
        next: end,
        scan: None,
    };
    let updates = Updates {
        is_reset: true,
        page: Vec::new(),
        cursor,
        end,
    };
    (
        Request::Watch(request.into()),
        Answer::Updates(updates.into()),
    )
}

/// A request for the session's queue entry, with its answer.
fn found(name: LockName) -> (Request, Answer) {
    let request = Request::FindEntry {
        client: CLIENT,
        session: SESSION,
        name,
    };
    let entry = SessionEntry {
        acquired: Seq(1),
        mode: LockMode::Exclusive,
        token: Some(Token(7)),
    };
    let answer = FoundEntry {
        entry: Some(entry),
        next_call: Seq(5),
        attributes: crate::service::AcquireAttributes::default(),
        through: Revision(9),
    };
    let view = View::first(ServerId::A);
    (request, Answer::Entry(InView { view, answer }.into()))
}

fn polls() -> [(Request, Answer); 2] {
    let client = CLIENT;
    let session = SESSION;
    let since = Revision(8);
    let view = View::first(ServerId::A);
    let answer = Notifications::default();
    let answer = Answer::Notifications(InView { view, answer }.into());
    let polls = [
        Request::Poll {
            client,
            session,
            since,
            view,
        },
        Request::LongPoll {
            client,
            session,
            since,
            view,
        },
    ];
    polls.map(|poll| (poll, answer.clone()))
}

/// Each request about the lock `name`, or none in particular, with an answer to it.
pub(crate) fn exchanges(name: &LockName) -> Vec<(Request, Answer)> {
    let id = ID;
    let client = CLIENT;
    let session = SESSION;
    let acquired = Seq(1);
    let view = View::first(ServerId::A);
    let second = Duration::from_secs(1);
    let name = name.clone();
    let call = |verb| Request::Call {
        id,
        verb,
        name: name.clone(),
    };
    let open = Request::OpenSession {
        client,
        terms: Some(SessionTerms::nameless(Lease::new(LEASE).expect("a lease"))),
    };
    let opened = Opened {
        session,
        time_to_live: second,
        inside: vec![SessionId(1)],
        view,
    };
    let acquire = Request::Acquire {
        id,
        name: name.clone(),
        options: AcquireOptions {
            mode: LockMode::Shared,
            waits: true,
        },
    };
    let retain = Request::Retain {
        id,
        acquired,
        retention: Retention::new(second).expect("less than a day"),
    };
    let broken = Request::Break {
        id,
        name: name.clone(),
        token: Token(7),
        reason: "why".to_owned(),
        address: None,
    };
    let list = Request::List {
        prefix: "x".to_owned(),
        from: Cursor::default(),
        visible: None,
    };
    let page = Page {
        locks: vec![free("x")],
        next: None,
    };
    let compare = Request::Holdings {
        client,
        session,
        from: Seq(2),
    };
    let holdings = InView {
        view,
        answer: Holdings {
            through: Revision(9),
            holdings: Vec::new(),
            next: Some(Seq(5)),
        },
    };
    let [polled, long_polled] = polls();
    let of_gateway = gateway_exchanges(&name);
    let with_notes = noted(&name);
    let mut all = vec![
        (open, Answer::Opened(opened)),
        (call(Verb::Lock), Answer::Call(true)),
        (call(Verb::Unlock), Answer::Call(false)),
        (acquire, Answer::Acquired(Acquired::Granted(Token(7)))),
        (Request::Release { id, acquired }, Answer::Call(true)),
        (Request::Withdraw { id, acquired }, Answer::Call(true)),
        (retain, Answer::Call(false)),
        (broken, Answer::Call(true)),
        found(name.clone()),
        watched(name.clone()),
        value_set(),
        (Request::IsHeld { name: name.clone() }, Answer::Call(true)),
        held_name(name.clone()),
        history(name.clone()),
        (
            Request::Search(Search::new("x", Records::Newest).into()),
            Answer::Found(page.clone().into()),
        ),
        (Request::CheckRecords, Answer::Done),
        (Request::RaiseTokens { above: Token(7) }, Answer::Done),
        (Request::Show { name }, Answer::Lock(free("x").into())),
        (list, Answer::Page(page.into())),
        polled,
        long_polled,
        (compare, Answer::Holdings(holdings.into())),
        (Request::KeepAlive { client, session }, Answer::Done),
        (Request::CloseSession { client, session }, Answer::Done),
    ];
    all.extend(of_gateway);
    all.extend(with_notes);
    all
}

fn gateway_exchanges(name: &LockName) -> [(Request, Answer); 6] {
    let acquire = Request::AcquireEntry {
        client: CLIENT,
        session: SESSION,
        name: name.clone(),
        options: AcquireOptions {
            mode: LockMode::Shared,
            waits: true,
        },
        attributes: Arc::default(),
    };
    let release = Request::ChangeEntry {
        id: ID,
        name: name.clone(),
        acquired: Seq(1),
        change: EntryChange::Release,
    };
    let retain = Request::ChangeEntry {
        id: ID,
        name: name.clone(),
        acquired: Seq(1),
        change: EntryChange::Retain(Retention::ZERO),
    };
    let decline = Request::ChangeEntry {
        id: ID,
        name: name.clone(),
        acquired: Seq(1),
        change: EntryChange::Decline { is_own: true },
    };
    let is_recorded = Request::IsRecorded { name: name.clone() };
    let grants = Request::Grants {
        client: CLIENT,
        session: SESSION,
        from: Seq(2),
    };
    [
        (acquire, Answer::Acquired(Acquired::Queued)),
        (release, Answer::Call(true)),
        (retain, Answer::Call(true)),
        (decline, Answer::Call(true)),
        (is_recorded, Answer::Call(false)),
        (grants, Answer::Grants(None)),
    ]
}

#[test]
fn a_handler_gets_the_request_that_was_sent_and_its_client_the_answer() {
    for (request, answer) in exchanges(&"x".parse().expect("a name")) {
        let exchanged = exchange(request.clone().into(), Ok(answer.clone()));
        assert_eq!(exchanged, (vec![request.unbatched()], Ok(answer)));
    }
}

#[test]
fn a_client_gets_the_refusal_of_each_request() {
    for (request, _) in exchanges(&"x".parse().expect("a name")) {
        let (_, answer) = exchange(request.into(), Err(Refusal::NotReady));
        assert_eq!(answer, Err(Refusal::NotReady));
    }
}

#[test]
fn an_invalid_name_does_not_reach_the_handler() {
    let lock = LockServiceRequest::Lock {
        id: ID,
        name: String::new(),
    };
    let (requests, answer) = exchange(lock, Ok(Answer::Call(true)));
    assert_matches!(answer, Err(Refusal::InvalidName(_)));
    assert_eq!(requests, []);
}
