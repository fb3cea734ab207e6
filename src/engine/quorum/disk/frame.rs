//! Checksummed frames, which let a reader find where the intact part of a file ends.
//!
//! A frame is a header and a body. The header has the body's length and checksum. Its own checksum
//! also covers the frame's offset, and is seeded per file. So a header is valid only where it was
//! written, and no body can imitate one.
//!
//! A header without a body is a [`Mark`]. It is written at the offset of the next frame, which
//! overwrites it.

use xxhash_rust::xxh3::{xxh3_64, xxh3_64_with_seed};

/// The size of a header. Its fields are the body's length, the body's checksum, and a checksum of
/// those two and the frame's offset.
pub(super) const HEADER_BYTES: usize = 24;

/// Frames begin at multiples of this, so that a search for headers tries fewer places.
const ALIGNMENT: u64 = 8;

/// The state of a file behind its last frame.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Mark {
    /// Everything before is durable.
    Synced = 0,
    /// Everything before is durable, and the next file exists.
    Continued = 1,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Header {
    length: u64,
    checksum: u64,
}

impl Header {
    pub(super) fn new(body: &[u8]) -> Self {
        Self {
            length: body.len() as u64,
            checksum: xxh3_64(body),
        }
    }

    pub(super) const fn mark(mark: Mark) -> Self {
        Self {
            length: 0,
            checksum: mark as u64,
        }
    }

    pub(super) fn encode(self, seed: u64, offset: u64) -> [u8; HEADER_BYTES] {
        let mut bytes = [0; HEADER_BYTES];
        bytes[..8].copy_from_slice(&self.length.to_le_bytes());
        bytes[8..16].copy_from_slice(&self.checksum.to_le_bytes());
        bytes[16..].copy_from_slice(&offset.to_le_bytes());
        let checksum = xxh3_64_with_seed(&bytes, seed);
        bytes[16..].copy_from_slice(&checksum.to_le_bytes());
        bytes
    }

    /// Reads the header at the start of `bytes`, if a valid one is there.
    pub(super) fn decode(bytes: &[u8], seed: u64, offset: u64) -> Option<Self> {
        let bytes: &[u8; HEADER_BYTES] = bytes.first_chunk()?;
        let number = |at: usize| bytes[at..].first_chunk().map(|n| u64::from_le_bytes(*n));
        let header = Self {
            length: number(0)?,
            checksum: number(8)?,
        };
        (header.encode(seed, offset) == *bytes).then_some(header)
    }

    /// The length of the body.
    pub(super) const fn length(self) -> u64 {
        self.length
    }

    pub(super) const fn is(self, mark: Mark) -> bool {
        self.length == 0 && self.checksum == mark as u64
    }

    pub(super) fn fits(self, body: &[u8]) -> bool {
        self == Self::new(body)
    }
}

/// Returns the first place at or after `offset` where a frame can begin.
pub(super) const fn align(offset: u64) -> u64 {
    offset.next_multiple_of(ALIGNMENT)
}

/// Fills in the header of a frame, whose body is already behind it.
pub(super) fn seal(frame: &mut [u8], seed: u64, offset: u64) {
    let (header, body) = frame.split_at_mut(HEADER_BYTES);
    header.copy_from_slice(&Header::new(body).encode(seed, offset));
}

/// Reads the frames of a file that is in memory.
#[derive(Debug)]
pub(super) struct Frames<'a> {
    file: &'a [u8],
    seed: u64,
    /// Where the next frame begins, or the frames end.
    pub(super) offset: u64,
}

impl<'a> Frames<'a> {
    pub(super) const fn new(file: &'a [u8], seed: u64) -> Self {
        Self {
            file,
            seed,
            offset: 0,
        }
    }

    fn header(&self, offset: u64) -> Option<(Header, &'a [u8])> {
        let bytes = self.file.get(usize::try_from(offset).ok()?..)?;
        let header = Header::decode(bytes, self.seed, offset)?;
        Some((header, &bytes[HEADER_BYTES..]))
    }

    /// Whether `mark` stands where the frames end.
    pub(super) fn ends_with(&self, mark: Mark) -> bool {
        self.header(self.offset)
            .is_some_and(|(header, _)| header.is(mark))
    }

    /// Whether a valid header follows a damaged frame.
    pub(super) fn is_followed(&self) -> bool {
        let mut offsets = (self.offset..self.written()).step_by(8).skip(1);
        offsets.any(|offset| self.header(offset).is_some())
    }

    /// Whether a part of a frame stands where the frames end.
    pub(super) fn is_torn(&self) -> bool {
        let is_marked = self.ends_with(Mark::Synced) || self.ends_with(Mark::Continued);
        !is_marked && self.written() > self.offset
    }

    /// The length of the file without its final zeros.
    fn written(&self) -> u64 {
        let mut written = self.file;
        while let Some(rest) = written.strip_suffix(&[0; 4_096]) {
            written = rest; // A new segment is mostly zeros, so they are skipped by the page.
        }
        let last = written.iter().rposition(|byte| *byte != 0);
        last.map_or(0, |last| last as u64 + 1)
    }
}

/// The bodies of the frames, up to the first that is not whole.
impl<'a> Iterator for Frames<'a> {
    type Item = &'a [u8];

    fn next(&mut self) -> Option<&'a [u8]> {
        let (header, rest) = self.header(self.offset)?;
        let body = rest.get(..usize::try_from(header.length).ok()?)?;
        if body.is_empty() || !header.fits(body) {
            return None;
        }
        self.offset = align(self.offset + (HEADER_BYTES + body.len()) as u64);
        Some(body)
    }
}
