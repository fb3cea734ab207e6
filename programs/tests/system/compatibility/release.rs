//! The releases, and their fixtures.

use std::fs;
use std::path::{Path, PathBuf};

/// A release, by its version in `CHANGELOG.md`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Release(&'static str);

impl Release {
    /// The release whose clients, options, metrics and routes keep working.
    pub(super) const PROMISED: Self = Self("0.17.0");

    /// The last release that has no `lockc backup`.
    pub(super) const BEFORE_BACKUPS: Self = Self("0.15.0");

    /// Its data has format 2, and its tokens do not follow the clock.
    pub(super) const FIRST: Self = Self("0.1.0");

    /// A cluster of 0.5.0 that 0.6.0 has upgraded. Its tokens do not follow the clock.
    pub(super) const UPGRADED: Self = Self("0.6.0/upgraded");

    /// The same cluster after `lockc raise-tokens`.
    pub(super) const RAISED: Self = Self("0.6.0/raised");

    /// Returns those of the changelog, the latest first, so that none can lack its fixtures.
    pub(super) fn all() -> impl Iterator<Item = Self> {
        Self::listed().inspect(|release| println!("release {}", release.0))
    }

    /// The same, without the output that names the release of a failed test.
    fn listed() -> impl Iterator<Item = Self> {
        let lines = include_str!("../../../../CHANGELOG.md").lines();
        // A recent release has a heading, and an earlier one a link to its own file.
        let entries = lines.filter(|it| it.starts_with("## [") || it.starts_with("- [0."));
        let versions = entries.filter_map(|entry| entry.split(['[', ']']).nth(1));
        let versions: Vec<_> = versions.filter(|it| *it != "Unreleased").collect();
        let known = [
            "0.17.0", "0.16.0", "0.15.0", "0.14.0", "0.13.0", "0.12.0", "0.11.0", "0.10.0",
            "0.9.0", "0.8.0", "0.7.0", "0.6.0", "0.5.0", "0.4.0", "0.3.0", "0.2.0", "0.1.0",
        ];
        assert!(versions.ends_with(&known), "{versions:?}");
        versions.into_iter().map(Self)
    }

    pub(super) fn path(self, name: &str) -> PathBuf {
        let fixtures = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/system/compatibility");
        fixtures.join(self.0).join(name)
    }

    /// Returns a configuration or policy file, which all data of a release shares. Only a release
    /// that changed the file has a copy, and the following ones use that.
    pub(super) fn settings(self, name: &str) -> String {
        let version = self.0.split('/').next().expect("a version");
        let mut releases = Self::listed().skip_while(|release| release.0 != version);
        let changed = releases.find(|release| release.path(name).exists());
        changed.expect("the first release has it").fixture(name)
    }

    pub(super) fn fixture(self, name: &str) -> String {
        let text = fs::read_to_string(self.path(name)).expect("a fixture");
        assert!(!text.is_empty(), "{name}");
        text
    }
}
