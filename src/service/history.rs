//! The history of ended grants, and the messages that read it page by page, the newest first.

use std::fmt;
use std::time::Duration;

use serde::{Deserialize, Deserializer, Serialize, Serializer};

#[cfg(feature = "server")]
use super::{Answer, Refusal};
use super::{LockMode, Position, Request, RunNote, RunOutcome, Scope};
use crate::types::{
    ClientAddress, ClientPrefix, LockName, SessionId, SessionName, Token, UnixTime,
};

/// Ended grants of owned locks, as the leading server remembers them.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct History {
    /// The grants in the order in which they ended, the oldest first.
    pub grants: Vec<EndedGrant>,
    /// No grant that ended at this time or later is missing. Earlier ones may be.
    ///
    /// After the leader's clock was ahead, this can be later than necessary, up to the present.
    /// After it was behind, this can be too early for the grants of that period.
    pub complete_since: UnixTime,
    /// Whether the server remembers older grants than the number that was asked for.
    pub is_truncated: bool,
}

/// A grant of an owned lock that has ended. Times are whole seconds, by the leader's wall clock.
///
/// Serde's binary formats omit `outcome`, `is_job` and `is_pause`, because the format on the wire
/// is frozen. Human-readable formats, such as JSON, have all fields.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
#[non_exhaustive]
pub struct EndedGrant {
    /// The name of the lock.
    pub name: LockName,
    /// The client that held it.
    pub client: ClientPrefix,
    /// The client's session.
    pub session: SessionId,
    /// The name that the client gave to its session.
    pub session_name: Option<SessionName>,
    /// The address from which the client opened the session.
    pub address: Option<ClientAddress>,
    /// How many holders the lock could have at once.
    pub mode: LockMode,
    /// The fencing token.
    pub token: Token,
    /// When the lock was granted.
    pub since: UnixTime,
    /// When the grant ended.
    pub until: UnixTime,
    /// How long the holder waited for it; `None` if it asked before the server's history began.
    pub waited: Option<Duration>,
    /// Whether others waited for the lock during the grant.
    pub contended: bool,
    /// How the grant ended.
    pub end: GrantEnd,
    /// The reason for a break: its first 1,024 bytes. `None` if the log has no note of it. A pause
    /// that has ended by its time has its own reason here.
    pub reason: Option<String>,
    /// The address of the client that broke the lock.
    pub broken_by: Option<ClientAddress>,
    /// How the run under the lock ended, if its holder has reported that with the release. Jobs and
    /// `lockc run` do so.
    pub outcome: Option<RunOutcome>,
    /// Whether `outcome` is that of a job which runs once for a key or period.
    pub is_job: bool,
    /// Whether it was a pause, by `lockc jobs pause`.
    pub is_pause: bool,
}

/// What is known of a grant beyond the frozen format of [`EndedGrant`].
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub enum GrantKind {
    /// Nothing.
    #[default]
    Plain,
    /// Its holder has reported a run.
    Run(RunNote),
    /// It was a pause.
    Pause,
}

impl EndedGrant {
    /// How long the lock was held, a retention included.
    #[must_use]
    pub const fn held(&self) -> Duration {
        Duration::from_secs(self.until.0.saturating_sub(self.since.0))
    }

    /// Whether this is a run that was lost, if its lock is a job's: its holder was gone or was
    /// broken, and so reported nothing.
    #[doc(hidden)]
    #[must_use]
    pub const fn may_be_lost_run(&self) -> bool {
        self.end.is_loss() && !self.is_pause
    }

    pub(crate) const fn with_kind(mut self, kind: GrantKind) -> Self {
        match kind {
            GrantKind::Plain => {}
            GrantKind::Run(note) => {
                self.outcome = Some(note.outcome);
                self.is_job = note.is_job;
            }
            GrantKind::Pause => self.is_pause = true,
        }
        self
    }

    #[cfg(feature = "server")]
    const fn kind(&self) -> GrantKind {
        let is_job = self.is_job;
        match self.outcome {
            Some(outcome) => GrantKind::Run(RunNote { outcome, is_job }),
            None if self.is_pause => GrantKind::Pause,
            None => GrantKind::Plain,
        }
    }
}

/// Defines a format of [`EndedGrant`], with these serde attributes on its newer fields.
macro_rules! grant_format {
    ($name:ident $(, $newer:meta)?) => {
        #[derive(Serialize, Deserialize)]
        #[serde(remote = "EndedGrant", rename = "EndedGrant")]
        struct $name {
            name: LockName,
            client: ClientPrefix,
            session: SessionId,
            session_name: Option<SessionName>,
            address: Option<ClientAddress>,
            mode: LockMode,
            token: Token,
            since: UnixTime,
            until: UnixTime,
            waited: Option<Duration>,
            contended: bool,
            end: GrantEnd,
            reason: Option<String>,
            broken_by: Option<ClientAddress>,
            #[serde(default $(, $newer)?)]
            outcome: Option<RunOutcome>,
            #[serde(default $(, $newer)?)]
            is_job: bool,
            #[serde(default $(, $newer)?)]
            is_pause: bool,
        }
    };
}

