//! All that the judge learns of a run, as plain data. Times count from the start of the run.

use std::collections::BTreeMap;
use std::fmt::{self, Display, Formatter};
use std::time::Duration;

use crate::protocol::{Outcome, Request, Time};
use crate::ways::Language;

#[derive(Debug, Default)]
pub(crate) struct History {
    /// Whether the servers are a pair, which a stalled machine can split.
    pub(crate) is_pair: bool,
    /// By the id of their request.
    pub(crate) attempts: Vec<Attempt>,
    pub(crate) disturbances: Vec<Disturbance>,
    pub(crate) controls: Controls,
    pub(crate) comparisons: Vec<Comparison>,
    pub(crate) bystanders: Vec<Bystander>,
    /// When a listing that was requested then last showed each grant.
    pub(crate) listed: BTreeMap<Grant, Time>,
    /// What the servers still had long after the last request.
    pub(crate) leftovers: Vec<String>,
    pub(crate) end: Time,
}

impl History {
    pub(crate) fn select(&self, ids: &[usize]) -> impl Iterator<Item = &Attempt> {
        ids.iter().map(|id| &self.attempts[*id])
    }
}

/// A driver process, and those that replace it after a kill.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Client {
    pub(crate) index: usize,
    pub(crate) language: Language,
}

#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Grant {
    pub(crate) name: String,
    pub(crate) token: u64,
}

/// A request, and the reports on it.
#[derive(Debug, Clone)]
pub(crate) struct Attempt {
    pub(crate) client: Client,
    pub(crate) request: Request,
    /// When the test sent the request to the driver.
    pub(crate) submitted: Time,
    pub(crate) asked: Time,
    pub(crate) grants: Vec<Grant>,
    pub(crate) began: Option<Time>,
    /// The last time at which the work was assured of its lock.
    pub(crate) held: Option<Time>,
    pub(crate) ended: Option<Time>,
    pub(crate) was_told: bool,
    pub(crate) has_succeeded: bool,
    pub(crate) finished: Option<Time>,
    pub(crate) outcome: Option<Outcome>,
}

impl Attempt {
    pub(crate) const fn new(client: Client, request: Request, asked: Time) -> Self {
        Self {
            client,
            request,
            submitted: asked,
            asked,
            grants: Vec::new(),
            began: None,
            held: None,
            ended: None,
            was_told: false,
            has_succeeded: false,
            finished: None,
            outcome: None,
        }
    }

    pub(crate) const fn is_done(&self) -> bool {
        matches!(self.outcome, Some(Outcome::Done))
    }

    pub(crate) const fn is_lost(&self) -> bool {
        matches!(self.outcome, Some(Outcome::Lost(_)))
    }

    /// Whether the work is a command, which learns of a loss by a signal and not by its own clock.
    pub(crate) fn is_command(&self) -> bool {
        self.client.language == Language::Lockc
    }

    /// Whether the work is a command whose `lockc` gets SIGTERM, unless it has ended by then.
    pub(crate) fn is_cancelled_command(&self) -> bool {
        self.is_command() && self.request.cancel_ms.is_some()
    }
}

#[derive(Debug, Clone)]
pub(crate) struct Disturbance {
    pub(crate) span: Span,
    pub(crate) effect: Effect,
}

/// What a fault means for the promises. The judge never learns which fault it was.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Effect {
    /// Some servers fail. The controls measure for how long that interrupts the service.
    Degraded,
    /// A pair loses both servers, and with them all locks and records.
    StateLost,
    /// The client may be unable to reach the servers.
    Disconnected(Client),
    /// The client's process does not run.
    Suspended(Client),
    /// The client's own program keeps its thread occupied, which must not cost it a lock.
    Occupied(Client),
    Broken(Grant),
}

/// What the test itself has measured beside the clients.
#[derive(Debug, Default)]
pub(crate) struct Controls {
    /// The times for which a timer was overdue.
    pub(crate) timers: Vec<Span>,
    /// Each read, until it succeeded. Like a renewal, it needs a leader and no write.
    pub(crate) reads: Vec<Span>,
    /// Each acquisition and release of a free lock, until both succeeded.
    pub(crate) cycles: Vec<Span>,
}

