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
use super::super::load::{Load, TABULATED, load};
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

/// What a figure is, and its value.
type Row = (&'static str, String);

fn compared(results: &Results, name: &str, ratios: &[comparison::Ratio]) -> Vec<Row> {
    let comparison = Comparison::read(results, name);
    let row = |wanted: &comparison::Ratio| {
        let ratio = comparison.as_ref().and_then(|it| it.ratio(wanted));
        (wanted.what, spread(ratio))
    };
    ratios.iter().map(row).collect()
}

fn others(results: &Results) -> String {
    let rows = [
        compared(results, ownership::NAME, &ownership::RATIOS),
        compared(results, tls::NAME, &tls::RATIOS),
        compared(results, monitoring::NAME, &monitoring::RATIOS),
        medians(results),
    ];
    let mut table = "| figure | pair |\n|---|---|\n".to_owned();
    for (what, measured) in rows.into_iter().flatten() {
        row(&mut table, &[what.to_owned(), measured]);
    }
    table
}

/// Returns the figures without quartiles.
fn medians(results: &Results) -> Vec<Row> {
    let (held, restart) = (Held::read(results), Restart::read(results));
    let throughput = |names| cell(held.as_ref().map(|it| it.throughput_ratio(names)), 2);
    let owned = Owned::read(results);
    let (idle, clerks) = (Idle::read(results), Clerks::read(results));
    let handovers = Handovers::read(results).map(|it| it.ratios());
    vec![
        (
            "from a release to the next waiter's grant, p50, relative to one `lock` call",
            cell(handovers.map(|[p50, _]| p50), 2),
        ),
        (
            "the same, p99, relative to the p50 of one `lock` call",
            cell(handovers.map(|[_, p99]| p99), 2),
        ),
        (
            "p99 of one identity while another calls at ten times its quota, relative to before",
            cell(Tenants::read(results).map(|it| it.p99_ratio()), 2),
        ),
        (
            "CPU time of an idle pair, % of a core",
            cell(idle.map(|it| it.percent_of_a_core()), 2),
        ),
        (
            "throughput with a million locks held, relative to an empty table, 64 in flight",
            throughput(Names::Own),
        ),
        (
            "the same, each call with another lock, which is in no cache",
            throughput(Names::Random),
        ),
        (
            "memory of a held lock on the primary, bytes (a million held, names of 16 bytes)",
            cell(held.as_ref().map(Held::bytes_per_lock), 0),
        ),
        (
            "memory of an owned lock on the primary, bytes (100,000 of one session, names of 16 \
             bytes)",
            cell(owned.as_ref().map(Owned::bytes_per_lock), 0),
        ),
        (
            "memory of a waiter on the primary, bytes (10,000 of one session at one lock)",
            cell(owned.as_ref().map(Owned::bytes_per_waiter), 0),
        ),
        (
            "time until a restarted server has rejoined, s (a million locks held)",
            cell(restart.as_ref().map(Restart::seconds_until_whole), 2),
        ),
        (
            "p99 of 8 clients meanwhile, relative to before",
            cell(restart.as_ref().map(Restart::p99_ratio), 1),
        ),
        (
            "memory of a connected, idle clerk on the primary, KiB (5,000 connected)",
            cell(clerks.as_ref().map(Clerks::kib_per_clerk), 1),
        ),
        (
            "the same with TLS",
            cell(clerks.as_ref().map(Clerks::kib_per_encrypted_clerk), 1),
        ),
    ]
}

fn loads(results: &Results) -> String {
    let mut table = "| in flight x clients | k calls/s | p50, us | p99, us \
                     | server CPU per call, us |\n|---|---|---|---|---|\n"
        .to_owned();
    for load in TABULATED {
        let Some(measured) = Measured::read(results, load) else {
            continue;
        };
        let of = |figure: Figure, digits| {
            let [plain, tuned, pair] =
                PARTS.map(|(_, part)| cell(Some(measured.median(part, figure)), digits));
            format!("**{pair}** / {plain} / {tuned}")
        };
        let cells = [
            load.to_string().replace('x', " x "),
            of(|it| it.calls_per_second / 1e3, 1),
            of(|it| it.p50_us, 0),
            of(|it| it.p99_us, 0),
            of(|it| it.server_cpu_us_per_call, 1),
        ];
        row(&mut table, &cells);
    }
    table
}

fn failover(results: &Results) -> String {
    let mut table = "| the primary is | the client | rounds | median | min | max | locks lost |\n\
        |---|---|---|---|---|---|---|\n"
        .to_owned();
    let failures = [
        (Failure::Kill, "killed (`kill -9`)"),
        (Failure::End, "shut down (`kill -TERM`)"),
        (Failure::Stop, "paused (`kill -STOP`)"),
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
    let mut table = "| figure | compared with | cluster | ratio |\n|---|---|---|---|\n".to_owned();
    let to_etcd = measured.to_etcd.iter();
    let to_etcd = to_etcd.flat_map(|it| TO_ETCD.iter().map(move |wanted| (it, wanted)));
    let others = [(&measured.to_disk, &TO_DISK), (&measured.owned, &OWNED)];
    for (comparison, wanted) in to_etcd.chain(others) {
        let (medians, ratio) = (comparison.medians(wanted), comparison.ratio(wanted));
        let cells = [
            wanted.what.to_owned(),
            cell(medians.map(|[usual, _]| usual), 0),
            cell(medians.map(|[_, other]| other), 0),
            format!("**{}**", cell(ratio.map(|it| it.median), 2)),
        ];
        row(&mut table, &cells);
    }
    let back = cell(Some(measured.seconds_until_back()), 1);
    let what = "time until a member is back that has missed 1 GiB of log, s (a million locks held)";
    row(&mut table, &[what, "", &back, ""].map(str::to_owned));
    table
}

/// Returns the table of the README.
fn short(results: &Results) -> String {
    let mut table =
        "| | plain tarpc call to one server | lock on a pair |\n|---|---|---|\n".to_owned();
    let rows: [(&str, Load, Figure, &str); 3] = [
        (
            "one call at a time: median latency",
            load(1, 1),
            |it| it.p50_us,
            " us",
        ),
        (
            "64 calls in flight",
            load(64, 1),
            |it| it.calls_per_second / 1e3,
            " k calls/s",
        ),
        (
            "64 clients with one call each",
            load(1, 64),
            |it| it.calls_per_second / 1e3,
            " k calls/s",
        ),
    ];
    for (what, load, figure, unit) in rows {
        let Some(measured) = Measured::read(results, load) else {
            continue;
        };
        let of = |part| format!("{}{unit}", cell(Some(measured.median(part, figure)), 0));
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
    format!("{median:.2} ({lower:.2} to {upper:.2})")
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
