//! Requests to `lockd --http`.

use std::fmt::Display;
use std::io;
use std::sync::Mutex;

use lockservice::testkit::wait_until;
use lockservice_test_support::http::{Connection, Request, Response};
use serde_json::Value;

use crate::support::group::{Group, TIMEOUT};

/// A pair or a cluster, and where it serves locks over HTTP.
pub(crate) struct Api {
    pub(crate) group: Group,
    /// By server. `127.0.0.1:PORT`, or `unix:PATH`.
    pub(crate) addresses: Vec<String>,
    opened: Mutex<Vec<String>>,
}

impl Api {
    /// Starts all servers, at a free port each.
    pub(crate) async fn start(group: Group) -> Self {
        Self::start_at(group, "127.0.0.1:0").await
    }

    /// The same on Unix sockets, where the system knows who the clients are.
    pub(crate) async fn start_on_sockets(group: Group) -> Self {
        let path = format!("unix:{}/http-{{}}", group.path().display());
        Self::start_at(group, &path).await
    }

    async fn start_at(group: Group, address: &str) -> Self {
        let mut group = group.with(&[format!("--http={address}")]);
        group.start_all().await;
        let mut addresses = Vec::new();
        for server in 0..group.size() {
            let log = group.log(server);
            let address = log.split("over HTTP at ").nth(1).expect("it listens");
            let address = address.lines().next().unwrap_or_default();
            addresses.push(address.to_owned());
        }
        Self {
            group,
            addresses,
            opened: Mutex::default(),
        }
    }

    /// The addresses, for the examples.
    pub(crate) fn urls(&self) -> String {
        let urls = self.addresses.iter().map(|it| format!("http://{it}"));
        urls.collect::<Vec<_>>().join(" ")
    }

    /// Sends a request with these headers, and a form if it is no `GET`.
    pub(crate) async fn send(
        &self,
        server: usize,
        line: &str,
        headers: &str,
        form: &str,
    ) -> io::Result<Response> {
        let request = Request::new(line).headers(headers).body(form);
        let answer = request.fetch(&self.addresses[server]).await?;
        if answer.status == 201 {
            let opened: Value = serde_json::from_str(&answer.body)?;
            let session = opened["session"].as_str().map(str::to_owned);
            self.opened.lock().expect("no panic").extend(session);
        }
        Ok(answer)
    }

    /// The sessions that were opened since the last call.
    pub(crate) fn take_opened(&self) -> Vec<String> {
        std::mem::take(&mut self.opened.lock().expect("no panic"))
    }

    /// Sends a request or any other text, and returns the connection.
    pub(crate) async fn begin(&self, server: usize, request: impl Display) -> Connection {
        let mut connection = self.connect(server).await;
        connection.send(request).await.expect("it reads");
        connection
    }

    pub(crate) async fn connect(&self, server: usize) -> Connection {
        let connection = Connection::open(&self.addresses[server]).await;
        connection.expect("it listens")
    }

    /// Asks a server for as long as it cannot answer. Returns the status and the JSON.
    pub(crate) async fn ask(
        &self,
        server: usize,
        line: &str,
        session: &str,
        form: &str,
    ) -> (u16, Value) {
        let headers = format!("Lock-Session: {session}\r\n");
        let mut answer = None;
        let can_answer = async || {
            let sent = self.send(server, line, &headers, form).await;
            let sent = answer.insert(sent.expect("it answers"));
            sent.status != 503
        };
        wait_until("the server can answer", TIMEOUT, can_answer).await;
        let answer = answer.expect("that was waited for");
        (answer.status, answer.json())
    }

    /// Opens a session, and returns its secret.
    pub(crate) async fn open(&self, server: usize, form: &str) -> String {
        let (status, opened) = self.ask(server, "POST /v1/sessions", "", form).await;
        assert_eq!(status, 201, "{opened}");
        opened["session"].as_str().expect("a secret").to_owned()
    }

    /// Acquires a lock, and returns its token.
    pub(crate) async fn acquire(&self, server: usize, session: &str, form: &str) -> u64 {
        let (status, acquired) = self.try_acquire(server, session, form).await;
        assert_eq!(status, 200, "{acquired}");
        acquired["token"].as_u64().expect("a token")
    }

    pub(crate) async fn try_acquire(
        &self,
        server: usize,
        session: &str,
        form: &str,
    ) -> (u16, Value) {
        self.ask(server, "POST /v1/locks/acquire", session, form)
            .await
    }

    pub(crate) async fn release(&self, server: usize, session: &str, form: &str) -> u16 {
        let released = self.ask(server, "POST /v1/locks/release", session, form);
        released.await.0
    }

    /// Waits until a lock has this number of waiters.
    pub(crate) async fn has_waiters(&self, server: usize, lock: &str, waiters: u64) {
        let line = format!("GET /v1/lock?name={lock}");
        let wait = async || self.ask(server, &line, "", "").await.1["waiters"] == waiters;
        wait_until("they wait", TIMEOUT, wait).await;
    }
}
