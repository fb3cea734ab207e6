//! Measures the CPU time of an idle pair.

use serde::{Deserialize, Serialize};

use super::Scale;
use super::process_pair::{ProcessPair, Sockets};
use super::results::{Results, median};

const NAME: &str = "idle";

#[derive(Debug, Default, Serialize, Deserialize)]
pub(crate) struct Idle {
    percent_of_a_core: Vec<f64>,
}

impl Idle {
    pub(crate) fn read(results: &Results) -> Option<Self> {
        results.read(NAME)
    }

    /// Of both servers together.
    pub(crate) fn percent_of_a_core(&self) -> f64 {
        median(self.percent_of_a_core.iter().copied())
    }
}

pub(crate) async fn measure(scale: &Scale) {
    let pair = ProcessPair::start(Sockets::Tcp).await;
    let mut idle = Idle::default();
    for _ in 0..scale.runs {
        let before = pair.cpu_time().await;
        tokio::time::sleep(scale.idle).await;
        let used = pair.cpu_time().await.saturating_sub(before);
        idle.percent_of_a_core
            .push(used.div_duration_f64(scale.idle) * 100.0);
    }
    println!("an idle pair: {:.3} % of a core", idle.percent_of_a_core());
    scale.results.write(NAME, &idle);
}
