//! The values of `--max-memory` and `--max-history`.

use bytesize::ByteSize;

use lockservice::internals::config::MIN_MEMORY;

/// The smallest limit that a member keeps when it is full, as `programs/tests/memory` checks. Raft
/// needs memory of its own, which only a larger limit has to spare.
const MIN_MEMBER_MEMORY: ByteSize = ByteSize::mib(64);

/// Warns if a member may exceed its limit.
pub(super) fn check_member_limit(limit: Option<ByteSize>) {
    if let Some(limit) = limit.filter(|it| *it < MIN_MEMBER_MEMORY) {
        tracing::warn!(
            "a member may exceed a memory limit of {limit}, and be killed for that: give it at \
             least {MIN_MEMBER_MEMORY}"
        );
    }
}

/// How much memory a server may use.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum MaxMemory {
    /// The limit of the control group.
    Group,
    /// No limit.
    Unlimited,
    /// A number of bytes.
    Bytes(u64),
}

/// Why a text is not a valid [`MaxMemory`].
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub(super) enum MaxMemoryError {
    #[error("write a size such as 512MiB, or auto, or none")]
    Malformed,
    #[error("it must be at least {}", ByteSize::b(MIN_MEMORY))]
    TooLittle,
}

impl MaxMemory {
    /// Returns the limit in bytes, given that of the control group.
    pub(super) const fn bytes(self, group: Option<u64>) -> Option<u64> {
        match self {
            Self::Group => group,
            Self::Unlimited => None,
            Self::Bytes(bytes) => Some(bytes),
        }
    }
}

/// Parses the value of `--max-history`.
pub(super) fn max_history(text: &str) -> Result<u64, &'static str> {
    let text = text.trim();
    // `ByteSize` reads `0.5` as bytes, but its unit was forgotten.
    let is_bare_fraction = text.contains('.') && !text.ends_with(char::is_alphabetic);
    let size = text.parse::<ByteSize>().ok().filter(|_| !is_bare_fraction);
    let size = size.filter(|size| *size <= ByteSize::gib(1));
    Ok(size
        .ok_or("expected a size from 0 to 1GiB, such as 64MiB")?
        .as_u64())
}

/// Parses `512MiB`, `auto` and `none`.
pub(super) fn max_memory(text: &str) -> Result<MaxMemory, MaxMemoryError> {
    match text.trim() {
        "auto" => Ok(MaxMemory::Group),
        "none" => Ok(MaxMemory::Unlimited),
        size => match size.parse::<ByteSize>() {
            Err(_) => Err(MaxMemoryError::Malformed),
            Ok(size) if size.as_u64() < MIN_MEMORY => Err(MaxMemoryError::TooLittle),
            Ok(size) => Ok(MaxMemory::Bytes(size.as_u64())),
        },
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_size_is_written_as_people_write_it() {
        let mebibyte = 1 << 20;
        for (text, bytes) in [
            ("64MiB", 64 * mebibyte),
            (" 64 MiB ", 64 * mebibyte),
            ("2GiB", 2_048 * mebibyte),
            ("1GB", 1_000_000_000),
            ("100000000", 100_000_000),
        ] {
            assert_eq!(max_memory(text), Ok(MaxMemory::Bytes(bytes)), "{text}");
        }
        assert_eq!(max_memory("auto"), Ok(MaxMemory::Group));
        assert_eq!(max_memory("none"), Ok(MaxMemory::Unlimited));
        for text in ["", "much", "-1", "64MiBs"] {
            assert_eq!(max_memory(text), Err(MaxMemoryError::Malformed), "{text}");
        }
        assert_eq!(max_memory("23MiB"), Err(MaxMemoryError::TooLittle));
    }

    #[test]
    fn a_fraction_needs_a_unit() {
        assert_eq!(max_history("0.5GiB"), Ok(1 << 29));
        assert_eq!(max_history("0"), Ok(0));
        assert!(max_history("0.5").is_err());
    }

    #[test]
    fn what_is_said_wins_over_the_control_group() {
        let group = Some(7);
        assert_eq!(MaxMemory::Group.bytes(group), group);
        assert_eq!(MaxMemory::Unlimited.bytes(group), None);
        assert_eq!(MaxMemory::Bytes(9).bytes(group), Some(9));
    }
}
