//! Compares calls with TLS to calls without, on two pairs, one after the other in each run.

use super::Scale;
use super::comparison::{Comparison, Ratio};
use super::load::load;
use super::loads::run_pair;
use super::process_pair::{ProcessPair, Sockets};

pub(crate) const NAME: &str = "tls";

pub(crate) const RATIOS: [Ratio; 3] = [
    Ratio {
        what: "calls with TLS relative to those without: p50, one call in flight",
        load: load(1, 1),
        figure: |it| it.p50_us,
    },
    Ratio {
        what: "the same, throughput, 64 clerks with one call each",
        load: load(1, 64),
        figure: |it| it.calls_per_second,
    },
    Ratio {
        what: "the same, throughput, one clerk, 64 in flight",
        load: load(64, 1),
        figure: |it| it.calls_per_second,
    },
];

pub(crate) async fn measure(scale: &Scale) {
    let plain = ProcessPair::start(Sockets::Tcp).await;
    let encrypted = ProcessPair::start_with_tls().await;
    let mut comparison = Comparison::default();
    for load in [load(1, 1), load(64, 1), load(1, 64)] {
        comparison.measure(
            load,
            scale.runs,
            || run_pair(&plain, load, scale, &[]),
            || run_pair(&encrypted, load, scale, &[]),
        );
    }
    comparison.print(&RATIOS);
    scale.results.write(NAME, &comparison);
}
