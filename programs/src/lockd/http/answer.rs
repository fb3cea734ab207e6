//! Builds HTTP responses.

use http_body_util::Full;
use hyper::body::Bytes;
use hyper::header::{self, HeaderValue};
use hyper::{Response, StatusCode};
use serde::Serialize;

use crate::view::history::HistoryView;
use crate::view::locks::{Listing, LockView};
use lockservice::inspect::{History, LockInfo};
use lockservice::internals::server::SomeLocks;
use lockservice::internals::service::Scope;
use lockservice::types::LockName;

/// How many locks to list, about. To see others, give a longer prefix.
pub(in crate::lockd) const MAX_LOCKS: usize = 1_000;

pub(in crate::lockd) const JSON: &str = "application/json";

pub(in crate::lockd) type Answer = Response<Full<Bytes>>;

/// Some locks. Field names are a contract.
#[derive(Serialize)]
struct LocksView {
    #[serde(flatten)]
    listing: Listing,
    /// Whether there are more.
    truncated: bool,
}

/// An answer for people, and for health checks.
pub(in crate::lockd) fn text(status: StatusCode, text: impl Into<Bytes>) -> Answer {
    typed(status, "text/plain; charset=utf-8", text)
}

/// An answer for programs.
pub(in crate::lockd) fn json(status: StatusCode, value: &impl Serialize) -> Answer {
    match serde_json::to_vec_pretty(value) {
        Ok(mut json) => {
            json.push(b'\n');
            typed(status, JSON, json)
        }
        Err(error) => text(StatusCode::INTERNAL_SERVER_ERROR, format!("{error}\n")),
    }
}

pub(in crate::lockd) fn locks(found: &SomeLocks) -> Answer {
    let view = LocksView {
        listing: Listing::new(&found.locks),
        truncated: found.is_truncated,
    };
    json(StatusCode::OK, &view)
}

pub(in crate::lockd) fn lock(lock: &LockInfo) -> Answer {
    json(StatusCode::OK, &LockView::whole(lock))
}

pub(in crate::lockd) fn history(history: &History) -> Answer {
    json(StatusCode::OK, &HistoryView::new(history))
}

/// The locks of a request for the history: the one with `name`, or else those with `prefix`.
pub(in crate::lockd) fn scope(name: Option<LockName>, prefix: String) -> Scope {
    let visible = None;
    name.map_or(Scope::Prefix { prefix, visible }, Scope::Holders)
}

/// An answer without a body.
pub(in crate::lockd) fn empty() -> Answer {
    let mut answer = Answer::default();
    *answer.status_mut() = StatusCode::NO_CONTENT;
    answer
}

/// Makes an answer the last of its connection.
pub(in crate::lockd) fn closing(mut answer: Answer) -> Answer {
    let close = HeaderValue::from_static("close");
    answer.headers_mut().insert(header::CONNECTION, close);
    answer
}

pub(in crate::lockd) fn typed(
    status: StatusCode,
    kind: &'static str,
    body: impl Into<Bytes>,
) -> Answer {
    let mut answer = Response::new(Full::new(body.into()));
    *answer.status_mut() = status;
    let kind = HeaderValue::from_static(kind);
    answer.headers_mut().insert(header::CONTENT_TYPE, kind);
    answer
}
