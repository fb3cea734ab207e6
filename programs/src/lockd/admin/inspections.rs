//! Inspects the servers and their locks, for the admin API.
//!
//! One task runs the queries about locks in turn, and caches each result for a second. So any
//! number of open pages costs no more listings than one page. Another does so for the jobs, which
//! take a search of all records, and must not delay the locks.
//!
//! The status has a separate task, because queries about locks can hang just when the status
//! matters most. Only concurrent requests share a status: an operator who has just stopped one
//! server must not read an earlier `whole`, and stop the next.

use std::cmp::Reverse;
use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use futures::future::{join, join_all};
use hyper::StatusCode;
use serde::Serialize;
use tokio::sync::{mpsc, oneshot};
use tokio::time::{Instant, timeout};

use super::scan::{self, MAX_LOCKS_SEARCHED};
use crate::contention::Contention;
use crate::lockd::http::answer::{self, Answer, MAX_LOCKS, json, text};
use crate::recheck::{needs_recheck, recheck};
use crate::view::locks::{CycleEdgeView, prefix};
use crate::view::status::ClusterStatus;
use lockservice::clerk::{Refusal, ServerReport, ServerStatus, status};
use lockservice::inspect::LockInfo;
use lockservice::internals::server::{Observer, SomeLocks};
use lockservice::internals::service::{HistoryFilter, Records, Scope, Search};
use lockservice::transport::{Addr, Network, Servers};
use lockservice::types::{LockName, ServerId};

/// How long an answer about locks is cached.
const KEPT: Duration = Duration::from_secs(1);

/// How long to wait for the status of another server. 2 s: a member that is 300 ms away needs four
/// round trips with TLS.
const STATUS_TIMEOUT: Duration = Duration::from_secs(2);

/// How long an answer may take. Later questions wait for it.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(5);

/// How many ended grants the status page shows.
const MAX_GRANTS: usize = 30;

/// How many questions may wait.
const MAX_WAITING: usize = 100;

/// Something to inspect.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub(super) enum Question {
    /// Whether the cluster is whole, for health checks.
    Whole,
    Status,
    Locks {
        prefix: String,
        has_records: bool,
    },
    Jobs {
        prefix: String,
    },
    Lock {
        name: String,
    },
    Deadlocks,
    /// The last grants of the lock `name`, or else of the locks with `prefix`.
    History {
        name: String,
        prefix: String,
    },
}

impl Question {
    /// What the path of a request asks for, if it is a question.
    pub(super) fn parse(path: &str, query: &str) -> Option<Self> {
        let argument = |key: &str| {
            let mut arguments = form_urlencoded::parse(query.as_bytes());
            let found = arguments.find(|(name, _)| name == key);
            found.map_or_default(|(_, value)| value.into_owned())
        };
        Some(match path {
            "/whole" => Self::Whole,
            "/api/v1/status" => Self::Status,
            "/api/v1/locks" => Self::Locks {
                prefix: argument("prefix"),
                has_records: argument("records") != "false",
            },
            "/api/v1/jobs" => Self::Jobs {
                prefix: argument("prefix"),
            },
            "/api/v1/lock" => Self::Lock {
                name: argument("name"),
            },
            "/api/v1/deadlocks" => Self::Deadlocks,
            "/api/v1/history" => Self::History {
                name: argument("name"),
                prefix: argument("prefix"),
            },
            _ => return None,
        })
    }
}

/// A question, when it was asked, and where its answer goes.
type PendingQuestion = (Question, Instant, oneshot::Sender<Answer>);

/// Asks the tasks that inspect.
pub(super) struct Inspections {
    status: mpsc::Sender<PendingQuestion>,
    jobs: mpsc::Sender<PendingQuestion>,
    locks: mpsc::Sender<PendingQuestion>,
}

impl Inspections {
    pub(super) fn start(observers: Vec<Observer>, network: Arc<dyn Network>) -> Self {
        let start = |inspector: Inspector, kept| {
            let (ask, asked) = mpsc::channel(MAX_WAITING);
            tokio::spawn(inspector.run(asked, kept));
            ask
        };
        let inspector = Inspector { observers, network };
        Self {
            status: start(inspector.clone(), Duration::ZERO),
            jobs: start(inspector.clone(), KEPT),
            locks: start(inspector, KEPT),
        }
    }

