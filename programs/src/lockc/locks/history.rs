//! The history of locks: `lockc history`, and the end of `lockc why`.

use std::time::{Duration, SystemTime};

use futures::FutureExt as _;
use serde::Serialize;

use super::view::is_forever;
use crate::escape::escaped;
use crate::lockc::successes::{ended_successes, retained_successes, when_and_by};
use crate::phrases::{former_holder, roughly, stamp};
use crate::records::Success;
use crate::view::history::HistoryView;
use crate::view::locks::WhyView;
use crate::view::table::{Column, table};
use lockservice::clerk::{Clerk, InspectError};
use lockservice::inspect::{EndedGrant, History, WaitGraph};
use lockservice::internals::record::prefix_of;
use lockservice::internals::service::{HistoryFilter, Records};

/// How many grants `lockc why` shows.
const LAST_GRANTS: usize = 5;

/// A narrower terminal shows the outcomes in place of the tokens, which would lose their middle.
const WIDTH_FOR_TOKENS: usize = 120;

/// The answer to `lockc why`.
pub(in crate::lockc) struct Explanation {
    pub(super) graph: WaitGraph,
    /// `None` if the servers have not provided the history.
    history: Option<History>,
    last_success: Option<Success>,
}

#[derive(Serialize)]
struct ExplanationView<'a> {
    #[serde(flatten)]
    graph: WhyView,
    #[serde(skip_serializing_if = "Option::is_none")]
    history: Option<HistoryView<'a>>,
    #[serde(skip_serializing_if = "Option::is_none")]
    last_success: Option<&'a Success>,
}

impl Explanation {
    pub(in crate::lockc) async fn ask(clerk: &Clerk, name: &str) -> Result<Self, InspectError> {
        // The history is optional: if it cannot be fetched, the verdict on deadlocks is still
        // valid.
        let (graph, history, last_success) = tokio::try_join!(
            clerk.wait_graph(name),
            clerk.last_grants(name, LAST_GRANTS).map(Ok),
            last_success(clerk, name).map(Ok)
        )?;
        Ok(Self {
            graph,
            history: history.ok(),
            last_success,
        })
    }

    pub(in crate::lockc) fn view(&self) -> impl Serialize {
        ExplanationView {
            graph: WhyView::new(&self.graph),
            history: self.history.as_ref().map(HistoryView::new),
            last_success: self.last_success.as_ref(),
        }
    }

    /// The paragraphs after the verdict. Empty for a lock without a past.
    pub(super) fn past_text(&self, now: SystemTime, width: Option<usize>) -> String {
        let mut text = String::new();
        if let Some(history) = self.history.as_ref().filter(|it| !it.grants.is_empty()) {
            text.extend(["\n\nLast grants:\n", &grants_table(&history.grants, width)]);
        }
        if let Some(success) = &self.last_success {
            text.extend(["\n\n", &success_text(success, now)]);
        }
        text
    }
}

/// Finds the newest record of a job: among those that are retained, or else in the history.
async fn last_success(clerk: &Clerk, job: &str) -> Option<Success> {
    let prefix = prefix_of(job);
    let last = |all: Vec<Success>| {
        let own = all.into_iter().filter(|it| it.is_of(job));
        own.max_by_key(Success::recency)
    };
    let retained = retained_successes(clerk, &prefix, Records::Newest).await;
    if let Some(success) = last(retained.ok()?) {
        return Some(success);
    }
    let ended = ended_successes(clerk, &prefix, HistoryFilter::Jobs).await;
    last(ended.ok()?)
}

fn success_text(success: &Success, now: SystemTime) -> String {
    let record = escaped(success.record.as_str());
    let skips = "skips runs for the same key or period";
    let effect = match success.retained_seconds.map(Duration::from_secs) {
        Some(left) if is_forever(left) => format!("{skips} forever"),
        Some(left) => format!("{skips} for {}", roughly(left)),
        None => "has ended".to_owned(),
    };
    let last = when_and_by(success, now);
    format!("Last success: {last}.\nIts record {record} {effect}.")
}

/// The grants, and since when they are complete, for a terminal with `width` columns.
pub(super) fn history_text(history: &History, width: Option<usize>) -> String {
    let since = stamp(history.complete_since.time());
    if history.grants.is_empty() {
        return format!("No grant has ended since {since}.");
    }
    let grants = grants_table(&history.grants, width);
    format!("{grants}\n\nComplete since {since}.")
}

fn grants_table(grants: &[EndedGrant], width: Option<usize>) -> String {
    let has_outcomes = grants.iter().any(|it| it.outcome.is_some() || it.is_pause);
    let has_tokens = !has_outcomes || width.is_none_or(|it| it >= WIDTH_FOR_TOKENS);
    let row = |grant: &EndedGrant| {
        let token = has_tokens.then(|| grant.token.to_string());
        let of_pause = || if grant.is_pause { "(pause)" } else { "" }.to_owned();
        [
            stamp(grant.until.time()).replace(" UTC", ""),
            escaped(grant.name.as_str()).to_string(),
            former_holder(grant),
            token.unwrap_or_default(),
            grant.waited.map_or_else(|| "-".to_owned(), span),
            span(grant.held()),
            grant.end.to_string(),
            grant.outcome.map_or_else(of_pause, |it| it.to_string()),
            escaped(grant.reason.as_deref().unwrap_or_default()).to_string(),
        ]
    };
    let columns = [
        Column::Whole("ENDED (UTC)"),
        Column::Shrinks("NAME"),
        Column::Shrinks("HOLDER"),
        Column::Optional("TOKEN"),
        Column::Whole("WAITED"),
        Column::Whole("HELD"),
        Column::Whole("END"),
        if has_outcomes {
            Column::Whole("OUTCOME")
        } else {
            Column::Optional("OUTCOME")
        },
        Column::Optional("REASON"),
    ];
    table(&columns, grants.iter().map(row).collect(), width)
}

/// Formats a span as one word, in at most two units: `0s`, `4m05s`, `26h03m`.
fn span(span: Duration) -> String {
    match span.as_secs() {
        seconds @ 0..60 => format!("{seconds}s"),
        seconds @ 60..3_600 => format!("{}m{:02}s", seconds / 60, seconds % 60),
        seconds => format!("{}h{:02}m", seconds / 3_600, seconds / 60 % 60),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_outcome_is_whole_on_a_terminal_of_80_columns() {
        let grant = serde_json::json!({
            "name": "reports/daily", "client": 1, "session": 1, "mode": "Exclusive",
            "session_name": "app@web-1, pid 4711, `./report`", "token": 1_932_861_600_000_017_u64,
            "since": 0, "until": 245, "contended": false, "end": "released", "outcome": "succeeded",
        });
        let grants = [serde_json::from_value(grant).expect("a grant")];
        let narrow = grants_table(&grants, Some(80));
        let fits = narrow.lines().all(|it| it.chars().count() <= 80);
        assert!(fits && narrow.contains("released  succeeded"), "{narrow}");
        assert!(grants_table(&grants, None).contains("1932861600000017"));
    }

    #[test]
    fn a_span_is_one_word() {
        let spans = [0, 59, 60, 245, 3_599, 3_600, 93_780].map(Duration::from_secs);
        let expected = ["0s", "59s", "1m00s", "4m05s", "59m59s", "1h00m", "26h03m"];
        assert_eq!(spans.map(span), expected);
    }
}
