//! `lockc torture` beside a change of the servers. No answer may be wrong, and no call may fail.

use std::path::Path;

use lockservice::testkit::{Process, wait_until};
use serde_json::{Value, json};

use super::certificates::Identity;
use super::pair::TIMEOUT;
use crate::support::lockc::{LOCKC, Lockc};

/// A `lockc torture` that runs.
pub(crate) struct Torture {
    process: Process,
    /// How `lockc` reaches the servers.
    options: Vec<String>,
}

impl Torture {
    /// Starts it as a client with this certificate, or without TLS. Waits until it is served.
    /// `place`: a directory for its files.
    pub(crate) async fn start(servers: &[String], place: &Path, client: Option<&Identity>) -> Self {
        let name = if client.is_some() { "tls" } else { "plaintext" };
        let file = |kind: &str| place.join(format!("{name}.{kind}"));
        let mut options = client.map_or_default(Identity::options);
        options.push(format!("--servers={}", servers.join(",")));
        let history = format!("--history={}", file("history").display());
        let load = ["--clerks=2", "--in-flight=2", "--locks=8", "--owners=2"];
        // `env -i` keeps the user's `LOCK_*` variables out.
        let lockc = ["-i", LOCKC, "torture", "--json", "--duration=1h", &history];
        let args = [&lockc[..], &load].concat();
        let args = args.into_iter().map(str::to_owned);
        let args = args.chain(options.iter().cloned());
        let process =
            Process::start("lockc", Path::new("env"), args, file("output")).expect("lockc runs");
        let torture = Self { process, options };
        torture.is_served().await;
        torture
    }

    /// Waits until the servers have executed many more calls.
    pub(crate) async fn is_served(&self) {
        let before = self.op();
        wait_until("more calls", TIMEOUT, async || self.op() > before + 200).await;
    }

    /// The highest op number of the servers; 0 if none answers.
    fn op(&self) -> u64 {
        let mut lockc = Lockc::new().into_std();
        lockc.args(["--timeout=300ms", "status", "--json"]);
        let output = lockc.args(&self.options).output().expect("lockc runs");
        let status: Value = serde_json::from_slice(&output.stdout).expect("JSON");
        let servers = status["servers"].as_array().into_iter().flatten();
        let ops = servers.filter_map(|server| server["op"].as_u64());
        ops.max().unwrap_or_default()
    }

    /// Ends it, and checks what it has seen.
    pub(crate) async fn end(mut self) {
        self.process.terminate();
        let status = self.process.wait(TIMEOUT).await;
        let log = self.process.log();
        let report: Value = serde_json::from_str(&log).expect(&log);
        assert_eq!(status.code(), Some(0), "{report}");
        let expected = json!({"failed": {}, "lost": 0, "not_granted": 0, "verdict": "clean"});
        for (field, value) in expected.as_object().expect("an object") {
            assert_eq!(&report[field], value, "{field}: {report}");
        }
    }
}