    pub(super) async fn ask(&self, question: Question) -> Answer {
        let task = match question {
            Question::Whole | Question::Status => &self.status,
            Question::Jobs { .. } => &self.jobs,
            _ => &self.locks,
        };
        let (to, answer) = oneshot::channel();
        let _ = task.send((question, Instant::now(), to)).await;
        let gone = |_| {
            text(
                StatusCode::INTERNAL_SERVER_ERROR,
                "the inspection has failed\n",
            )
        };
        answer.await.unwrap_or_else(gone)
    }
}

#[derive(Clone)]
struct Inspector {
    observers: Vec<Observer>,
    network: Arc<dyn Network>,
}

/// The JSON of `lockc status`, with its sentences.
#[derive(Serialize)]
struct StatusView {
    #[serde(flatten)]
    status: ClusterStatus,
    messages: Vec<String>,
    /// The addresses of the servers in this process.
    own_addresses: Vec<String>,
}

#[derive(Serialize)]
struct DeadlocksView {
    /// The cycle of each possible deadlock.
    deadlocks: Vec<Vec<CycleEdgeView>>,
    /// Whether some locks or waiters were not searched.
    truncated: bool,
}

impl Inspector {
    async fn run(self, mut asked: mpsc::Receiver<PendingQuestion>, kept: Duration) {
        let mut known: HashMap<Question, (Instant, Answer)> = HashMap::new();
        while let Some((question, asked_at, to)) = asked.recv().await {
            if to.is_closed() {
                continue;
            }
            known.retain(|_, (at, _)| asked_at < *at + kept);
            if !known.contains_key(&question) {
                let answer = timeout(ANSWER_TIMEOUT, self.answer(&question)).await;
                let answer = answer.unwrap_or_else(|_| refused(Refusal::NotReady));
                known.insert(question.clone(), (Instant::now(), answer));
            }
            let _ = to.send(known[&question].1.clone());
        }
    }

    async fn answer(&self, question: &Question) -> Answer {
        match question {
            Question::Whole => {
                let status = self.status().await;
                let code = if status.is_whole() {
                    StatusCode::OK
                } else {
                    StatusCode::SERVICE_UNAVAILABLE
                };
                text(code, format!("{}\n", status.table(None)))
            }
            Question::Status => {
                let status = self.status().await;
                let messages = status.by_member_id().sentences();
                let own = self.observers.iter().filter_map(Observer::address);
                let view = StatusView {
                    status,
                    messages,
                    own_addresses: own.map(|it| it.to_string()).collect(),
                };
                json(StatusCode::OK, &view)
            }
            Question::Locks { prefix: begin, .. } | Question::Jobs { prefix: begin }
                if let Err(error) = prefix(begin) =>
            {
                text(StatusCode::BAD_REQUEST, format!("prefix: {error}\n"))
            }
            Question::Locks {
                prefix,
                has_records,
            } => self.locks(prefix, *has_records).await,
            Question::Jobs { prefix } => {
                let jobs = self.ask_any(|it| scan::jobs(it, prefix)).await;
                jobs.map_or_else(refused, |it| json(StatusCode::OK, &it))
            }
            Question::Lock { name } => match name.parse::<LockName>() {
                Ok(name) => self
                    .show(&name)
                    .await
                    .map_or_else(refused, |it| answer::lock(&it)),
                Err(error) => text(StatusCode::BAD_REQUEST, format!("name: {error}\n")),
            },
            Question::History {
                name,
                prefix: begin,
            } => {
                let name = (!name.is_empty()).then(|| name.parse()).transpose();
                match name.and_then(|name| Ok(answer::scope(name, prefix(begin)?))) {
                    Ok(scope) => self.history(scope).await,
                    Err(error) => text(StatusCode::BAD_REQUEST, format!("{error}\n")),
                }
            }
            Question::Deadlocks => match self.deadlocks().await {
                Ok(deadlocks) => json(StatusCode::OK, &deadlocks),
                Err(refusal) => refused(refusal),
            },
        }
    }

