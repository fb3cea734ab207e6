//! Stores the figures: one JSON file for each measurement, with all its runs.

use std::fs;
use std::path::PathBuf;

use serde::Serialize;
use serde::de::DeserializeOwned;

/// A folder of results.
#[derive(Debug, Clone)]
pub(crate) struct Results {
    folder: PathBuf,
}

impl Results {
    pub(crate) const fn new(folder: PathBuf) -> Self {
        Self { folder }
    }

    pub(crate) fn write(&self, name: &str, result: &impl Serialize) {
        fs::create_dir_all(&self.folder).expect("a folder that can be written to");
        let json = serde_json::to_vec_pretty(result).expect("plain data is JSON");
        fs::write(self.file(name), json).expect("a file that can be written to");
    }

    /// Returns `None` if there is no such measurement.
    pub(crate) fn read<T: DeserializeOwned>(&self, name: &str) -> Option<T> {
        let json = fs::read(self.file(name)).ok()?;
        Some(serde_json::from_slice(&json).expect("a result of this version"))
    }

    fn file(&self, name: &str) -> PathBuf {
        self.folder.join(format!("{name}.json"))
    }
}

/// Returns the median.
pub(crate) fn median(figures: impl IntoIterator<Item = f64>) -> f64 {
    Spread::of(figures).median
}

/// How a figure differs from run to run.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Spread {
    pub(crate) median: f64,
    /// A quarter of the runs is below the first, and a quarter above the second.
    pub(crate) quartiles: [f64; 2],
}

impl Spread {
    pub(crate) fn of(figures: impl IntoIterator<Item = f64>) -> Self {
        let mut figures: Vec<_> = figures.into_iter().collect();
        figures.sort_by(f64::total_cmp);
        let count = figures.len();
        Self {
            median: figures[count / 2],
            quartiles: [figures[count / 4], figures[(count - 1) - count / 4]],
        }
    }
}
