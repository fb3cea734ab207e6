//! The sweep's client for HTTP, and for the status page.

use std::io;

use lockservice::transport::Addr;
use serde_json::Value;
use tokio::io::{AsyncBufReadExt as _, AsyncReadExt as _, AsyncWriteExt as _, BufReader};
use tokio::net::TcpStream;
use uuid::Uuid;

use super::client::{Mode, PERMITS};
use super::features::{Feature, LOCK, PREFIX};
use crate::deployment::Deployment;

/// A connection that sends one request at a time, with its parameters in the query.
pub(super) struct Connection(BufReader<TcpStream>);

impl Connection {
    pub(super) async fn open(address: &Addr) -> io::Result<Self> {
        let stream = TcpStream::connect(address.to_string()).await?;
        Ok(Self(BufReader::new(stream)))
    }

    /// Sends `METHOD PATH`, and returns the body of a successful response.
    pub(super) async fn send(&mut self, request: &str, session: &str) -> io::Result<Vec<u8>> {
        let session = match session {
            "" => String::new(),
            secret => format!("Lock-Session: {secret}\r\n"),
        };
        let request = format!("{request} HTTP/1.1\r\nHost: localhost\r\n{session}\r\n");
        self.0.write_all(request.as_bytes()).await?;
        let mut head = String::new();
        while self.0.read_line(&mut head).await? > "\r\n".len() {}
        let length = head
            .lines()
            .find_map(|it| it.strip_prefix("content-length: "));
        let mut body = vec![0; length.map_or(Ok(0), str::parse).map_err(io::Error::other)?];
        self.0.read_exact(&mut body).await?;
        if head.starts_with("HTTP/1.1 2") {
            return Ok(body);
        }
        Err(io::Error::other(head + &String::from_utf8_lossy(&body)))
    }

    async fn call(&mut self, request: &str, session: &str) -> Value {
        let body = self.send(request, session).await.expect(request);
        serde_json::from_slice(&body).unwrap_or_default()
    }
}

pub(super) struct HttpClient {
    api: Connection,
    admin: Addr,
    session: String,
    /// The session of each shared hold, because a session holds a lock only once.
    sharers: Vec<String>,
}

impl HttpClient {
    pub(super) async fn connect(deployment: &Deployment) -> Self {
        let (leader, _) = deployment.leader().await;
        let api = Connection::open(deployment.http[leader].addr()).await;
        let mut api = api.expect("it listens");
        Self {
            session: secret(&api.call("POST /v1/sessions?lease=10m", "").await),
            api,
            admin: deployment.admin[leader].addr().clone(),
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
                    .push(secret(&self.api.call(&request, "").await));
            }
        }
    }

    pub(super) async fn release(&mut self, name: &str) {
        match self.sharers.pop() {
            Some(session) => self.api.call("DELETE /v1/sessions", &session).await,
            None => {
                self.call(&format!("POST /v1/locks/release?name={name}"))
                    .await
            }
        };
    }

    pub(super) async fn run(&mut self, feature: Feature, size: usize) -> bool {
        let page = async |path: &str| {
            let mut admin = Connection::open(&self.admin).await.expect("it listens");
            admin.call(&format!("GET /api/v1/{path}"), "").await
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
        self.api.call(&format!("GET /v1/{path}"), "").await
    }

    async fn call(&mut self, request: &str) -> Value {
        self.api.call(request, &self.session).await
    }
}

fn secret(response: &Value) -> String {
    response["session"].as_str().expect("a session").to_owned()
}
