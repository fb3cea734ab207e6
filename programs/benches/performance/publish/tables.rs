//! Writes the tables. A cell that was not measured stays empty.

use std::fmt::Write as _;

use super::super::calls::Names;
use super::super::clerks::Clerks;
use super::super::clusters::{Clusters, OWNED, TO_DISK, TO_ETCD};
use super::super::comparison::{self, Comparison};
use super::super::failover::{Failovers, Failure, median_least_most};
use super::super::handover::Handovers;
use super::super::held::Held;
use super::super::idle::Idle;
use super::super::load::{Load, TARGETS, load};
use super::super::loads::{Figure, Measured, PARTS};
use super::super::monitoring;
use super::super::owned::Owned;
use super::super::ownership;
use super::super::restart::Restart;
use super::super::results::{Results, Spread};
use super::super::tenants::Tenants;
use super::super::tls;

pub(super) fn all(results: &Results) -> Vec<(&'static str, String)> {
    let mut tables = vec![
        ("goals", goals(results)),
        ("others", others(results)),
        ("loads", loads(results)),
        ("failover", failover(results)),
        ("short", short(results)),
    ];
    // Few machines have etcd: the others keep the table that is published.
    let clusters = Clusters::read(results).filter(|it| it.to_etcd.is_some());
    tables.extend(clusters.map(|it| ("clusters", self::clusters(&it))));
    tables
}

/// A figure of one load, relative to plain, and its goals.
struct Goal {
    what: &'static str,
    load: Load,
    figure: Figure,
    must: f64,
    aim: f64,
}

const fn throughput(what: &'static str, load: Load, must: f64, aim: f64) -> Goal {
    Goal {
        what,
        load,
        figure: |it| it.calls_per_second,
        must,
        aim,
    }
}

const GOALS: [Goal; 7] = [
    Goal {
        what: "latency p50, one call in flight",
        load: load(1, 1),
        figure: |it| it.p50_us,
        must: 1.5,
        aim: 0.8,
    },
    throughput("throughput, one clerk, 8 in flight", load(8, 1), 0.9, 1.5),
    throughput("throughput, one clerk, 64 in flight", load(64, 1), 0.9, 1.2),
    throughput(
        "throughput, one clerk, 256 in flight",
        load(256, 1),
        1.2,
        1.5,
    ),
    throughput(
        "throughput, 8 clerks with one call each",
        load(1, 8),
        0.4,
        0.7,
    ),
    throughput(
        "throughput, 64 clerks with one call each",
        load(1, 64),
        0.8,
        1.0,
    ),
    Goal {
        what: "processor time of all servers for a call, one clerk, 64 in flight",
        load: load(64, 1),
        figure: |it| it.server_cpu_us_per_call,
        must: 0.8,
        aim: 0.5,
    },
];

fn goals(results: &Results) -> String {
    let mut table =
        "| figure, as a ratio to *plain* | pair | tuned | must | aim |\n|---|---|---|---|---|\n"
            .to_owned();
    for goal in GOALS {
        let measured = Measured::read(results, goal.load);
        let ratio = |part| measured.as_ref().map(|it| it.ratio(part, goal.figure));
        let (pair, tuned) = (ratio(|run| &run.pair), ratio(|run| &run.tuned));
        let Goal {
            what, must, aim, ..
        } = goal;
        row(
            &mut table,
            &[
                what.to_owned(),
                spread(pair),
                cell(tuned.map(|it| it.median), 2),
                format!("{must:?}"),
                format!("{aim:?}"),
            ],
        );
    }
    table
}

