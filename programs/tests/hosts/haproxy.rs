//! The blocks of `docs/load-balancers.md` as they are written, with a real `haproxy`.
//!
//! The cluster requires TLS, and its clients reach only the balancer.

use std::fs;
use std::io::{BufRead as _, BufReader};
use std::path::Path;
use std::process::{Child, Command};
use std::time::Duration;

use lockservice_test_support::launch::Launch;
use rustix::process::{Pid, Signal, kill_process};
use serde_json::Value;

use crate::isolation::let_pass;
use crate::lan::{Host, Lan, wait};
use crate::unplugged::{LOCKC, printed};

const PAGE: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../docs/load-balancers.md");

const MEMBERS: [Host; 3] = [Host::A, Host::B, Host::D];
const CLIENTS: Host = Host::C;
const BALANCER: Host = Host::E;

const NAMES: [(Host, &str); 4] = [
    (Host::A, "lock-a.example"),
    (Host::B, "lock-b.example"),
    (Host::D, "lock-c.example"),
    (BALANCER, "lock.example"),
];

const SERVERS: &str = "--servers=lock-a.example:5100,lock-b.example:5100,lock-c.example:5100";

/// The default lease, for which the page makes its promises.
const LEASE: Duration = Duration::from_secs(10);
const RENEWAL_INTERVAL: Duration = Duration::from_millis(2_500);

/// Enough that each member has jobs in every phase of the renewal interval.
const JOBS: u32 = 30;

const CURL: &str = "curl -s -m 90 --cacert $LOCK_TLS_CA --cert $LOCK_TLS_CERT --key $LOCK_TLS_KEY \
                    -o /dev/null -w '%{http_code}'";

/// Returns why these tests cannot run here, or `None` if they can.
pub(crate) fn missing() -> Option<String> {
    let version = Command::new("haproxy").arg("-v").output();
    version
        .is_err()
        .then(|| "there is no `haproxy` on this machine".to_owned())
}

pub(crate) fn added_name() {
    let site = Site::start(&format!("lockc {SERVERS} cert init tls"));
    let refusal = printed(site.client("lockc lock flag 2>&1"));
    assert!(
        refusal.contains("certificate not valid for name"),
        "{refusal}"
    );
    run(&site.lan, &block("cert server"));
    site.wait_for_all_members();
    assert_eq!(printed(site.client("lockc lock flag")), "true\n");
}

/// The member passes its checks, which prolongs the moment after it has stopped.
pub(crate) fn refused_connection() {
    let site = Site::new();
    let rule = "tcp dport 5190 counter reject with tcp reset";
    site.lan.filter(Host::A, rule);
    wait("the member has refused a connection", || {
        assert_eq!(printed(site.request("locks")), "200");
        site.lan.filtered(Host::A) > 0
    });
    assert_eq!(site.lan.filtered(Host::A), 1, "it was dialed again");
}

pub(crate) fn rolling_restart() {
    let mut site = Site::new();
    let jobs = site.start_jobs();
    for member in MEMBERS {
        site.lan.server(member).terminate();
        site.lan.wait_logged(member, "stopped");
        site.lan.kill(member);
        let_pass(&site.lan, Duration::from_secs(2));
        start_member(&mut site.lan, member);
        wait_whole(&site.lan);
    }
    site.assert_survival(jobs);
}

pub(crate) fn removal() {
    for role in ["follower", "leader"] {
        let site = Site::new();
        let jobs = site.start_jobs();
        let member = name(site.member_with_clients(role));
        run(
            &site.lan,
            &format!("lockc {SERVERS} members remove {member}:5100"),
        );
        site.assert_survival(jobs);
    }
}

pub(crate) fn cut_off() {
    for role in ["follower", "leader"] {
        let site = Site::new();
        let jobs = site.start_jobs();
        site.cut_off(role);
        site.assert_survival(jobs);
    }
}

pub(crate) fn cut_off_after_reload() {
    let site = Site::new();
    let jobs = site.start_jobs();
    site.reload();
    let_pass(&site.lan, LEASE);
    site.cut_off("follower");
    site.assert_survival(jobs);
}

pub(crate) fn http_wait() {
    let site = Site::new();
    let acquire = "locks/acquire -d name=contended -d lease=1h -d wait=30s";
    assert_eq!(printed(site.request(acquire)), "200");
    let waiter = site.request(acquire);
    wait("the waiter is queued", || {
        json(&site.lan, "show contended")["waiters"] == 1
    });
    site.reload();
    assert_eq!(printed(waiter), "000", "expected no response");
}

/// A cluster and its balancer.
struct Site {
    lan: Lan,
    haproxy: Child,
}

impl Site {
    fn new() -> Self {
        let site = Self::start(&block("cert init"));
        site.wait_for_all_members();
        site
    }

    fn start(issue_certificates: &str) -> Self {
        let mut lan = Lan::new();
        lan.add(BALANCER);
        let names = NAMES.map(|(host, name)| format!("{} {name}\n", host.ip()));
        for host in MEMBERS.into_iter().chain([CLIENTS, BALANCER]) {
            lan.set_names(host, &names.concat());
        }
        run(&lan, issue_certificates);
        for (file, marker) in [("lockd.toml", "admin ="), ("haproxy.cfg", "bind :5100")] {
            fs::write(lan.directory().join(file), block(marker)).expect("written");
        }
        for member in MEMBERS {
            lan.silence(CLIENTS, member.ip());
            start_member(&mut lan, member);
        }
        wait_whole(&lan);
        // With `-W`, it has a master process that reloads, as under systemd.
        let haproxy = shell(&lan, BALANCER, "exec haproxy -W -q -f haproxy.cfg");
        wait("haproxy listens", || {
            lan.on(BALANCER, "ss", &["-ltn"]).contains(":5100")
        });
        Self { lan, haproxy }
    }

