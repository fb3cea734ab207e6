//! Compares `try_acquire` and `release` with `lock` and `unlock`, on the same pair, one after the
//! other in each run.

use super::Scale;
use super::comparison::{Comparison, Ratio};
use super::load::load;
use super::loads::run_pair;
use super::process_pair::{ProcessPair, Sockets};

pub(crate) const NAME: &str = "ownership";

pub(crate) const RATIOS: [Ratio; 4] = [
    Ratio {
        what: "`try_acquire` and `release` relative to `lock` and `unlock`: p50, one call in \
               flight",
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
    Ratio {
        what: "the same, CPU time of both servers for a call, one in flight",
        load: load(1, 1),
        figure: |it| it.server_cpu_us_per_call,
    },
];

pub(crate) async fn measure(scale: &Scale) {
    let pair = ProcessPair::start(Sockets::Tcp).await;
    let mut ownership = Comparison::default();
    for load in [load(1, 1), load(64, 1), load(1, 64)] {
        ownership.measure(
            load,
            scale.runs,
            || run_pair(&pair, load, scale, &[]),
            || run_pair(&pair, load, scale, &["--owned"]),
        );
    }
    ownership.print(&RATIOS);
    scale.results.write(NAME, &ownership);
}