/// A figure, what was measured, and its goals.
type Compared = (&'static str, String, &'static str, &'static str);

fn compared(results: &Results, name: &str, goals: &[comparison::Goal]) -> Vec<Compared> {
    let comparison = Comparison::read(results, name);
    let row = |goal: &comparison::Goal| {
        let ratio = comparison.as_ref().and_then(|it| it.ratio(goal));
        (goal.what, spread(ratio), goal.must, goal.aim)
    };
    goals.iter().map(row).collect()
}

fn others(results: &Results) -> String {
    let compared = [
        compared(results, ownership::NAME, &ownership::GOALS),
        compared(results, tls::NAME, &tls::GOALS),
        compared(results, monitoring::NAME, &monitoring::GOALS),
        medians(results),
    ];
    let mut table = "| figure | pair | must | aim |\n|---|---|---|---|\n".to_owned();
    for (what, measured, must, aim) in compared.into_iter().flatten() {
        row(
            &mut table,
            &[what.to_owned(), measured, must.to_owned(), aim.to_owned()],
        );
    }
    table
}

/// Returns the figures without quartiles.
fn medians(results: &Results) -> Vec<Compared> {
    let (held, restart) = (Held::read(results), Restart::read(results));
    let throughput = |names| cell(held.as_ref().map(|it| it.throughput_ratio(names)), 2);
    let owned = Owned::read(results);
    let (idle, clerks) = (Idle::read(results), Clerks::read(results));
    let handovers = Handovers::read(results).map(|it| it.ratios());
    let rows = [
        (
            "from a release to the next waiter's grant, p50, relative to one `lock` call",
            cell(handovers.map(|[p50, _]| p50), 2),
            "",
            "",
        ),
        (
            "the same, p99, relative to the p50 of one `lock` call",
            cell(handovers.map(|[_, p99]| p99), 2),
            "",
            "",
        ),
        (
            "p99 of one identity while another calls at ten times its quota, relative to before",
            cell(Tenants::read(results).map(|it| it.p99_ratio()), 2),
            "2",
            "",
        ),
        (
            "processor time of an idle pair, % of a core",
            cell(idle.map(|it| it.percent_of_a_core()), 2),
            "0.5",
            "0.1",
        ),
        (
            "throughput with a million locks held, relative to an empty table, 64 in flight",
            throughput(Names::Own),
            "0.95",
            "1.0",
        ),
        (
            "the same, each call with another lock, which is in no cache",
            throughput(Names::Random),
            "",
            "",
        ),
        (
            "memory of a held lock on the primary, bytes (a million held, names of 16 bytes)",
            cell(held.as_ref().map(Held::bytes_per_lock), 0),
            "150",
            "100",
        ),
        (
            "memory of an owned lock on the primary, bytes (100,000 of one session, names of 16 \
             bytes)",
            cell(owned.as_ref().map(Owned::bytes_per_lock), 0),
            "",
            "",
        ),
        (
            "memory of a waiter on the primary, bytes (10,000 of one session at one lock)",
            cell(owned.as_ref().map(Owned::bytes_per_waiter), 0),
            "",
            "",
        ),
        (
            "time until a restarted server has rejoined, s (a million locks held)",
            cell(restart.as_ref().map(Restart::seconds_until_whole), 2),
            "3",
            "1",
        ),
        (
            "p99 of 8 clients meanwhile, relative to before",
            cell(restart.as_ref().map(Restart::p99_ratio), 1),
            "10",
            "3",
        ),
        (
            "memory of a connected, idle clerk on the primary, KiB (5,000 connected)",
            cell(clerks.as_ref().map(Clerks::kib_per_clerk), 1),
            "40",
            "20",
        ),
        (
            "the same with TLS",
            cell(clerks.as_ref().map(Clerks::kib_per_encrypted_clerk), 1),
            "40",
            "",
        ),
    ];
    let bold = |(what, measured, must, aim)| (what, format!("**{measured}**"), must, aim);
    rows.map(bold).into()
}

fn loads(results: &Results) -> String {
    let mut table = "| in flight x clients | server | k calls/s | p50 us | p99 us | p99.9 us \
                     | server CPU us a call |\n|---|---|---|---|---|---|---|\n"
        .to_owned();
    for load in TARGETS {
        let Some(measured) = Measured::read(results, load) else {
            continue;
        };
        for (name, part) in PARTS {
            let of = |figure, digits| cell(Some(measured.median(part, figure)), digits);
            let cells = [
                load.to_string().replace('x', " x "),
                name.to_owned(),
                of(|it| it.calls_per_second / 1e3, 1),
                of(|it| it.p50_us, 0),
                of(|it| it.p99_us, 0),
                of(|it| it.p999_us, 0),
                of(|it| it.server_cpu_us_per_call, 1),
            ];
            row(&mut table, &cells);
        }
    }
    table
}

fn failover(results: &Results) -> String {
    let mut table =
        "| the primary is | the client | rounds | median | least | most | locks lost |\n\
        |---|---|---|---|---|---|---|\n"
            .to_owned();
    let failures = [
        (Failure::Kill, "killed (`kill -9`)"),
        (Failure::End, "asked to end (`kill -TERM`)"),
        (Failure::Stop, "stopped (`kill -STOP`)"),
    ];
    for (failure, what) in failures {
        let Some(failovers) = Failovers::read(results, failure) else {
            continue;
        };
        for (client, gaps, lost) in failovers.clients() {
            let rounds = gaps.after.len().to_string();
            let gaps = median_least_most(&gaps.after);
            let digits = usize::from(gaps[0] < 100.0);
            let [median, least, most] = gaps.map(|gap| format!("{} ms", cell(Some(gap), digits)));
            let lost = lost.map(|lost| lost.to_string()).unwrap_or_default();
            let cells = [
                what.to_owned(),
                client.to_owned(),
                rounds,
                median,
                least,
                most,
                lost,
            ];
            row(&mut table, &cells);
        }
    }
    table
}

pub(crate) fn clusters(measured: &Clusters) -> String {
    let mut table = "| figure | compared with | cluster | ratio | must | aim |\n\
                     |---|---|---|---|---|---|\n"
        .to_owned();
    let to_etcd = measured.to_etcd.iter();
    let to_etcd = to_etcd.flat_map(|it| TO_ETCD.iter().map(move |goal| (it, goal)));
    let others = [(&measured.to_disk, &TO_DISK), (&measured.owned, &OWNED)];
    for (comparison, goal) in to_etcd.chain(others) {
        let (medians, ratio) = (comparison.medians(goal), comparison.ratio(goal));
        let cells = [
            goal.what.to_owned(),
            cell(medians.map(|[usual, _]| usual), 0),
            cell(medians.map(|[_, other]| other), 0),
            format!("**{}**", cell(ratio.map(|it| it.median), 2)),
            goal.must.to_owned(),
            goal.aim.to_owned(),
        ];
        row(&mut table, &cells);
    }
    let back = cell(Some(measured.seconds_until_back()), 1);
    let what = "time until a member is back that has missed 1 GiB of log, s (a million locks held)";
    row(
        &mut table,
        &[what, "", &back, "", "5", ""].map(str::to_owned),
    );
    table
}

/// Returns the table of the README.
fn short(results: &Results) -> String {
    let mut table =
        "| | plain tarpc call to one server | replicated lock |\n|---|---|---|\n".to_owned();
    let rows: [(&str, Load, Figure, &str, usize); 5] = [
        (
            "one call at a time: median latency",
            load(1, 1),
            |it| it.p50_us,
            " us",
            0,
        ),
        (
            "64 calls in flight",
            load(64, 1),
            |it| it.calls_per_second / 1e3,
            " k calls/s",
            0,
        ),
        (
            "256 calls in flight",
            load(256, 1),
            |it| it.calls_per_second / 1e3,
            " k calls/s",
            0,
        ),
        (
            "64 clients with one call each",
            load(1, 64),
            |it| it.calls_per_second / 1e3,
            " k calls/s",
            0,
        ),
        (
            "processor time of the servers, 64 in flight",
            load(64, 1),
            |it| it.server_cpu_us_per_call,
            " us a call",
            1,
        ),
    ];
    for (what, load, figure, unit, digits) in rows {
        let Some(measured) = Measured::read(results, load) else {
            continue;
        };
        let of = |part| {
            format!(
                "{}{unit}",
                cell(Some(measured.median(part, figure)), digits)
            )
        };
        row(
            &mut table,
            &[what.to_owned(), of(|run| &run.plain), of(|run| &run.pair)],
        );
    }
    table
}

fn row(table: &mut String, cells: &[String]) {
    writeln!(table, "| {} |", cells.join(" | ")).expect("a string takes it");
}

/// Formats a median, and the quartiles.
fn spread(ratio: Option<Spread>) -> String {
    let Some(Spread { median, quartiles }) = ratio else {
        return String::new();
    };
    let [lower, upper] = quartiles;
    format!("**{median:.2}** ({lower:.2} to {upper:.2})")
}

/// Formats a figure with `digits` digits after the point, and a comma between thousands.
fn cell(figure: Option<f64>, digits: usize) -> String {
    let Some(figure) = figure else {
        return String::new();
    };
    let text = format!("{figure:.digits$}");
    let whole = text.find('.').unwrap_or(text.len());
    if whole <= 3 {
        return text;
    }
    format!("{},{}", &text[..whole - 3], &text[whole - 3..])
}
