//! Measures the memory of a connected, idle clerk.

use futures::StreamExt as _;
use futures::stream;
use lockservice::Clerk;
use serde::{Deserialize, Serialize};

use super::Scale;
use super::process_pair::{ProcessPair, Sockets};
use super::results::{Results, median};

const NAME: &str = "clerks";

/// How many connect at a time.
const AT_ONCE: usize = 32;

#[derive(Debug, Default, Serialize, Deserialize)]
pub(crate) struct Clerks {
    kib_each_on_primary: Vec<f64>,
    /// With TLS.
    kib_with_tls: Vec<f64>,
}

impl Clerks {
    pub(crate) fn read(results: &Results) -> Option<Self> {
        results.read(NAME)
    }

    pub(crate) fn kib_per_clerk(&self) -> f64 {
        median(self.kib_each_on_primary.iter().copied())
    }

    pub(crate) fn kib_per_encrypted_clerk(&self) -> f64 {
        median(self.kib_with_tls.iter().copied())
    }
}

pub(crate) async fn measure(scale: &Scale) {
    let mut measured = Clerks::default();
    for _ in 0..scale.runs {
        let (plain, encrypted) = (
            ProcessPair::start(Sockets::Tcp),
            ProcessPair::start_with_tls(),
        );
        let kib = run(scale, plain.await).await;
        measured.kib_each_on_primary.push(kib);
        let kib = run(scale, encrypted.await).await;
        measured.kib_with_tls.push(kib);
    }
    println!(
        "{} clerks connected and idle: {:.1} KiB a clerk on the primary, {:.1} KiB with TLS",
        scale.clerks,
        measured.kib_per_clerk(),
        measured.kib_per_encrypted_clerk(),
    );
    scale.results.write(NAME, &measured);
}

async fn run(scale: &Scale, pair: ProcessPair) -> f64 {
    let primary = pair.primary().await;
    let before = pair.memory_bytes(primary);
    let connecting = stream::iter(0..scale.clerks).map(|_| pair.clerk());
    let clerks: Vec<Clerk> = connecting.buffer_unordered(AT_ONCE).collect().await;
    pair.wait_whole().await;
    let grown = pair.memory_bytes(primary) - before;
    grown / 1024.0 / clerks.len() as f64
}
