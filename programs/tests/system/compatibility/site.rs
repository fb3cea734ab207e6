//! This build's servers, on a release's configuration, policy and data.

use std::fs;

use lockservice::testkit::wait_until;
use lockservice_test_support::http::{Request, Response};
use lockservice_test_support::launch::Launch;
use lockservice_test_support::testbed::Testbed;
use rustix::process::getuid;
use serde_json::Value;

use super::release::Release;
use crate::support::group::TIMEOUT;

/// A working directory with the release's files, whose paths and addresses are all relative.
pub(super) struct Site {
    testbed: Testbed,
}

impl Site {
    pub(super) fn new(release: Release) -> Self {
        let testbed = Testbed::at(&["unix:a", "unix:b"]);
        for name in ["pair.toml", "member.toml", "access.toml"] {
            let text = release.settings(name);
            let text = text.replace("[1001]", &format!("[{}]", getuid().as_raw()));
            fs::write(testbed.path().join(name), text).expect("a file");
        }
        let site = Self { testbed };
        // The certificates are issued on each run, because recorded ones would expire.
        site.lockc("--servers localhost:1,localhost:2 cert init tls")
            .assert()
            .success();
        site.lockc("cert revoke tls client").assert().success();
        site
    }

    pub(super) async fn pair(release: Release) -> Self {
        let mut site = Self::new(release);
        let backup = "backup --servers unix:a,unix:b --peer-timeout 5s";
        site.restart(&["--config pair.toml", backup]).await;
        site
    }

    pub(super) async fn member(release: Release) -> Self {
        let mut site = Self::new(release);
        site.unpack(release);
        site.restart(&["--config member.toml"]).await;
        site
    }

    /// Starts a member that was restored from this file, or else from the release's data directory.
    pub(super) async fn restored(release: Release, file: Option<&str>) -> Self {
        let mut site = Self::new(release);
        let source = site.testbed.path().join("source");
        if let Some(text) = file {
            fs::write(source, text).expect("a file");
        } else {
            site.unpack(release);
            fs::rename(site.testbed.path().join("data"), source).expect("it is moved");
        }
        let restore = Launch::lockd("restore source --wait 100ms --config member.toml".split(' '));
        let (code, log) = restore.run(site.testbed.path()).await;
        assert_eq!(code, Some(0), "{log}");
        site.restart(&["--config member.toml"]).await;
        site
    }

    fn unpack(&self, release: Release) {
        let mut tar = assert_cmd::Command::new("tar");
        tar.arg("-xzf").arg(release.path("data.tar.gz"));
        tar.current_dir(self.testbed.path()).assert().success();
    }

    /// Kills the servers, starts one for each command line, and waits until they serve.
    pub(super) async fn restart(&mut self, lines: &[&str]) {
        self.testbed.kill_all();
        for (server, line) in lines.iter().enumerate() {
            self.testbed.spawn(server, Launch::lockd(line.split(' ')));
        }
        let serves = async || {
            self.testbed.assert_alive();
            self.lockc("ls").ok().is_ok()
        };
        wait_until("the servers serve", TIMEOUT, serves).await;
    }

    pub(super) fn lockc(&self, line: &str) -> assert_cmd::Command {
        self.testbed.lockc(&line.split(' ').collect::<Vec<_>>())
    }

    /// Sends a request to the socket `admin` or `http` of the first server.
    pub(super) async fn send(
        &self,
        socket: &str,
        line: &str,
        session: &str,
        form: &str,
    ) -> Response {
        let request = Request::new(line).session(session).body(form);
        let answer = request.fetch(&self.testbed.socket(socket)).await;
        answer.expect("it replies")
    }

    /// Returns the JSON of a successful request to the socket `http`.
    pub(super) async fn json(&self, line: &str, session: &str, form: &str) -> Value {
        let answer = self.send("http", line, session, form).await;
        assert!(answer.status < 300, "{line}: {answer:?}");
        answer.json()
    }

    pub(super) async fn metrics(&self) -> String {
        self.send("admin", "GET /metrics", "", "").await.body
    }
}
