//! A pair or a cluster whose servers speak HTTP, and requests to them.

use lockservice_test_support::http::{Request, Response};
use lockservice_test_support::testbed::{Testbed, layer};
use serde_json::Value;

use super::whole::wait_until_whole;

pub(crate) use lockservice_test_support::launch::TIMEOUT;

/// A pair or a cluster on Unix sockets. Each server has an admin listener.
pub(crate) struct Group {
    testbed: Testbed,
    names: &'static [&'static str],
    /// What each server is given on top.
    options: Vec<String>,
    started: usize,
}

layer!(Group);

impl Group {
    /// Makes room for a pair. No server runs yet.
    pub(crate) fn pair() -> Self {
        Self::new(&["primary", "backup"])
    }

    /// Makes room for a cluster of three. No server runs yet.
    pub(crate) fn cluster() -> Self {
        Self::new(&["1", "2", "3"])
    }

    fn new(names: &'static [&'static str]) -> Self {
        Self {
            testbed: Testbed::on_sockets(names),
            names,
            options: Vec::new(),
            started: 0,
        }
    }

    /// Gives each server these options, with its name in place of `{}`.
    pub(crate) fn with(mut self, options: &[String]) -> Self {
        self.options.extend_from_slice(options);
        self
    }

    /// Starts the next server, and returns when its admin listener is there.
    pub(crate) async fn start_next(&mut self) {
        let server = self.started;
        let name = self.names[self.started];
        let admin = self.admin(server);
        let options = self.options.iter().map(|option| option.replace("{}", name));
        let lockd = self.lockd(server).args(["--admin", &admin]).args(options);
        self.spawn(server, lockd);
        self.logs(server, "health checks").await;
        self.started += 1;
    }

    /// Starts all servers, and waits until they are whole.
    pub(crate) async fn start_all(&mut self) {
        while self.started < self.size() {
            self.start_next().await;
        }
        if self.size() > 2 {
            self.lockc(&["members", "init"]).assert().success();
        }
        wait_until_whole(TIMEOUT, async || self.get(0, "/whole").await).await;
    }

    pub(crate) async fn get(&self, server: usize, path: &str) -> Response {
        self.request(server, Request::new(&format!("GET {path}")))
            .await
    }

    /// Sends a request to the admin listener of a server.
    pub(crate) async fn request(&self, server: usize, request: Request<'_>) -> Response {
        request
            .fetch(&self.admin(server))
            .await
            .expect("it answers")
    }

    fn admin(&self, server: usize) -> String {
        self.socket(&format!("admin-{}", self.names[server]))
    }

    pub(crate) async fn json(&self, server: usize, path: &str) -> Value {
        let answer = self.get(server, path).await;
        assert_eq!(answer.status, 200, "{answer:?}");
        serde_json::from_str(&answer.body).expect("JSON")
    }
}
