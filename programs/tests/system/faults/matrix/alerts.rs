//! Which alert rules hold for the metrics of running servers, if they stay as they are.
//!
//! The rules about availability are evaluated here, and a test ties that to their text. Where there
//! is a `promtool`, it evaluates the file itself, and must agree.

use std::collections::BTreeSet;
use std::fs;
use std::io::ErrorKind;

use lockservice_test_support::skip::skip;
use serde_json::json;
use tokio::process::Command;

use super::site::Site;

const FILE: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../monitoring/alerts.yml");

/// Where `.ci/run` unpacks it.
const UNPACKED: &str = concat!(
    env!("CARGO_MANIFEST_DIR"),
    "/../target/prometheus/usr/bin/promtool"
);

const PROMTOOLS: [&str; 2] = [UNPACKED, "promtool"];

/// The name and the expression of each rule that [`Scrape::alerts`] evaluates.
const RULES: [(&str, &str); 5] = [
    ("LockdDown", r#"up{job="lockd"} == 0 or lockd_answers == 0"#),
    (
        "LockdNotWhole",
        "| lockd_peer_in_sync == 0 \
         or (lockd_in_sync == 0 unless on (job, namespace, instance) lockd_peer_in_sync == 0) \
         or label_replace( \
         lockd_peer_reachable == 0 \
         and on (job, namespace, instance) lockd_in_sync == 1 \
         and on (job, namespace, peer) lockd_peer_in_sync == 1, \
         \"link\", \"missing\", \"\", \"\" )",
    ),
    (
        "LockdTwoPrimaries",
        r#"sum by (job, namespace) (lockd_role{role="primary"}) > 1"#,
    ),
    (
        "LockdNobodyLeads",
        "| count by (job, namespace) (lockd_answers or up{job=\"lockd\"}) \
         unless on (job, namespace) \
         count by (job, namespace) ( lockd_role{role=\"leader\"} or lockd_role{role=\"primary\"} \
         unless on (job, namespace, instance) lockd_unconfirmed == 1 )",
    ),
    ("LockdDiskStalled", "lockd_disk_stalled == 1"),
];

/// The metrics that those rules read, beside `up`.
const METRICS: [&str; 7] = [
    "lockd_answers",
    "lockd_in_sync",
    "lockd_peer_in_sync",
    "lockd_peer_reachable",
    "lockd_role",
    "lockd_unconfirmed",
    "lockd_disk_stalled",
];

struct Sample {
    instance: String,
    name: String,
    labels: String,
    is_one: bool,
}

impl Sample {
    fn label(&self, name: &str) -> &str {
        let (_, rest) = self.labels.split_once(&format!("{name}=\"")).expect(name);
        rest.split('"').next().expect("a value")
    }
}

/// The samples of all servers. Their addresses are their instances.
pub(super) struct Scrape(Vec<Sample>);

impl Scrape {
    pub(super) async fn of(site: &Site) -> Self {
        let mut samples = Vec::new();
        for &who in site.everyone() {
            let metrics = site.get(who, "/metrics").await;
            let up = format!("up {}", u8::from(metrics.is_some()));
            for line in metrics.iter().flat_map(|it| it.lines()).chain([&*up]) {
                let (series, value) = line.rsplit_once(' ').unwrap_or_default();
                let (name, labels) = series.split_once('{').unwrap_or((series, ""));
                if name == "up" || METRICS.contains(&name) {
                    samples.push(Sample {
                        instance: site.address(who),
                        name: name.to_owned(),
                        labels: labels.trim_end_matches('}').to_owned(),
                        is_one: value.starts_with('1'),
                    });
                }
            }
        }
        Self(samples)
    }

    fn select(&self, name: &'static str, is_one: bool) -> impl Iterator<Item = &Sample> {
        let samples = self.0.iter();
        samples.filter(move |it| it.name == name && it.is_one == is_one)
    }

    /// Each alert, with the server that its summary names.
    pub(super) fn alerts(&self) -> BTreeSet<String> {
        let mut alerts = BTreeSet::new();
        let mut fire = |alert, server: &str| alerts.insert(format!("{alert} {server}"));
        for down in self
            .select("up", false)
            .chain(self.select("lockd_answers", false))
        {
            fire("LockdDown", &down.instance);
        }
        let missed = || self.select("lockd_peer_in_sync", false);
        for peer in missed() {
            fire("LockdNotWhole", peer.label("address"));
        }
        for link in self.select("lockd_peer_reachable", false) {
            let mut near = self.select("lockd_in_sync", true);
            let mut far = self.select("lockd_peer_in_sync", true);
            if near.any(|it| it.instance == link.instance)
                && far.any(|it| it.label("peer") == link.label("peer"))
            {
                let ends = format!("{} to {}", link.instance, link.label("address"));
                fire("LockdNotWhole", &ends);
            }
        }
        for server in self.select("lockd_in_sync", false) {
            if missed().all(|peer| peer.instance != server.instance) {
                fire("LockdNotWhole", &server.instance);
            }
        }
        for server in self.select("lockd_disk_stalled", true) {
            fire("LockdDiskStalled", &server.instance);
        }
        let roles = || self.select("lockd_role", true);
        let count = |role: &str| roles().filter(|it| it.labels.contains(role)).count();
        if count("primary") > 1 {
            alerts.insert("LockdTwoPrimaries".to_owned());
        }
        let unconfirmed = || self.select("lockd_unconfirmed", true);
        let has_primary = roles()
            .filter(|it| it.labels.contains("primary"))
            .any(|primary| unconfirmed().all(|it| it.instance != primary.instance));
        if !has_primary && count("leader") == 0 {
            alerts.insert("LockdNobodyLeads".to_owned());
        }
        alerts
    }

    /// Has `promtool` confirm which rules fire, if there is one.
    pub(super) async fn confirm(&self, site: &Site) {
        let series = self.0.iter().map(|it| {
            let labels = format!(r#"job="lockd",instance="{}",{}"#, it.instance, it.labels);
            let values = format!("{}x5", u8::from(it.is_one));
            json!({ "series": format!("{}{{{labels}}}", it.name), "values": values })
        });
        let alerts = self.alerts();
        let names = RULES.map(|(name, _)| name).into_iter();
        let firing = names.filter(|name| alerts.iter().any(|alert| alert.starts_with(name)));
        let firing = firing
            .map(|name| json!({ "labels": format!(r#"{{alertname="{name}"}}"#), "value": 1 }));
        let test = json!({ "rule_files": [FILE], "tests": [{
            "interval": "1m",
            "input_series": series.collect::<Vec<_>>(),
            "promql_expr_test": [{
                "expr": r#"group by (alertname) (ALERTS{alertstate="firing"})"#,
                "eval_time": "4m",
                "exp_samples": firing.collect::<Vec<_>>(),
            }],
        }]});
        let file = site.path("alerts_test.yml");
        fs::write(&file, test.to_string()).expect("it is written");
        for promtool in PROMTOOLS {
            let mut promtool = Command::new(promtool);
            match promtool.args(["test", "rules"]).arg(&file).output().await {
                Err(error) if error.kind() == ErrorKind::NotFound => {}
                output => {
                    let output = output.expect("promtool runs");
                    return assert!(output.status.success(), "{output:?}");
                }
            }
        }
    }
}

/// The matrix also runs without `promtool`, so this test reports its absence, once for all cells.
#[test]
#[ignore = "needs promtool: `.ci/run exhaustive` runs it"]
fn promtool_is_there_to_confirm_the_alerts() {
    let version = |it| std::process::Command::new(it).arg("--version").output();
    if PROMTOOLS.into_iter().all(|it| version(it).is_err()) {
        skip("the alerts of the matrix are not confirmed: there is no promtool");
    }
}

#[test]
fn the_rules_that_the_matrix_evaluates_are_those_of_the_file() {
    let file = fs::read_to_string(FILE).expect("the rules");
    let file = file.split_whitespace().collect::<Vec<_>>().join(" ");
    for (name, expression) in RULES {
        let rule = format!("- alert: {name} expr: {expression} ");
        let (_, rest) = file
            .split_once(&rule)
            .unwrap_or_else(|| panic!("no {rule}"));
        assert!(
            rest.starts_with("for:") || rest.starts_with("labels:"),
            "{rule}"
        );
    }
}
