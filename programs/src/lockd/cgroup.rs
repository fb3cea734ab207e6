//! The memory limit of the control group that this process runs in, of version 1 or 2.
//!
//! `/proc/self/cgroup` names the group. `/proc/self/mountinfo` says where the tree of groups is
//! mounted, and which part of it is visible there. The smallest limit of the group and its
//! ancestors applies, as a container is often limited by an ancestor. A limit that cannot be read
//! is ignored.

#[cfg(test)]
mod tests;

use std::fs;
use std::path::{Path, PathBuf};

/// Values from this one upwards mean no limit, which version 1 reports as the largest number of
/// whole pages.
const UNLIMITED: u64 = 1 << 60;

/// A tree of control groups.
#[derive(Debug, Clone, PartialEq, Eq)]
struct Tree {
    /// The mount point.
    mounted: PathBuf,
    /// This process's group, below the mount.
    group: PathBuf,
    /// The files that hold limits.
    files: &'static [&'static str],
}

/// Returns the memory limit of the control group, in bytes.
pub(super) fn memory_limit() -> Option<u64> {
    let groups = fs::read_to_string("/proc/self/cgroup").ok()?;
    let mounts = fs::read_to_string("/proc/self/mountinfo").ok()?;
    limit(&groups, &mounts, |file| fs::read_to_string(file).ok())
}

fn limit(groups: &str, mounts: &str, read: impl Fn(&Path) -> Option<String>) -> Option<u64> {
    let trees = trees(groups, mounts);
    let files = trees.iter().flat_map(|tree| {
        let above = tree.group.ancestors();
        above.flat_map(|group| {
            let directory = tree.mounted.join(group);
            tree.files.iter().map(move |file| directory.join(file))
        })
    });
    let limits = files.filter_map(|file| parse(&read(&file)?));
    limits.min()
}

/// Returns none for `max`, which is no limit.
fn parse(text: &str) -> Option<u64> {
    let limit = text.trim().parse().ok()?;
    (limit < UNLIMITED).then_some(limit)
}

/// Returns the trees that may limit memory: that of version 2, and that of version 1 with the
/// memory controller.
fn trees(groups: &str, mounts: &str) -> Vec<Tree> {
    let mounts = mounts.lines().filter_map(mount);
    mounts
        .filter_map(|mount| {
            let path = groups.lines().find_map(|line| mount.group(line))?;
            Some(Tree {
                group: below(Path::new(path), Path::new(&mount.root)),
                mounted: mount.mounted.into(),
                files: mount.version.files(),
            })
        })
        .collect()
}

/// Returns the path of a group below the mounted one. It is empty if the group is elsewhere, as in
/// a container that sees the path on the host but mounts its own group.
fn below(path: &Path, root: &Path) -> PathBuf {
    let below = path.strip_prefix(root).unwrap_or_else(|_| Path::new(""));
    below.iter().filter(|part| *part != "..").collect()
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Version {
    One,
    Two,
}

impl Version {
    const fn files(self) -> &'static [&'static str] {
        match self {
            Self::One => &["memory.limit_in_bytes"],
            // `memory.high` counts as a limit, because above it the kernel throttles a process
            // until it hardly runs.
            Self::Two => &["memory.max", "memory.high"],
        }
    }
}

struct Mount {
    root: String,
    mounted: String,
    version: Version,
}

impl Mount {
    /// Parses a line of `/proc/self/cgroup`. Returns the path of the group if it is of this tree.
    fn group<'a>(&self, line: &'a str) -> Option<&'a str> {
        let mut fields = line.splitn(3, ':');
        let number = fields.next()?;
        let controllers = fields.next()?;
        let path = fields.next()?;
        let is_ours = match self.version {
            Version::One => controllers.split(',').any(|name| name == "memory"),
            Version::Two => number == "0" && controllers.is_empty(),
        };
        is_ours.then_some(path)
    }
}

/// Parses a line of `/proc/self/mountinfo`. Returns none unless the tree can limit memory.
fn mount(line: &str) -> Option<Mount> {
    let (before, after) = line.split_once(" - ")?;
    let mut fields = before.split(' ').skip(3);
    let root = fields.next()?;
    let mounted = fields.next()?;
    let mut fields = after.split(' ');
    let kind = fields.next()?;
    let options = fields.nth(1)?;
    let version = match kind {
        "cgroup2" => Version::Two,
        "cgroup" if options.split(',').any(|option| option == "memory") => Version::One,
        _ => return None,
    };
    Some(Mount {
        root: unescape(root),
        mounted: unescape(mounted),
        version,
    })
}

/// Replaces the octal escapes of blanks and backslashes.
fn unescape(text: &str) -> String {
    text.replace("\\040", " ")
        .replace("\\011", "\t")
        .replace("\\012", "\n")
        .replace("\\134", "\\")
}
