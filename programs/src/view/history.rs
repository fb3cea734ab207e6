//! Ended grants as JSON.

use serde::Serialize;

use super::locks::{ModeView, is_false};
use lockservice::inspect::{EndedGrant, GrantEnd, History, RunOutcome};
use lockservice::types::{ClientAddress, LockName, SessionName};

/// The JSON of `lockc history`.
#[derive(Debug, Serialize)]
pub(crate) struct HistoryView<'a> {
    grants: Vec<GrantView<'a>>,
    /// In seconds since 1970.
    complete_since: u64,
    /// Whether the server has older grants than these.
    #[serde(skip_serializing_if = "is_false")]
    truncated: bool,
}

/// An ended grant. `since` and `until` are in seconds since 1970.
#[derive(Debug, Serialize)]
pub(crate) struct GrantView<'a> {
    name: &'a LockName,
    client: String,
    session: u64,
    #[serde(skip_serializing_if = "Option::is_none")]
    session_name: Option<&'a SessionName>,
    #[serde(skip_serializing_if = "Option::is_none")]
    address: Option<&'a ClientAddress>,
    #[serde(flatten)]
    mode: ModeView,
    token: u64,
    since: u64,
    until: u64,
    #[serde(skip_serializing_if = "Option::is_none")]
    waited_seconds: Option<u64>,
    held_seconds: u64,
    contended: bool,
    end: GrantEnd,
    #[serde(skip_serializing_if = "Option::is_none")]
    reason: Option<&'a str>,
    #[serde(skip_serializing_if = "Option::is_none")]
    broken_by: Option<&'a ClientAddress>,
    #[serde(flatten)]
    outcome: Option<OutcomeView>,
    #[serde(skip_serializing_if = "is_false")]
    is_job: bool,
    #[serde(skip_serializing_if = "is_false")]
    is_pause: bool,
}

/// How a run ended.
#[derive(Debug, Serialize)]
struct OutcomeView {
    outcome: &'static str,
    #[serde(skip_serializing_if = "Option::is_none")]
    exit_code: Option<u8>,
    #[serde(skip_serializing_if = "Option::is_none")]
    signal: Option<u8>,
}

impl OutcomeView {
    const fn new(outcome: RunOutcome) -> Self {
        Self {
            outcome: outcome.as_str(),
            exit_code: outcome.exit_code(),
            signal: outcome.signal(),
        }
    }
}

impl<'a> HistoryView<'a> {
    pub(crate) fn new(history: &'a History) -> Self {
        Self {
            grants: history.grants.iter().map(GrantView::new).collect(),
            complete_since: history.complete_since.0,
            truncated: history.is_truncated,
        }
    }
}

impl<'a> GrantView<'a> {
    pub(crate) fn new(grant: &'a EndedGrant) -> Self {
        Self {
            name: &grant.name,
            client: grant.client.to_string(),
            session: grant.session.0,
            session_name: grant.session_name.as_ref(),
            address: grant.address.as_ref(),
            mode: ModeView::of(grant.mode),
            token: grant.token.get(),
            since: grant.since.0,
            until: grant.until.0,
            waited_seconds: grant.waited.map(|it| it.as_secs()),
            held_seconds: grant.held().as_secs(),
            contended: grant.contended,
            end: grant.end,
            reason: grant.reason.as_deref(),
            broken_by: grant.broken_by.as_ref(),
            outcome: grant.outcome.map(OutcomeView::new),
            is_job: grant.is_job,
            is_pause: grant.is_pause,
        }
    }
}
