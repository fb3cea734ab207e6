//! The routes of the admin listener.

use std::fmt::Write as _;
use std::sync::Arc;
use std::time::Duration;

use hyper::{Request, StatusCode};
use tokio::time::timeout;

use super::inspections::{Inspections, Question};
use super::latency::Latency;
use super::{events, metrics};
use crate::lockd::http::answer::{Answer, JSON, text, typed};
use crate::view::status::member_state;
use lockservice::clerk::ServerStatus;
use lockservice::internals::server::Observer;
use lockservice::transport::Network;

/// How long a server may take to report its status before it counts as stuck. 3 s: a status takes
/// some microseconds, and less than a second on a badly overloaded machine.
const STATUS_TIMEOUT: Duration = Duration::from_secs(3);

const SCRIPT: &str = "text/javascript; charset=utf-8";

const PAGE: [(&str, &str, &str); 5] = [
    (
        "/",
        "text/html; charset=utf-8",
        include_str!("page/index.html"),
    ),
    (
        "/page.css",
        "text/css; charset=utf-8",
        include_str!("page/page.css"),
    ),
    ("/page.js", SCRIPT, include_str!("page/page.js")),
    ("/views.js", SCRIPT, include_str!("page/views.js")),
    ("/dom.js", SCRIPT, include_str!("page/dom.js")),
];

/// Everything that can be asked for.
pub(super) struct Site {
    observers: Vec<Observer>,
    inspections: Inspections,
    latency: Arc<Latency>,
}

impl Site {
    pub(super) fn start(observers: Vec<Observer>, network: Arc<dyn Network>) -> Self {
        Self {
            inspections: Inspections::start(observers.clone(), network),
            latency: Latency::start(observers.clone()),
            observers,
        }
    }

    /// Waits until the servers run.
    pub(super) async fn started(&self) {
        for observer in &self.observers {
            observer.started().await;
        }
    }

    pub(super) async fn answer<T>(&self, request: &Request<T>) -> Answer {
        let path = request.uri().path();
        if let Some((_, kind, file)) = PAGE.iter().find(|(at, ..)| *at == path) {
            return typed(StatusCode::OK, kind, *file);
        }
        if let Some(question) = Question::parse(path, request.uri().query().unwrap_or_default()) {
            return self.inspections.ask(question).await;
        }
        match path {
            "/livez" => self.check("live", |_| true).await,
            "/readyz" => self.check("ready", is_ready).await,
            "/metrics" => metrics::answer(request, &self.statuses().await).await,
            "/api/v1/events" => typed(StatusCode::OK, JSON, events::json()),
            "/api/v1/latency" => typed(StatusCode::OK, JSON, self.latency.json()),
            _ => text(StatusCode::NOT_FOUND, "not found\n"),
        }
    }

    /// Each server of this process, with its status if it answers.
    async fn statuses(&self) -> Vec<(&Observer, Option<ServerStatus>)> {
        let mut statuses = Vec::new();
        for observer in &self.observers {
            let status = timeout(STATUS_TIMEOUT, observer.status()).await;
            statuses.push((observer, status.ok().flatten()));
        }
        statuses
    }

    /// Whether all servers of this process are fine, and what each says.
    async fn check(&self, fine: &str, is_fine: impl Fn(&ServerStatus) -> bool) -> Answer {
        let mut told = String::new();
        let mut are_fine = true;
        for (_, status) in self.statuses().await {
            let is_one_fine = status.as_ref().is_some_and(&is_fine);
            are_fine &= is_one_fine;
            let verdict = if is_one_fine { "" } else { "not " };
            let state = status
                .as_ref()
                .map_or_else(|| "not responding".to_owned(), state);
            // Writing to a `String` cannot fail.
            let _ = writeln!(told, "{verdict}{fine}: {state}");
        }
        let status = if are_fine {
            StatusCode::OK
        } else {
            StatusCode::SERVICE_UNAVAILABLE
        };
        text(status, told)
    }
}

/// Whether a server should get new clients.
fn is_ready(status: &ServerStatus) -> bool {
    status.unready().is_none()
}

fn state(status: &ServerStatus) -> String {
    if let Some(progress) = status.sync.filter(|_| !status.stopping) {
        return format!("{}, and {progress}", status.role);
    }
    let note = if status.stopping {
        ", stopping"
    } else if status.cut_off {
        ", cut off: neither its peer nor an isolation address answers"
    } else if status.unconfirmed {
        ", unconfirmed: the other servers must answer it first"
    } else if status.opens_in.is_some() {
        ", started empty: it opens no session until any holder from before has stopped"
    } else {
        ""
    };
    match status.member {
        Some(_) => format!("{}{note}", member_state(status)),
        None => format!("{}{note}", status.role),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use lockservice::clerk::RoleName;
    use lockservice::types::ServerId;

    #[test]
    fn a_server_is_ready_once_it_has_a_role_and_is_confirmed() {
        let mut status = ServerStatus::starting(ServerId::A);
        assert!(!is_ready(&status));
        status.role = RoleName::Primary;
        assert!(is_ready(&status), "in sync or not");
        assert_eq!(state(&status), "primary");
        status.opens_in = Some(Duration::from_secs(1));
        assert!(!is_ready(&status));
        assert!(state(&status).starts_with("primary, started empty"));
        status.opens_in = None;
        status.unconfirmed = true;
        assert!(!is_ready(&status));
        assert!(state(&status).starts_with("primary, unconfirmed"));
    }
}
