//! Compares two ways to call a pair, one after the other in each run.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use super::load::Load;
use super::loads::{Figure, Figures};
use super::results::{Results, Spread, median};

/// A figure of one load, relative to the usual way.
pub(crate) struct Ratio {
    pub(crate) what: &'static str,
    pub(crate) load: Load,
    pub(crate) figure: Figure,
}

/// The runs of every load, by its name.
#[derive(Debug, Default, Serialize, Deserialize)]
pub(crate) struct Comparison(BTreeMap<String, Vec<Run>>);

#[derive(Debug, Clone, Copy, Serialize, Deserialize)]
struct Run {
    usual: Figures,
    other: Figures,
}

impl Comparison {
    pub(crate) fn read(results: &Results, name: &str) -> Option<Self> {
        results.read(name)
    }

    pub(crate) fn measure(
        &mut self,
        load: Load,
        runs: usize,
        usual: impl Fn() -> Figures,
        other: impl Fn() -> Figures,
    ) {
        let measured = self.0.entry(load.to_string()).or_default();
        for _ in 0..runs {
            // They take turns in going first, as a machine may slow down under load.
            let run = if measured.len().is_multiple_of(2) {
                let usual = usual();
                let other = other();
                Run { usual, other }
            } else {
                let other = other();
                let usual = usual();
                Run { usual, other }
            };
            measured.push(run);
        }
    }

    /// Returns the ratios within the runs.
    pub(crate) fn ratio(&self, wanted: &Ratio) -> Option<Spread> {
        let runs = self.0.get(&wanted.load.to_string())?;
        let ratio = |run: &Run| (wanted.figure)(&run.other) / (wanted.figure)(&run.usual);
        Some(Spread::of(runs.iter().map(ratio)))
    }

    /// Returns the median of each way.
    pub(crate) fn medians(&self, wanted: &Ratio) -> Option<[f64; 2]> {
        let runs = self.0.get(&wanted.load.to_string())?;
        let usual = runs.iter().map(|run| (wanted.figure)(&run.usual));
        let other = runs.iter().map(|run| (wanted.figure)(&run.other));
        Some([median(usual), median(other)])
    }

    pub(crate) fn print(&self, ratios: &[Ratio]) {
        for wanted in ratios {
            let ratio = self.ratio(wanted).expect("it was measured").median;
            println!("{}: {ratio:.2}", wanted.what);
        }
    }
}
