//! What the log, `status`, `top`, the page and the alert rules say at the start and at the end of
//! each failure in the manual's tables.

/// Defines a test for each row, so that they run in parallel, and `$rows`, their failures.
macro_rules! rows {
    ($rows:ident, ignored: $ignored:tt; $(
        $test:ident: $failure:literal, $setup:ident,
        $start:expr, $told:expr, $end:expr, $logs:expr;
    )*) => {
        pub(super) const $rows: &[&str] = &[$($failure),*];
        $(
            #[tokio::test]
            #[cfg_attr($ignored, ignore = "takes long: `.ci/run exhaustive` runs it")]
            async fn $test() {
                super::play(super::site::Setup::$setup, $start, $told, $end, $logs).await;
            }
        )*
    };
}

mod alerts;
mod cluster;
mod pair;
mod site;
mod views;

use std::collections::BTreeSet;

use self::site::{Setup, Site, Who};
use self::views::{Operator, Told};

const WHOLE: Told = Told {
    whole: true,
    serves: true,
    verdict: "is whole: it survives",
    details: &[],
    blamed: &[],
    page: (Who::Leader, None),
    alerts: &[],
    logs: &[],
};

/// Starts a failure, and expects the reports in `told`. Then ends the failure, and expects that the
/// servers are whole and have logged the lines in `logs`.
async fn play(
    setup: Setup,
    start: impl AsyncFnOnce(&mut Site),
    told: Told,
    end: impl AsyncFnOnce(&mut Site),
    logs: &'static [(Who, &'static str)],
) {
    assert_waits_for_warnings(&told, logs);
    let mut site = Site::start(setup).await;
    let mut operator = Operator::watch(&site).await;
    operator.mark_logs(&site);
    start(&mut site).await;
    operator.expect(&site, &told).await;
    // If no server survives, a frame of `top` may show the last status of a server that failed a
    // moment later. The frames are then not checked.
    let has_survivor = site.get(told.page.0, "/livez").await.is_some();
    for frame in operator.frames().iter().filter(|_| has_survivor) {
        let is_minority = frame.matches(" is unreachable: ").count() > 1;
        let serves = frame.contains("It serves") || frame.contains("cluster serves");
        assert!(told.serves || !(is_minority && serves), "{frame}");
    }
    operator.mark_logs(&site);
    end(&mut site).await;
    operator.expect(&site, &Told { logs, ..WHOLE }).await;
}

/// A server logs a return only if it has warned of the absence, and each server warns at its own
/// time. So a row that ended its failure without waiting for that warning would pass by chance.
fn assert_waits_for_warnings(told: &Told, logs: &[(Who, &str)]) {
    for &(server, line) in logs {
        let Some(absent) = line.strip_suffix(" is back") else {
            continue;
        };
        let is_warning = |&(who, it): &(Who, &str)| who == server && it.contains(absent);
        assert!(
            told.logs.iter().any(is_warning),
            "the row must wait for the warning of the {server:?} before `{line}`"
        );
    }
}

#[test]
fn the_matrix_has_every_failure_of_the_manual() {
    let clusters = include_str!("../../../../../docs/cluster-failures.md");
    let pairs = include_str!("../../../../../docs/pair-failures.md");
    let of_cluster = [cluster::ROWS, cluster::RARER_ROWS].concat();
    for (page, rows) in [(clusters, &of_cluster[..]), (pairs, pair::ROWS)] {
        let (_, table) = page.split_once("| failure |").expect("the table");
        let lines = table
            .lines()
            .skip(2)
            .map_while(|row| row.strip_prefix("| "));
        let failures = lines.filter_map(|row| row.split(" |").next());
        let documented: BTreeSet<_> = failures.map(|it| it.replace("**", "")).collect();
        let tested: BTreeSet<_> = rows.iter().map(|&row| row.to_owned()).collect();
        assert_eq!(documented, tested);
    }
}
