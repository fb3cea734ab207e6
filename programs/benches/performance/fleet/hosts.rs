//! Starts servers and the processes of their [`holders`](super::holders), and questions those.

use std::path::PathBuf;
use std::process::Stdio;
use std::time::{Duration, Instant, SystemTime};

use futures::future::join_all;
use lockservice::Servers;
use tokio::io::{AsyncBufReadExt as _, AsyncWriteExt as _, BufReader, Lines};
use tokio::process::{Child, ChildStdout, Command};
use tokio::time::{sleep, timeout};

use super::holders::{Arrival, Order, Report};
use super::{Addresses, Setup, network};
use crate::deployment::Deployment;
use crate::{TIMEOUT, process};

const CLERKS_PER_HOST: usize = 1_000;

/// How many clerks of a host connect at a time while the fleet starts.
pub(super) const GENTLY: usize = 16;

const REPORT_INTERVAL: Duration = Duration::from_millis(200);

pub(super) struct Fleet {
    hosts: Vec<Host>,
    pub(super) deployment: Deployment,
    /// The memory of each server before the holders arrived.
    pub(super) empty_bytes: Vec<f64>,
    /// The servers, with the initial leader listed first, so that all holders connect to it.
    servers: Servers,
    lease: Duration,
    program: HostProgram,
}

/// How to run a process of holders.
#[derive(Clone)]
pub(super) struct HostProgram {
    pub(super) path: PathBuf,
    pub(super) nice: u8,
    pub(super) cpu: Option<usize>,
}

impl Fleet {
    /// Starts servers without holders.
    pub(super) async fn empty(setup: &Setup) -> Self {
        let deployment = setup.plan.clone().start().await;
        let mut servers = deployment.leader_first().await;
        if setup.addresses == Addresses::One {
            servers = Servers::of([servers.addresses()[0].clone()]).expect("an address");
        }
        let pids = deployment.pids().into_iter();
        Self {
            hosts: Vec::new(),
            empty_bytes: pids.map(process::resident_bytes).collect(),
            servers,
            deployment,
            lease: setup.lease,
            program: setup.host.clone(),
        }
    }

    pub(super) async fn start(setup: &Setup) -> Self {
        let begun = Instant::now();
        let mut fleet = Self::empty(setup).await;
        let arrived = fleet.arrive(setup.holders, GENTLY).await;
        assert_eq!(arrived.held, setup.holders, "{arrived:?}");
        println!("{setup}: started in {:.1?}", begun.elapsed());
        fleet
    }

    /// Adds clerks on new hosts, and returns how they fared. `at_once` is per host.
    pub(super) async fn arrive(&mut self, clerks: usize, at_once: usize) -> Report {
        let hosts = (0..clerks.div_ceil(CLERKS_PER_HOST)).map(|_| Host::start(&self.program));
        let mut hosts = join_all(hosts).await;
        let reports = hosts.iter_mut().enumerate().map(|(index, host)| {
            host.ask(Order::Arrive(Arrival {
                servers: self.servers.to_string(),
                certificates: self.deployment.certificates(),
                lease: self.lease,
                clerks: CLERKS_PER_HOST.min(clerks - index * CLERKS_PER_HOST),
                at_once,
            }))
        });
        let reports = join_all(reports).await;
        self.hosts.append(&mut hosts);
        reports.into_iter().fold(Report::default(), Report::merge)
    }

    /// Waits until every holder has lost its lock, or has had a renewal answered that it sent after
    /// `since`. The report has the least margin that was seen meanwhile.
    pub(super) async fn wait_renewed(&mut self, since: SystemTime) -> Report {
        let mut margin = None;
        loop {
            let hosts = self.hosts.iter_mut();
            let reports = join_all(hosts.map(|host| host.ask(Order::Report { since }))).await;
            let so_far = Report {
                margin,
                ..Report::default()
            };
            let report = reports.into_iter().fold(so_far, Report::merge);
            if report.unrenewed == 0 {
                return report;
            }
            margin = report.margin;
            sleep(REPORT_INTERVAL).await;
        }
    }

    pub(super) fn pids(&self) -> impl Iterator<Item = u32> {
        self.hosts.iter().filter_map(|host| host.child.id())
    }

    pub(super) fn dials(&self) -> f64 {
        self.pids().map(process::dials).sum()
    }

    pub(super) fn kill_holders(&mut self) {
        self.hosts.clear();
    }
}

/// A process of holders in a network namespace of its own.
struct Host {
    child: Child,
    reports: Lines<BufReader<ChildStdout>>,
}

impl Host {
    async fn start(program: &HostProgram) -> Self {
        let mut child = Command::from(process::command("nice"))
            .args(["-n", &program.nice.to_string(), "unshare", "--net"])
            .arg(&program.path)
            .arg("holders")
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .kill_on_drop(true)
            .spawn()
            .expect("nice is installed");
        let reports = BufReader::new(child.stdout.take().expect("a pipe")).lines();
        let mut host = Self { child, reports };
        // The first report proves that the child process has entered its network namespace.
        let since = SystemTime::now();
        host.ask(Order::Report { since }).await;
        let pid = host.child.id().expect("it runs");
        network::link(pid);
        if let Some(cpu) = program.cpu {
            process::pin(pid, cpu);
        }
        host
    }

    async fn ask(&mut self, order: Order) -> Report {
        let line = serde_json::to_string(&order).expect("plain data") + "\n";
        let orders = self.child.stdin.as_mut().expect("a pipe");
        orders.write_all(line.as_bytes()).await.expect("it runs");
        match timeout(TIMEOUT, self.reports.next_line()).await {
            Ok(Ok(Some(report))) => serde_json::from_str(&report).expect("a report"),
            failed => panic!("no report for {order:?}: {failed:?}"),
        }
    }
}
