//! An application that nobody stops while its servers are lost and restored.
//!
//! It has a worker, waiting jobs, a pause, tickets and records. Whatever must stay held has an hour
//! left, and whatever must be free was taken for an hour, so no expiry passes for the restore.

use std::fs;
use std::ops::Range;
use std::time::{Duration, Instant, UNIX_EPOCH};

use lockservice_test_support::testbed::poll;
use serde_json::Value;

use super::site::{AS_APP, Site};
use crate::support::program::Program;

/// The worker's lease, and so the `--wait` of the restore, in seconds.
const LEASE: u64 = 5;

/// Far beyond the clock.
const RAISED: u64 = 7_000_000_000_000_000;

/// A record and a lock under `--at-least`, each retained for [`HOUR`].
const TIMED: [&str; 2] = ["app/mail/.once/hour", "app/spaced"];
const HOUR: f64 = 3_600.0;

/// A retention must not end early, so each of four roundings to seconds may lengthen it: the date
/// of the source, the time left in it, the date of the restore, and the time that is shown.
const ROUNDING: f64 = 4.0;

/// What the source of a restore knows.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Source {
    /// A directory with the whole log.
    Current,
    /// A directory from before [`Scene::go_on`].
    Lagging,
    /// A backup from before [`Scene::go_on`]. It has no tickets.
    File,
}

pub(super) struct Scene {
    pub(super) site: Site,
    worker: Program,
    /// A paused job that was in the queue of the old servers.
    early: Program,
    /// The highest token that the resource has seen.
    fence: u64,
    /// When the locks of [`TIMED`] would end, in Unix seconds.
    ends: Range<f64>,
}

/// The clients that start while no server runs.
struct Waiters {
    successor: Program,
    saved: Program,
    recent: Program,
    paused: Program,
    deploy: Program,
}

impl Scene {
    pub(super) async fn start(hosts: &[&str]) -> Self {
        let site = Site::start_secure(hosts).await;
        let earliest = now() + HOUR - 1.0;
        site.sh(&format!(
            "{AS_APP}; {}
             lockc run --once hour --remember 1h app/mail -- true
             lockc run --at-least 1h app/spaced -- true
             lockc lock app/daily
             lockc acquire --lease 1h app/released > released.ticket",
            job("v42")
        ));
        // It works until it is killed at the end of its lease, and its successor checks by `flock`.
        let work = "sh -c 'trap \"\" TERM; echo $LOCK_TOKEN; exec cat'";
        let line = format!("lockc run --lease {LEASE}s app/work -- flock -n resource {work}");
        let mut worker = start_client(&site, &line);
        let fence = worker.line().await.parse().expect("a token");
        let early = start_client(&site, &paused_job("early"));
        wait_for_queue(&site, "app/daily");
        let ends = earliest..f64::INFINITY;
        Self {
            site,
            worker,
            early,
            fence,
            ends,
        }
    }

    /// Acquires `app/deploy` with a ticket that outlasts the wait of the restore.
    pub(super) fn take_long_ticket(&self) {
        self.take_ticket(3_600);
    }

    /// The same with a ticket that the wait covers, as a restore from a file requires.
    pub(super) fn take_short_ticket(&self) {
        self.take_ticket(LEASE);
    }

    fn take_ticket(&self, lease: u64) {
        self.site.sh(&format!(
            "{AS_APP}; echo $(($(date +%s) + {lease})) > deploy.ends
             lockc acquire --lease {lease}s app/deploy > deploy.ticket"
        ));
    }

    /// Leaves the highest token far beyond the clock, and on no lock that is held.
    pub(super) fn raise_tokens(&mut self) {
        self.site.sh(&format!("lockc raise-tokens {RAISED}"));
        self.write();
        assert!(self.fence > RAISED);
    }

    /// Shows a new token to the resource.
    fn write(&mut self) {
        let token = self.site.sh("lockc run app/fenced -- printenv LOCK_TOKEN");
        self.fence = token.parse().expect("a token");
    }

