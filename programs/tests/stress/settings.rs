//! The environment variables that select what runs. Relative paths begin at the repository's root.

use std::env::{current_exe, split_paths};
use std::ops::Range;
use std::path::{Path, PathBuf};
use std::time::Duration;

use lockservice_test_support::launch::programs;
use lockservice_test_support::wait::Verdict;

use crate::ways::Language;

#[derive(Debug, Clone)]
pub(crate) struct Settings {
    /// `STRESS_SEEDS`: `7` or `0..20`.
    pub(crate) seeds: Range<u64>,
    /// `STRESS_DURATION`: further seeds begin until this time has passed.
    pub(crate) duration: Duration,
    /// `STRESS_LANGUAGES`, separated by commas.
    pub(crate) languages: Vec<Language>,
    /// `STRESS_TLS`. Without it, the seed decides.
    tls: Option<bool>,
    /// `STRESS_NGINX`. Without it, the seed decides.
    nginx: Option<bool>,
    /// `STRESS_PROGRAMS`: the directory of `lockd` and `lockc`.
    pub(crate) programs: PathBuf,
    /// The `lockc` under test.
    pub(crate) lockc: PathBuf,
    /// The driver with the Rust library under test.
    pub(crate) rust_driver: PathBuf,
    /// `STRESS_PYTHON`: an interpreter that has the package.
    pub(crate) python: PathBuf,
    /// `STRESS_NODE_PACKAGE`: the directory of a built package.
    pub(crate) node_package: PathBuf,
    /// `STRESS_RELEASE`: the tree of a release, as `scripts/compare-release` builds it.
    release: Option<PathBuf>,
}

impl Settings {
    pub(crate) fn from_env() -> Verdict<Self> {
        let built = programs();
        let venv = built.with_file_name("python/venv/bin/python");
        let path = |name, default| root().join(variable(name).map_or(default, PathBuf::from));
        let flag = |name| parsed(name, "true or false", |it| it.parse().ok());
        let duration = parsed("STRESS_DURATION", "a time such as 30m", |it| {
            humantime::parse_duration(it).ok()
        })?;
        let languages = parsed("STRESS_LANGUAGES", "some of rust,lockc,python,node", |it| {
            it.split(',').map(Language::parse).collect()
        })?;
        let release = variable("STRESS_RELEASE").map(|it| root().join(it));
        let programs = path("STRESS_PROGRAMS", built);
        Ok(Self {
            seeds: parsed("STRESS_SEEDS", "a seed or FROM..TO", seeds)?.unwrap_or(1..3),
            duration: duration.unwrap_or_default(),
            languages: languages.unwrap_or_else(|| Language::ALL.into()),
            tls: flag("STRESS_TLS")?,
            nginx: flag("STRESS_NGINX")?,
            lockc: programs.join("lockc"),
            programs,
            rust_driver: current_exe()?,
            python: path("STRESS_PYTHON", venv),
            node_package: path("STRESS_NODE_PACKAGE", "node".into()),
            release,
        })
    }

    pub(crate) fn with_clients_of_release(&self) -> Verdict<Self> {
        let release = self.release.as_ref();
        let release = release.ok_or("STRESS_RELEASE must be set: run `scripts/compare-release`")?;
        Ok(Self {
            lockc: release.join("target/debug/lockc"),
            rust_driver: release.join("target/debug/examples/stress-driver"),
            python: release.join("target/python/venv/bin/python"),
            node_package: release.join("node"),
            ..self.clone()
        })
    }

    /// Returns the directory of the release's programs, on four of eight seeds.
    pub(crate) fn old_servers(&self, seed: u64) -> Option<PathBuf> {
        let release = self.release.as_ref().filter(|_| seed & 4 != 0)?;
        Some(release.join("target/debug"))
    }

    /// Any four consecutive seeds have all combinations of TLS and nginx.
    pub(crate) fn has_tls(&self, seed: u64) -> bool {
        self.tls.unwrap_or(seed & 1 != 0)
    }

    pub(crate) fn has_nginx(&self, seed: u64) -> bool {
        self.nginx.unwrap_or(seed & 2 != 0)
    }
}

fn seeds(text: &str) -> Option<Range<u64>> {
    let Some((from, to)) = text.split_once("..") else {
        let seed: u64 = text.parse().ok()?;
        return Some(seed..seed.checked_add(1)?);
    };
    let range = from.parse().ok()?..to.parse().ok()?;
    (range.start < range.end).then_some(range)
}

fn parsed<T>(name: &str, expected: &str, parse: fn(&str) -> Option<T>) -> Verdict<Option<T>> {
    let Some(text) = variable(name) else {
        return Ok(None);
    };
    let value =
        parse(&text).ok_or_else(|| format!("{name} must be {expected}, but is `{text}`"))?;
    Ok(Some(value))
}

#[expect(clippy::disallowed_methods, reason = "libtest owns the command line")]
pub(crate) fn variable(name: &str) -> Option<String> {
    std::env::var(name).ok()
}

pub(crate) fn root() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).with_file_name("")
}

pub(crate) fn on_path(program: &str) -> Option<PathBuf> {
    let path = variable("PATH")?;
    split_paths(&path)
        .map(|it| it.join(program))
        .find(|it| it.is_file())
}
