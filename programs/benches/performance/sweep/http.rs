//! The sweep's client for HTTP, and for the status page.

use std::assert_matches;

use lockservice_test_support::http::{Connection, Request};
use serde_json::Value;
use uuid::Uuid;

use super::features::{Feature, LOCK, PREFIX};
use super::interface::{Mode, PERMITS};
use crate::deployment::Deployment;

/// Sends `METHOD PATH` with its parameters in the query, and returns the JSON of its success.
async fn call(connection: &mut Connection, line: &str, session: &str) -> Value {
    let request = match session {
        "" => Request::new(line),
        secret => Request::new(line).session(secret),
    };
    let response = connection.ask(request).await.expect(line);
    assert_matches!(response.status, 200..300, "{line}: {response:?}");
    response.json()
}

pub(super) struct HttpClient {
    api: Connection,
    admin: String,
    session: String,
    /// The session of each shared hold, because a session holds a lock only once.
    sharers: Vec<String>,
}

impl HttpClient {
    pub(super) async fn connect(deployment: &Deployment) -> Self {
        let (leader, _) = deployment.leader().await;
        let api = Connection::open(&deployment.http[leader].addr().to_string()).await;
        let mut api = api.expect("it listens");
        Self {
            session: secret(&call(&mut api, "POST /v1/sessions?lease=10m", "").await),
            api,
            admin: deployment.admin[leader].addr().to_string(),
            sharers: Vec::new(),
        }
    }

    pub(super) async fn acquire(&mut self, name: &str, mode: Mode) {
        let acquire = format!("POST /v1/locks/acquire?name={name}&wait=1m");
        match mode {
            Mode::Exclusive => drop(self.call(&acquire).await),
            Mode::Counted => drop(self.call(&format!("{acquire}&permits={PERMITS}")).await),
            Mode::Shared => {
                let request = format!("{acquire}&mode=shared&lease=10m");
                self.sharers
                    .push(secret(&call(&mut self.api, &request, "").await));
            }
        }
    }

    pub(super) async fn release(&mut self, name: &str) {
        match self.sharers.pop() {
            Some(session) => call(&mut self.api, "DELETE /v1/sessions", &session).await,
            None => {
                self.call(&format!("POST /v1/locks/release?name={name}"))
                    .await
            }
        };
    }

    pub(super) async fn run(&mut self, feature: Feature, size: usize) -> bool {
        let page = async |path: &str| {
            let mut admin = Connection::open(&self.admin).await.expect("it listens");
            call(&mut admin, &format!("GET /api/v1/{path}"), "").await
        };
        match feature {
            Feature::Once => {
                for _ in 0..size {
                    self.run_job().await;
                }
                Value::Null
            }
            Feature::List => self.get(&format!("locks?prefix={PREFIX}")).await,
            Feature::Show => self.get(&format!("lock?name={LOCK}")).await,
            Feature::Observe => self.get(&format!("locks/observe?name={LOCK}")).await,
            Feature::History => self.get(&format!("history?prefix={PREFIX}")).await,
            Feature::LocksPage => page("locks?records=false").await,
            Feature::DeadlocksPage => page("deadlocks").await,
            Feature::JobsPage => page("jobs").await,
            _ => return false,
        };
        true
    }

    async fn run_job(&mut self) {
        let job = format!("name={LOCK}&once={}&remember=1d", Uuid::new_v4());
        let grant = self.call(&format!("POST /v1/locks/acquire?{job}")).await;
        let token = grant["token"].to_string().replace('"', "");
        self.call(&format!("POST /v1/locks/record?{job}&token={token}"))
            .await;
        self.release(LOCK).await;
    }

    async fn get(&mut self, path: &str) -> Value {
        call(&mut self.api, &format!("GET /v1/{path}"), "").await
    }

    async fn call(&mut self, request: &str) -> Value {
        call(&mut self.api, request, &self.session).await
    }
}

fn secret(response: &Value) -> String {
    response["session"].as_str().expect("a session").to_owned()
}