    /// Does what an older source misses: another job, the release of a ticket, and a write.
    pub(super) fn go_on(&mut self) {
        let release = "LOCK_TICKET=$(cat released.ticket) lockc release";
        self.site
            .sh(&format!("{AS_APP}; {}; {release}", job("v43")));
        self.write();
    }

    /// Waits until the log of a member is complete, and kills that member.
    pub(super) fn lose(&mut self, server: usize) {
        self.wait_for_log_of(server);
        self.site.kill(server);
    }

    /// Kills all servers, once `survivor` has the whole log. Directory `dataN` becomes `oldN`.
    pub(super) fn lose_all(&mut self, survivor: Option<usize>) {
        self.note_ends();
        if let Some(survivor) = survivor {
            self.wait_for_log_of(survivor);
        }
        assert!(is_running(&mut self.worker), "the worker has ended early");
        self.site.kill_all();
        self.site
            .sh("for it in data?; do [ ! -d $it ] || mv $it old${it#data}; done");
        // Every server gets the configuration of the package.
        self.site.list_three();
        let servers = self.site.addresses.join(",");
        self.site.options = format!("{} --bootstrap --servers {servers}", self.site.options);
    }

    fn note_ends(&mut self) {
        let left = TIMED.map(|name| self.time_left(name));
        self.ends.end = now() + left[0].max(left[1]) + ROUNDING;
    }

    fn wait_for_log_of(&self, server: usize) {
        let members = || self.site.json("lockc members list --json")["members"].take();
        poll("the member has the whole log", members, |members| {
            let mut members = members.as_array().expect("a list").iter();
            members.any(|it| it["address"] == *self.site.addresses[server] && it["lag"] == 0)
        });
    }

    /// Restores the first server from `paths`, lets the others join, and checks every promise.
    pub(super) async fn restore(mut self, paths: &str, source: Source) {
        let waiters = self.start_waiters();
        let before = self.site.checksum(paths);
        let line = self
            .site
            .restore_line(0, &format!("{paths} --wait {LEASE}s"));
        let begun = Instant::now();
        let restored = self.site.exits(&line, 0, &[]).await;
        let wait = Duration::from_secs(LEASE);
        assert!(begun.elapsed() >= wait, "{restored:?}");
        assert!(restored.stdout.contains("members add"), "{restored:?}");

        self.site.start_one(0).await;
        self.site.sh("lockc ls");
        // A retention does not count while the state is on disk, and no server leads.
        self.ends.end += begun.elapsed().saturating_sub(wait).as_secs_f64();
        self.assert_retentions_go_on();
        for server in 1..self.site.addresses.len() {
            self.site.join(server).await;
        }
        self.site.until_whole().await;

        self.assert_worker_has_one_successor(waiters.successor)
            .await;
        self.assert_jobs_are_remembered([waiters.saved, waiters.recent], source)
            .await;
        self.assert_tickets_are_over(source).await;
        self.assert_ticket_is_waited_for(waiters.deploy, source)
            .await;
        self.assert_pause_holds(waiters.paused).await;
        let outside = format!("{AS_APP}; lockc lock other");
        self.site.exits(&outside, 77, &[]).await;
        assert_eq!(self.site.checksum(paths), before);
    }

    fn start_waiters(&self) -> Waiters {
        let start = |line: &str| start_client(&self.site, line);
        Waiters {
            successor: start("lockc run app/work -- flock -n resource printenv LOCK_TOKEN"),
            saved: start(&job("v42")),
            recent: start(&job("v43")),
            paused: start(&paused_job("late")),
            deploy: start("lockc run app/deploy -- date +%s"),
        }
    }

    fn assert_retentions_go_on(&self) {
        for name in TIMED {
            let asked = now();
            let left = self.time_left(name);
            let (earliest, latest) = (asked + left, now() + left);
            assert!(
                latest >= self.ends.start && earliest <= self.ends.end,
                "{name} ends at {earliest}..{latest}, expected {:?}",
                self.ends
            );
        }
    }

