//! The `identity` file: the format, the disk id and the metadata of a member, as readable text.

use std::fmt::Write as _;
use std::str;

use bytes::Bytes;
use uuid::Uuid;
use xxhash_rust::xxh3::xxh3_64;

use super::names::{IDENTITY, NEW_IDENTITY, RESTORING};
use super::{Disk, DiskError, read_range};

/// The format of all files in the directory. A release refuses an unknown one before it writes.
#[derive(Copy, Clone, Debug, PartialEq, Eq)]
pub(crate) enum Format {
    /// The files require no protocol version.
    Original = 2,
    /// The files require a protocol version, which is stored with the cluster identity.
    Versioned = 3,
}

const FORMATS: [u32; 2] = [Format::Original as u32, Format::Versioned as u32];

const TITLE: &str = "lockservice data, format ";

/// Identifies a disk. It is random, and chosen when the data directory is created, so a server that
/// lost its disk is recognized.
#[derive(Copy, Clone, Debug, PartialEq, Eq, Hash)]
pub(crate) struct DiskId(pub(crate) u64);

/// The disk, and the cluster that it belongs to.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Identity {
    pub(crate) disk: DiskId,
    /// Opaque: cluster, member and genesis. None for a server that is a member of no cluster yet.
    pub(crate) cluster: Option<Bytes>,
}

impl Identity {
    pub(super) fn draw() -> Self {
        Self {
            disk: DiskId(Uuid::new_v4().as_u64_pair().0),
            cluster: None,
        }
    }

    /// Reads the identity of a disk on which a server can start.
    pub(super) fn read(disk: &dyn Disk) -> Result<Self, DiskError> {
        let names = disk.list()?;
        if names.iter().any(|name| name == RESTORING) {
            let path = disk.path().to_owned();
            return Err(DiskError::Unfinished { path });
        }
        if !names.iter().any(|name| name == IDENTITY) {
            return Err(disk.missing(IDENTITY));
        }
        let file = disk.open(IDENTITY)?;
        let bytes = read_range(&*file, 0, file.size()?)?;
        let text = str::from_utf8(&bytes).unwrap_or_default();
        let format = text
            .strip_prefix(TITLE)
            .and_then(|rest| rest.lines().next());
        match format.and_then(|format| format.parse().ok()) {
            Some(format) if !FORMATS.contains(&format) => Err(DiskError::OtherFormat {
                path: disk.path().to_owned(),
                format,
            }),
            _ => Self::decode(text).ok_or_else(|| file.damaged(0, "it is not as it was written")),
        }
    }

    /// Writes the file of a new directory, durably.
    pub(super) fn write(&self, disk: &dyn Disk) -> Result<(), DiskError> {
        self.write_as(Format::Original, disk)
    }

    /// Replaces the file, durably: a crash leaves the old one or the new one.
    pub(super) fn write_as(&self, format: Format, disk: &dyn Disk) -> Result<(), DiskError> {
        let file = disk.create(NEW_IDENTITY, 0)?;
        file.write_at(self.encode(format as u32).as_bytes(), 0)?;
        file.sync()?;
        disk.rename(NEW_IDENTITY, IDENTITY)?;
        disk.sync()
    }

    fn encode(&self, format: u32) -> String {
        let mut text = format!("{TITLE}{format}\ndisk {:016x}\n", self.disk.0);
        if let Some(cluster) = &self.cluster {
            text.push_str("member ");
            for byte in cluster {
                write!(text, "{byte:02x}").expect("a string takes it");
            }
            text.push('\n');
        }
        let checksum = xxh3_64(text.as_bytes());
        writeln!(text, "checksum {checksum:016x}").expect("a string takes it");
        text
    }

    /// Accepts only the output of [`encode`](Self::encode).
    fn decode(text: &str) -> Option<Self> {
        let value = |key| text.lines().find_map(|line| line.strip_prefix(key));
        let bytes = |hex: &str| {
            let starts = (0..hex.len()).step_by(2);
            let bytes = starts.map(|at| u8::from_str_radix(hex.get(at..at + 2)?, 16).ok());
            bytes.collect::<Option<Vec<_>>>()
        };
        let identity = Self {
            disk: DiskId(u64::from_str_radix(value("disk ")?, 16).ok()?),
            cluster: value("member ").and_then(bytes).map(Bytes::from),
        };
        let is_intact = FORMATS.iter().any(|it| identity.encode(*it) == text);
        is_intact.then_some(identity)
    }
}
