//! Checks that every view of an operator tells the same about a [`Site`].

use std::collections::BTreeSet;
use std::time::Instant;

use lockservice::testkit::{Process, wait_until};
use serde_json::Value;

use super::alerts::Scrape;
use super::site::{Site, Who};
use crate::support::group::TIMEOUT;

const TROUBLESHOOTING: &str = include_str!("../../../../../docs/troubleshooting.md");

/// What an operator is told. In its texts, `{L}`, `{F}` and `{T}` are the addresses of the leader,
/// the follower and the third server.
#[derive(Debug, Clone, Copy)]
pub(super) struct Told {
    pub(super) whole: bool,
    pub(super) serves: bool,
    /// The last sentence of `status`, `top` and the page contains it.
    pub(super) verdict: &'static str,
    /// `status` and `top` contain these.
    pub(super) details: &'static [&'static str],
    /// The servers that the status shows as unreachable, or as members that are not in sync.
    pub(super) blamed: &'static [Who],
    /// The server whose page is read, and what it tells if that differs from what clients see.
    pub(super) page: (Who, Option<&'static Self>),
    /// All alerts that hold, each with the server that it names.
    pub(super) alerts: &'static [&'static str],
    /// New lines in the logs. `*` stands for any text.
    pub(super) logs: &'static [(Who, &'static str)],
}

/// An operator, who has `lockc top` running all the time.
pub(super) struct Operator {
    top: Process,
    /// The servers that it was given.
    list: String,
    /// How much of each log has been read.
    read: Vec<usize>,
    /// How many locks were taken.
    locks: usize,
}

/// With this timeout, a frame that waits for a listing or a silent server never comes.
const TOP: &str = "--timeout=1h top --every=400ms";

impl Operator {
    pub(super) async fn watch(site: &Site) -> Self {
        let top = site.spawn_lockc(TOP);
        wait_until("top shows", TIMEOUT, async || top.log().contains("NAME")).await;
        Self {
            top,
            list: site.list(),
            read: Vec::new(),
            locks: 0,
        }
    }

    /// Skips what has been logged so far.
    pub(super) fn mark_logs(&mut self, site: &Site) {
        let lengths = site.everyone().iter().map(|&who| site.log(who).len());
        self.read = lengths.collect();
    }

    /// Waits until all views tell this, and then calls as a client.
    pub(super) async fn expect(&mut self, site: &Site, told: &Told) {
        if self.list != site.list() {
            self.top = site.spawn_lockc(TOP);
            self.list = site.list();
        }
        let begun = Instant::now();
        loop {
            let frame = self.next_frame().await;
            let Err(wrong) = self.compare(site, told, &frame).await else {
                break;
            };
            assert!(begun.elapsed() < TIMEOUT, "{wrong}\nexpected: {told:#?}");
        }
        self.call(site, told).await;
    }

    /// The frames of `top` so far, without the last, which may be incomplete.
    pub(super) fn frames(&self) -> Vec<String> {
        let log = self.top.log();
        let mut frames: Vec<_> = log.split("SERVER ").skip(1).map(str::to_owned).collect();
        frames.pop();
        frames
    }

    /// Waits for another frame. That also paces the other checks.
    async fn next_frame(&self) -> String {
        let before = self.top.log().len();
        let has_more = async || {
            let log = self.top.log();
            log.len() > before && log.ends_with("\n\n")
        };
        wait_until("top shows another frame", TIMEOUT, has_more).await;
        let log = self.top.log();
        log.rsplit("SERVER ").next().unwrap_or_default().to_owned()
    }

