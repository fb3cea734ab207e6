//! Compares calls to a pair that is monitored to those to one that is not.

use std::io::{Read as _, Write as _};
use std::os::unix::net::UnixStream;
use std::path::PathBuf;
use std::thread;
use std::time::Duration;

use tokio_util::sync::CancellationToken;

use super::Scale;
use super::comparison::{Comparison, Ratio};
use super::load::load;
use super::loads::{Figures, run_pair};
use super::process_pair::{ProcessPair, Sockets};

pub(crate) const NAME: &str = "monitoring";

pub(crate) const RATIOS: [Ratio; 3] = [
    Ratio {
        what: "calls while the metrics are read relative to those of a pair without `--admin`: \
               throughput, 64 in flight",
        load: load(64, 1),
        figure: |it| it.calls_per_second,
    },
    Ratio {
        what: "the same, CPU time a call, 64 in flight",
        load: load(64, 1),
        figure: |it| it.server_cpu_us_per_call,
    },
    Ratio {
        what: "the same, p50, one call in flight",
        load: load(1, 1),
        figure: |it| it.p50_us,
    },
];

/// How often to read the metrics. Prometheus does it every 15 s, or in a hurry every second.
const PERIOD: Duration = Duration::from_millis(500);

pub(crate) async fn measure(scale: &Scale) {
    let plain = ProcessPair::start(Sockets::Tcp).await;
    let monitored = ProcessPair::start_with_admin().await;
    let mut comparison = Comparison::default();
    for load in [load(64, 1), load(1, 1)] {
        comparison.measure(
            load,
            scale.runs,
            || run_pair(&plain, load, scale, &[]),
            || {
                while_reading(monitored.admin_sockets(), || {
                    run_pair(&monitored, load, scale, &[])
                })
            },
        );
    }
    comparison.print(&RATIOS);
    scale.results.write(NAME, &comparison);
}

/// Reads the metrics of all servers again and again while `measure` runs.
fn while_reading(sockets: [PathBuf; 2], measure: impl FnOnce() -> Figures) -> Figures {
    let stop = CancellationToken::new();
    let reader = thread::spawn({
        let stop = stop.clone();
        move || {
            while !stop.is_cancelled() {
                sockets.iter().for_each(read_metrics);
                thread::park_timeout(PERIOD);
            }
        }
    });
    let figures = measure();
    stop.cancel();
    reader.thread().unpark();
    reader.join().expect("it does not panic");
    figures
}

fn read_metrics(socket: &PathBuf) {
    let mut stream = UnixStream::connect(socket).expect("an admin listener");
    let request = b"GET /metrics HTTP/1.1\r\nHost: localhost\r\nConnection: close\r\n\r\n";
    stream.write_all(request).expect("it reads");
    let mut answer = String::new();
    stream.read_to_string(&mut answer).expect("text");
    assert!(answer.contains("lockd_requests_total"), "{answer}");
}