    /// The balancer takes the members in turn, and curl does not retry.
    fn wait_for_all_members(&self) {
        wait("each member answers under the balancer's name", || {
            MEMBERS
                .iter()
                .all(|_| printed(self.request("locks")) == "200")
        });
    }

    fn client(&self, command: &str) -> Child {
        let script = format!("set -a\n{}exec {command}", block("LOCK_URLS"));
        shell(&self.lan, CLIENTS, &script)
    }

    /// Starts an HTTP request that prints the status of its response.
    fn request(&self, path_and_options: &str) -> Child {
        self.client(&format!("{CURL} $LOCK_URLS/v1/{path_and_options}"))
    }

    /// Starts jobs that run until their input ends.
    fn start_jobs(&self) -> Vec<Child> {
        let start = |number| {
            let_pass(&self.lan, RENEWAL_INTERVAL / JOBS);
            self.client(&format!("lockc run job/{number} -- sh -c 'echo; exec cat'"))
        };
        let mut jobs: Vec<_> = (0..JOBS).map(start).collect();
        for job in &mut jobs {
            let output = BufReader::new(job.stdout.as_mut().expect("a pipe"));
            assert!(output.lines().next().is_some(), "the lock is granted");
        }
        jobs
    }

    fn assert_survival(&self, mut jobs: Vec<Child>) {
        let_pass(&self.lan, LEASE);
        jobs.retain_mut(|job| !job.wait().expect("it is our child").success());
        assert!(jobs.is_empty(), "{} of {JOBS} jobs were ended", jobs.len());
    }

    fn member_with_clients(&self, role: &str) -> Host {
        let status = json(&self.lan, "status");
        let index = (0..MEMBERS.len()).find(|it| status["servers"][it]["role"] == role);
        let member = MEMBERS[index.expect("the cluster is whole")];
        // One connection may be that of the status.
        assert!(self.lan.connections(member, BALANCER) > 1);
        member
    }

    /// Cuts a member off from the others. The balancer still reaches it.
    fn cut_off(&self, role: &str) {
        let member = self.member_with_clients(role);
        self.lan
            .filter(member, &format!("ip saddr != {} drop", BALANCER.ip()));
        for other in MEMBERS.into_iter().filter(|it| *it != member) {
            self.lan
                .filter(other, &format!("ip saddr {} drop", member.ip()));
        }
    }

    fn reload(&self) {
        kill_process(Pid::from_child(&self.haproxy), Signal::USR2).expect("it runs");
    }
}

/// Returns the block of the page that contains `marker`.
fn block(marker: &str) -> String {
    let page = fs::read_to_string(PAGE).expect("the page exists");
    let mut blocks = page.split("```").skip(1).step_by(2);
    let block = blocks.find(|it| it.contains(marker)).expect("such a block");
    let (_language, text) = block.split_once('\n').expect("several lines");
    text.to_owned()
}

fn name(host: Host) -> &'static str {
    NAMES.iter().find(|it| it.0 == host).expect("it has one").1
}

fn start_member(lan: &mut Lan, host: Host) {
    let name = name(host);
    let line = format!(
        "member --config=lockd.toml {SERVERS} --bootstrap --data-dir={name} \
         --listen=0.0.0.0:5100 --advertise={name}:5100 \
         --tls-ca=tls/ca.pem --tls-cert=tls/{name}.pem --tls-key=tls/{name}-key.pem"
    );
    lan.launch(host, Launch::lockd(line.split(' ')));
}

/// Starts a script that has `lockc` and a client's certificate, and no other variables.
fn shell(lan: &Lan, host: Host, script: &str) -> Child {
    let programs = Path::new(LOCKC).parent().expect("a directory").display();
    #[expect(
        clippy::disallowed_methods,
        reason = "the script needs the system's programs too"
    )]
    let path = std::env::var("PATH").expect("it is set");
    let args = [
        "--ignore-environment",
        &format!("--chdir={}", lan.directory().display()),
        &format!("PATH={programs}:{path}"),
        "LOCK_TLS_CA=tls/ca.pem",
        "LOCK_TLS_CERT=tls/client.pem",
        "LOCK_TLS_KEY=tls/client-key.pem",
        "sh",
        "-ec",
        script,
    ];
    lan.spawn(host, "env", &args)
}

/// Runs an operator's script, on a host that reaches the members.
fn run(lan: &Lan, script: &str) {
    let output = shell(lan, BALANCER, script).wait_with_output();
    assert!(
        output.expect("it is our child").status.success(),
        "{script}"
    );
}

fn json(lan: &Lan, command: &str) -> Value {
    let lockc = shell(lan, BALANCER, &format!("lockc {SERVERS} {command} --json"));
    serde_json::from_str(&printed(lockc)).unwrap_or_default()
}

fn wait_whole(lan: &Lan) {
    wait("the cluster is whole", || {
        json(lan, "status")["whole"] == true
    });
}