    async fn compare(&self, site: &Site, told: &Told, frame: &str) -> Result<(), String> {
        compare_text(site, told, frame).map_err(|wrong| format!("top: {wrong}"))?;
        let has_locks = !frame.contains("The locks are not shown");
        check(has_locks || !told.whole, || {
            format!("top has no locks: {frame}")
        })?;
        check(!has_locks || told.serves, || {
            format!("top has old locks: {frame}")
        })?;
        for &(who, pattern) in told.logs {
            let log = site.log(who);
            let pattern = fill(site, pattern);
            let mut new = log[self.read[who as usize]..].lines();
            let is_logged = new.any(|line| pattern.split('*').all(|part| line.contains(part)));
            check(is_logged, || {
                format!("the {who:?} has not logged `{pattern}`")
            })?;
        }
        let (status, text, page) = tokio::join!(
            site.status(),
            site.lockc("--timeout=2s status"),
            site.get(told.page.0, "/api/v1/status"),
        );
        compare_json(site, told, &status).map_err(|wrong| format!("status: {wrong}"))?;
        let table = String::from_utf8_lossy(&text.stdout);
        compare_text(site, told, &table).map_err(|wrong| format!("status: {wrong}"))?;
        let is_anyone_up = site
            .everyone()
            .iter()
            .any(|&it| is_reachable(site, &status, it));
        check(page.is_some() || !is_anyone_up, || {
            "there is no page".to_owned()
        })?;
        if let Some(page) = page {
            let page = serde_json::from_str(&page).map_err(|_| format!("page: {page}"))?;
            let told = told.page.1.unwrap_or(told);
            compare_json(site, told, &page).map_err(|wrong| format!("page: {wrong}"))?;
            let last = page["messages"]
                .as_array()
                .and_then(|it| it.last()?.as_str());
            let has_verdict = last.is_some_and(|last| last.contains(told.verdict));
            check(has_verdict, || {
                format!("the page has another verdict: {page}")
            })?;
        }
        let scrape = Scrape::of(site).await;
        let expected: BTreeSet<_> = told.alerts.iter().map(|it| fill(site, it)).collect();
        let alerts = scrape.alerts();
        check(alerts == expected, || format!("the alerts are {alerts:?}"))?;
        scrape.confirm(site).await;
        let (_, sentences) = table.split_once("\n\n").expect("a table, and sentences");
        let problems = sentences.lines().filter(|it| !it.contains(" is whole"));
        problems.for_each(assert_documented);
        assert_error_documented(&text.stderr);
        let error = String::from_utf8_lossy(&text.stderr);
        let is_refused = error.contains("no server is running");
        assert!(!(is_refused && error.contains("within")), "{error}");
        Ok(())
    }

    async fn call(&mut self, site: &Site, told: &Told) {
        self.locks += 1;
        let lock = format!("lock operator/{}", self.locks);
        if told.serves {
            return site.succeed(&lock).await;
        }
        let output = site.lockc(&format!("--timeout=1s {lock}")).await;
        assert_eq!(output.status.code(), Some(69), "{output:?}");
        assert_error_documented(&output.stderr);
    }
}

fn check(holds: bool, otherwise: impl FnOnce() -> String) -> Result<(), String> {
    holds.ok_or_else(otherwise)
}

fn fill(site: &Site, text: &str) -> String {
    let names = ["{L}", "{F}", "{T}"].into_iter().zip(site.everyone());
    names.fold(text.to_owned(), |text, (name, &who)| {
        text.replace(name, &site.address(who))
    })
}

fn is_reachable(site: &Site, status: &Value, who: Who) -> bool {
    let mut servers = status["servers"].as_array().into_iter().flatten();
    servers.any(|it| it["address"] == site.address(who) && it["reachable"] == true)
}

fn compare_text(site: &Site, told: &Told, text: &str) -> Result<(), String> {
    for expected in told.details.iter().chain([&told.verdict]) {
        let expected = fill(site, expected);
        check(text.contains(&expected), || {
            format!("no `{expected}` in {text}")
        })?;
    }
    let Some(row) = text.lines().find_map(|line| line.strip_prefix("in sync")) else {
        return Err(format!("no table in {text}"));
    };
    let cells: Vec<_> = row.split_whitespace().collect();
    let is_cluster = site.everyone().len() > 2;
    for &who in site.everyone().iter().filter(|_| is_cluster) {
        let is_blamed = cells[site.number(who)] != "yes";
        let is_right = is_blamed == told.blamed.contains(&who);
        check(is_right, || format!("wrong about the {who:?}: {text}"))?;
    }
    Ok(())
}

fn compare_json(site: &Site, told: &Told, status: &Value) -> Result<(), String> {
    let is_right = status["whole"] == told.whole && status["serves"] == told.serves;
    check(is_right, || format!("wrong `whole` or `serves`: {status}"))?;
    let reason = status["reason"].as_str();
    let has_reason = reason.map_or(told.whole, |reason| reason.contains(told.verdict));
    check(has_reason, || format!("wrong `reason`: {status}"))?;
    for &who in site.everyone() {
        let mut servers = status["servers"].as_array().into_iter().flatten();
        let is_behind = servers
            .any(|it| it["address"] == site.address(who) && it["member"]["up_to_date"] == false);
        let is_blamed = is_behind || !is_reachable(site, status, who);
        let is_right = is_blamed == told.blamed.contains(&who);
        check(is_right, || format!("wrong about the {who:?}: {status}"))?;
    }
    Ok(())
}

/// Each part of an error is a message of its own.
fn assert_error_documented(stderr: &[u8]) {
    let error = String::from_utf8_lossy(stderr);
    let parts = error.lines().flat_map(|line| line.split("; "));
    parts.for_each(assert_documented);
}

fn assert_documented(message: &str) {
    let cells = TROUBLESHOOTING
        .lines()
        .filter_map(|row| row.strip_prefix("| `"));
    let cells = cells.filter_map(|row| row.split("` |").next());
    let mut phrases = cells.flat_map(|cell| cell.split("`, `"));
    let is_documented = phrases.any(|phrase| message.contains(phrase));
    assert!(is_documented, "not in docs/troubleshooting.md: {message}");
}
