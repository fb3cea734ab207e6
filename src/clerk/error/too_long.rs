//! The error for a prefix or a reason that exceeds the size limit of a request.

/// The reason of a [break](crate::Clerk::break_lock), or the prefix of a
/// [listing](crate::Clerk::list) or a [watch](crate::Clerk::watch), is too long. Nothing was sent.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, thiserror::Error)]
#[error(
    "the {what} must have at most {} bytes, but has {bytes}",
    Self::MAX_BYTES
)]
pub struct TooLongError {
    what: &'static str,
    bytes: usize,
}

impl TooLongError {
    /// The maximum length of a reason or a prefix, in bytes.
    pub const MAX_BYTES: usize = 4_096;

    pub(in crate::clerk) const fn check(what: &'static str, text: &str) -> Result<(), Self> {
        match text.len() {
            bytes if bytes > Self::MAX_BYTES => Err(Self { what, bytes }),
            _ => Ok(()),
        }
    }
}