    async fn assert_worker_has_one_successor(&mut self, successor: Program) {
        let token: u64 = output(successor).await.parse().expect("a token");
        assert!(token > self.fence, "{token} after {}", self.fence);
        assert_eq!(self.worker.exited().await.code(), Some(75));
    }

    async fn assert_jobs_are_remembered(&self, jobs: [Program; 2], source: Source) {
        for job in jobs {
            output(job).await;
        }
        let runs = match source {
            Source::Current => "v42\nv43",
            Source::Lagging | Source::File => "v42\nv43\nv43",
        };
        assert_eq!(self.site.sh("cat runs"), runs);
        let record = self.show("app/fill/.once/v42");
        assert_eq!(record["holders"][0]["value"], "remember=forever");
    }

    async fn assert_tickets_are_over(&self, source: Source) {
        for ticket in ["released", "deploy"] {
            let renew = format!("{AS_APP}; LOCK_TICKET=$(cat {ticket}.ticket) lockc renew");
            self.site.exits(&renew, 1, &[]).await;
        }
        if source == Source::Lagging {
            assert!(self.time_left("app/released") > HOUR / 2.0);
        } else {
            self.site.sh("lockc run -n app/released -- true");
        }
    }

    async fn assert_ticket_is_waited_for(&self, waiter: Program, source: Source) {
        if source == Source::File {
            let began: u64 = output(waiter).await.parse().expect("a time");
            let ended: u64 = self.site.sh("cat deploy.ends").parse().expect("a time");
            assert!(began >= ended, "{began} is before {ended}");
            return;
        }
        let token = &wait_for_queue(&self.site, "app/deploy")["holders"][0]["token"];
        let left = self.time_left("app/deploy");
        assert!((HOUR - 300.0..HOUR + ROUNDING).contains(&left), "{left}");
        let free = format!("lockc break app/deploy --token {token} --reason ended");
        self.site.sh(&free);
        output(waiter).await;
    }

    async fn assert_pause_holds(&mut self, paused: Program) {
        let lock = || self.show("app/daily");
        let lock = poll("both paused jobs wait", lock, |it| it["waiters"] == 2);
        assert_eq!(lock["state"], "plain");
        let runs = || fs::read_to_string(self.site.path().join("daily")).ok();
        assert_eq!(runs(), None);
        assert_eq!(self.site.sh("lockc unlock app/daily"), "true");
        output(paused).await;
        assert_eq!(self.early.exited().await.code(), Some(0));
        assert_eq!(self.site.sh("sort daily"), "early\nlate");
    }

    fn show(&self, name: &str) -> Value {
        show(&self.site, name)
    }

    fn time_left(&self, name: &str) -> f64 {
        let lock = self.show(name);
        let left = lock["holders"][0]["retained_seconds"].as_f64();
        left.unwrap_or_else(|| panic!("it is not retained: {lock}"))
    }
}

fn job(key: &str) -> String {
    format!("lockc run --once {key} --remember forever app/fill -- sh -c 'echo {key} >> runs'")
}

fn paused_job(name: &str) -> String {
    format!("lockc run app/daily -- sh -c 'echo {name} >> daily'")
}

fn start_client(site: &Site, line: &str) -> Program {
    site.background(&format!("{AS_APP} LOCK_TIMEOUT=5m; exec {line}"))
}

/// Waits for a client that must succeed, and returns its output.
async fn output(client: Program) -> String {
    let ended = client.ended().await;
    assert_eq!(ended.code, Some(0), "{ended:?}");
    ended.stdout.trim().to_owned()
}

fn is_running(program: &mut Program) -> bool {
    program.child.try_wait().expect("it is ours").is_none()
}

fn show(site: &Site, name: &str) -> Value {
    site.json(&format!("lockc show --json {name}"))
}

fn wait_for_queue(site: &Site, name: &str) -> Value {
    poll("a job waits", || show(site, name), |it| it["waiters"] == 1)
}

fn now() -> f64 {
    UNIX_EPOCH.elapsed().expect("a clock").as_secs_f64()
}