/// Two loads at the same time, of which the first must complete half as much as the second.
#[derive(Debug, Clone)]
pub(crate) struct Comparison {
    pub(crate) what: String,
    /// A comparison that falls short is repeated.
    pub(crate) rounds: Vec<Round>,
}

#[derive(Debug, Clone, Copy)]
pub(crate) struct Round {
    pub(crate) span: Span,
    pub(crate) completed: usize,
    pub(crate) baseline: usize,
}

/// An ordinary program in one client.
#[derive(Debug, Clone)]
pub(crate) struct Bystander {
    pub(crate) client: Client,
    pub(crate) program: Program,
    /// For the reader only: the rules are the same under all conditions.
    conditions: String,
    pub(crate) samples: Vec<Sample>,
}

impl Bystander {
    pub(crate) fn new(client: Client, program: Program, conditions: &str) -> Self {
        Self {
            client,
            program,
            conditions: conditions.to_owned(),
            samples: Vec::new(),
        }
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Program {
    /// Many callers ask for one free shared lock at once.
    Readers,
    /// Callers arrive steadily, and each takes a free lock of its own.
    Handlers,
    /// Callers arrive steadily, and take one free shared lock.
    SharedHandlers,
    /// The locks come free within the time limit.
    Waiters,
    /// Tries for held locks and for free ones.
    Tries,
    /// The program ends, with requests pending.
    Exit,
}

/// One execution of a bystander's program. It names requests by their ids.
#[derive(Debug, Clone, Default)]
pub(crate) struct Sample {
    pub(crate) span: Span,
    pub(crate) requests: Vec<usize>,
    /// The same requests of the same client at the same time, each for a free lock of its own.
    pub(crate) controls: Vec<usize>,
    /// The rival's requests that hold some of the locks.
    pub(crate) holders: Vec<usize>,
}

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Span {
    pub(crate) from: Time,
    pub(crate) to: Time,
}

impl Span {
    pub(crate) const fn new(from: Time, to: Time) -> Self {
        Self { from, to }
    }

    pub(crate) const fn length(self) -> Duration {
        self.to.saturating_sub(self.from)
    }

    pub(crate) fn overlaps(self, other: Self) -> bool {
        self.from <= other.to && other.from <= self.to
    }

    /// Returns this span together with the `time` before it.
    pub(crate) const fn and_before(self, time: Duration) -> Self {
        Self::new(self.from.saturating_sub(time), self.to)
    }

    /// Returns how much of this span lies in any of the others.
    pub(crate) fn covered_by(self, others: impl Iterator<Item = Self>) -> Duration {
        let mut others: Vec<_> = others.collect();
        others.sort_unstable();
        let mut covered = Duration::ZERO;
        let mut reached = self.from;
        for other in others {
            covered += Self::new(other.from.max(reached), other.to.min(self.to)).length();
            reached = reached.max(other.to);
        }
        covered
    }
}

impl Display for Span {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        write!(f, "{:.1?} to {:.1?}", self.from, self.to)
    }
}

impl Display for Client {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        write!(f, "{}-{}", self.language.name(), self.index)
    }
}

impl Display for Bystander {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        write!(f, "{} {:?} {}", self.client, self.program, self.conditions)
    }
}

impl Display for Attempt {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        write!(
            f,
            "{} {:?}\n        asked {:.3?}",
            self.client, self.request, self.asked
        )?;
        let times = [
            ("began", self.began),
            ("held", self.held),
            (if self.was_told { "told" } else { "ended" }, self.ended),
            ("finished", self.finished),
        ];
        for (event, time) in times {
            if let Some(time) = time {
                write!(f, ", {event} {time:.3?}")?;
            }
        }
        for grant in &self.grants {
            write!(f, ", token {}", grant.token)?;
        }
        self.outcome.iter().try_for_each(|it| write!(f, ": {it:?}"))
    }
}