grant_format!(Text);
grant_format!(Binary, skip);

impl Serialize for EndedGrant {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        if serializer.is_human_readable() {
            Text::serialize(self, serializer)
        } else {
            Binary::serialize(self, serializer)
        }
    }
}

impl<'de> Deserialize<'de> for EndedGrant {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        if deserializer.is_human_readable() {
            Text::deserialize(deserializer)
        } else {
            Binary::deserialize(deserializer)
        }
    }
}

/// How a grant ended.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
#[non_exhaustive]
pub enum GrantEnd {
    /// The holder released the lock, or closed its session.
    Released,
    /// The holder's lease expired.
    Expired,
    /// A client broke the lock.
    Broken,
    /// The holder had gone, and a retention held the lock until now.
    RetentionEnded,
}

impl GrantEnd {
    /// Whether the holder had no say in it.
    pub(crate) const fn is_loss(self) -> bool {
        matches!(self, Self::Expired | Self::Broken)
    }

    /// Its name in JSON: `released`, `expired`, `broken` or `retention_ended`.
    #[must_use]
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Released => "released",
            Self::Expired => "expired",
            Self::Broken => "broken",
            Self::RetentionEnded => "retention_ended",
        }
    }
}

impl fmt::Display for GrantEnd {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(self.as_str())
    }
}

/// Asks for a page of the history.
#[derive(Debug, Clone, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct HistoryRequest {
    /// The locks.
    pub scope: Scope,
    /// The `next` of the last page; `None` at first. It is valid at every server.
    pub before: Option<Position>,
    /// The maximum number of grants.
    pub most: u64,
}

/// Which grants the reader of a history needs. It may get others too.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub enum HistoryFilter {
    /// All of them.
    All,
    /// What concerns jobs: their runs, the grants that were lost, and the records that have ended
    /// by their time. A page may leave out one if it has a later one of its kind for the same job.
    Jobs,
}

/// The answer to a [`HistoryRequest`].
#[derive(Debug, Clone, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct HistoryPage {
    /// Some grants, the newest first.
    pub grants: Vec<EndedGrant>,
    /// Where the next page begins; `None` after the oldest grant.
    pub next: Option<Position>,
    /// See [`History::complete_since`].
    pub complete_since: UnixTime,
}

impl HistoryPage {
    /// The kind of each grant, for [`Answer::NotedHistory`](super::Answer::NotedHistory).
    #[cfg(feature = "server")]
    pub(crate) fn kinds(&self) -> Vec<GrantKind> {
        self.grants.iter().map(EndedGrant::kind).collect()
    }

    /// Gives decoded grants their kinds back.
    pub(crate) fn with_kinds(mut self, kinds: Vec<GrantKind>) -> Self {
        let mut kinds = kinds.into_iter();
        let restore = |it: EndedGrant| it.with_kind(kinds.next().unwrap_or_default());
        self.grants = self.grants.into_iter().map(restore).collect();
        self
    }
}

/// Reads the newest `most` grants of `scope`.
///
/// # Errors
///
/// The first error of `ask`.
pub(crate) async fn read_history<F, E>(
    ask: impl Fn(Request) -> F,
    scope: Scope,
    filter: HistoryFilter,
    most: usize,
) -> Result<History, E>
where
    F: Future<Output = Result<Box<HistoryPage>, E>>,
{
    let mut grants = Vec::new();
    let mut before = None;
    let mut complete_since = UnixTime(0);
    // One more than `most` tells whether there are more.
    while let Some(missing) = most.checked_sub(grants.len()) {
        let scope = scope.clone();
        let most = (missing as u64).saturating_add(1);
        let request = HistoryRequest {
            scope,
            before,
            most,
        };
        let page = ask(Request::NotedHistory(request.into(), filter)).await?;
        grants.extend(page.grants);
        complete_since = complete_since.max(page.complete_since);
        before = page.next;
        if before.is_none() {
            break;
        }
    }
    let left_out = grants.get(most).map(|it| it.until.0.saturating_add(1));
    grants.truncate(most);
    grants.reverse();
    Ok(History {
        grants,
        complete_since: complete_since.max(UnixTime(left_out.unwrap_or(0))),
        is_truncated: left_out.is_some(),
    })
}

/// Like [`read_history`], within a server.
#[cfg(feature = "server")]
pub(crate) async fn read_own_history<F>(
    ask: impl Fn(Request) -> F,
    scope: Scope,
    filter: HistoryFilter,
    most: usize,
) -> Result<History, Refusal>
where
    F: Future<Output = Result<Answer, Refusal>>,
{
    let page = |request| {
        let answer = ask(request);
        async { answer.await?.try_into() }
    };
    read_history(page, scope, filter, most).await
}