    /// Reads all statuses at the same moment, so that their positions in the log can be compared.
    async fn status(&self) -> ClusterStatus {
        let (mut reports, mut own) = join(self.reports(), self.own_statuses()).await;
        if needs_recheck(&reports) {
            let asked_again = recheck(&self.network, &mut reports, STATUS_TIMEOUT);
            ((), own) = join(asked_again, self.own_statuses()).await;
        }
        for (address, status) in own {
            let at = reports.iter().position(|report| report.address == address);
            let server = at.map_or(ServerId::A, |at| reports[at].server);
            let report = ServerReport::new(server, address, Ok(status));
            match at {
                Some(at) => reports[at] = report,
                None => reports.push(report),
            }
        }
        ClusterStatus::new(&reports)
    }

    async fn reports(&self) -> Vec<ServerReport> {
        let servers = self.observers.iter().map(Observer::servers);
        match Servers::of(servers.max_by_key(Vec::len).unwrap_or_default()) {
            Ok(servers) if servers.ids().len() > 1 => {
                status(&self.network, &servers, STATUS_TIMEOUT).await
            }
            // A member that knows only its own address has no other server to ask.
            _ => vec![],
        }
    }

    /// Asks the servers in this process directly, which works even at their connection limit.
    async fn own_statuses(&self) -> Vec<(Addr, ServerStatus)> {
        let ask = async |it: &Observer| Some((it.address()?, it.status().await?));
        let statuses = join_all(self.observers.iter().map(ask)).await;
        statuses.into_iter().flatten().collect()
    }

    /// Asks the first server that can answer.
    async fn ask_any<'a, T, F>(&'a self, ask: impl Fn(&'a Observer) -> F) -> Result<T, Refusal>
    where
        F: Future<Output = Result<T, Refusal>>,
    {
        let mut answer = Err(Refusal::NotReady);
        for observer in &self.observers {
            answer = ask(observer).await;
            if answer.is_ok() {
                break;
            }
        }
        answer
    }

    async fn list(&self, prefix: &str, has_records: bool) -> Result<SomeLocks, Refusal> {
        if has_records {
            let search = Search::new(prefix, Records::All);
            self.ask_any(|it| it.list(search.clone(), MAX_LOCKS_SEARCHED))
                .await
        } else {
            self.ask_any(|it| scan::without_records(it, prefix)).await
        }
    }

    async fn history(&self, scope: Scope) -> Answer {
        let history = self.ask_any(|it| it.history(scope.clone(), HistoryFilter::All, MAX_GRANTS));
        history
            .await
            .map_or_else(refused, |it| answer::history(&it))
    }

    /// Lists the locks whose names begin with `prefix`. If there are too many, lists those with the
    /// most waiters.
    async fn locks(&self, prefix: &str, has_records: bool) -> Answer {
        match self.list(prefix, has_records).await {
            Ok(mut found) => {
                if found.locks.len() > MAX_LOCKS {
                    found.locks.sort_by_key(|lock| Reverse(lock.waiters));
                    found.locks.truncate(MAX_LOCKS);
                    found.is_truncated = true;
                }
                answer::locks(&found)
            }
            Err(refusal) => refused(refusal),
        }
    }

    async fn show(&self, name: &LockName) -> Result<LockInfo, Refusal> {
        self.ask_any(|it| it.show(name.clone())).await
    }

    async fn deadlocks(&self) -> Result<DeadlocksView, Refusal> {
        let list = || self.list("", false);
        let found = Contention::search(list, |name| async move { self.show(&name).await }).await?;
        let view = |cycle: &Vec<_>| cycle.iter().map(CycleEdgeView::new).collect();
        Ok(DeadlocksView {
            deadlocks: found.cycles.iter().map(view).collect(),
            truncated: found.is_truncated,
        })
    }
}

fn refused(why: Refusal) -> Answer {
    text(StatusCode::SERVICE_UNAVAILABLE, format!("{why}\n"))
}
