//! Runs a client program, and measures it and its servers in the same way for every system.

use std::fmt;
use std::process::{Command, Stdio};
use std::str::FromStr;
use std::time::Duration;

use serde_json::Value;
use tokio::time::{sleep, timeout};

use crate::TIMEOUT;
use crate::process::CpuMeter;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Load {
    /// The number of tasks on each connection. A task has one call in flight.
    pub(super) tasks: u32,
    pub(super) connections: u32,
    /// Whether all tasks wait for one lock. Then a call is a handover, and its latency is the wait.
    pub(super) is_contended: bool,
}

impl Load {
    pub(super) const fn calls(tasks: u32, connections: u32) -> Self {
        Self {
            tasks,
            connections,
            is_contended: false,
        }
    }
}

impl fmt::Display for Load {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if self.is_contended {
            write!(f, "{} waiters", self.connections)
        } else {
            write!(f, "{} x {}", self.tasks, self.connections)
        }
    }
}

impl FromStr for Load {
    type Err = &'static str;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        if let Some(Ok(waiters @ 1..)) = text.strip_suffix('w').map(str::parse) {
            return Ok(Self {
                is_contended: true,
                ..Self::calls(1, waiters)
            });
        }
        match text.split_once('x').map(|(a, b)| (a.parse(), b.parse())) {
            Some((Ok(tasks @ 1..), Ok(connections @ 1..))) => Ok(Self::calls(tasks, connections)),
            _ => Err("expected TASKSxCONNECTIONS, such as 64x1, or a number of waiters, as 16w"),
        }
    }
}

#[derive(Debug, Clone, Copy)]
pub(super) struct Figures {
    pub(super) calls_per_second: f64,
    pub(super) p50_us: f64,
    pub(super) p99_us: f64,
    pub(super) max_us: f64,
    /// The CPU time per call, summed over all servers.
    pub(super) server_cpu_us: f64,
    pub(super) client_cpu_us: f64,
}

/// How long a client calls.
#[derive(Debug, Clone, Copy)]
pub(super) struct Span {
    pub(super) warm_up: Duration,
    pub(super) measured: Duration,
}

impl Span {
    /// Runs a client that calls for this span, and then prints what `lockc bench --json` does.
    pub(super) async fn run(self, client: Command, servers: impl Fn() -> Vec<u32>) -> Figures {
        let mut client = tokio::process::Command::from(client);
        client.stdin(Stdio::piped());
        let client = client.stdout(Stdio::piped()).stderr(Stdio::piped()).spawn();
        let client = client.expect("the client starts");
        // The client has to connect first, so its measurement begins and ends a little later than
        // the CPU measurement here.
        sleep(self.warm_up).await;
        let meters = [CpuMeter::start(servers()), CpuMeter::start(client.id())];
        sleep(self.measured).await;
        let [server_cores, client_cores] = meters.map(|it| it.cores());

        let output = timeout(TIMEOUT, client.wait_with_output()).await;
        let output = output.expect("the client ends").expect("its output");
        let report: Value = serde_json::from_slice(&output.stdout).unwrap_or_default();
        let failed = report["failed"].as_u64().unwrap_or(0);
        assert!(report.is_object() && failed == 0, "{output:?}");
        let number = |value: &Value| value.as_f64().expect("a number");
        let calls_per_second = number(&report["calls_per_second"]);
        Figures {
            calls_per_second,
            p50_us: number(&report["latency_us"]["p50"]),
            p99_us: number(&report["latency_us"]["p99"]),
            max_us: number(&report["latency_us"]["max"]),
            server_cpu_us: server_cores * 1e6 / calls_per_second,
            client_cpu_us: client_cores * 1e6 / calls_per_second,
        }
    }
}
