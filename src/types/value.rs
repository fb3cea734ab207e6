//! The value that a holder publishes with its lock.

use std::fmt;
use std::ops::Deref;
use std::str::FromStr;
use std::sync::Arc;

use serde::{Deserialize, Serialize};

use super::text::text_type;

/// A holder's value, such as a leader's address: up to 1,024 bytes of UTF-8, with any characters.
///
/// It lives and ends with its acquisition. Escape it when you display it. Cloning is cheap, because
/// clones share the bytes.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(try_from = "Arc<str>", into = "Arc<str>")]
pub struct LockValue(Arc<str>);

/// Why a string is not a valid [`LockValue`].
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, thiserror::Error)]
#[non_exhaustive]
pub enum ValueError {
    /// The value is too long.
    #[error(
        "a value must have at most {} bytes, but has {bytes}",
        LockValue::MAX_BYTES
    )]
    TooLong {
        /// The length of the refused value.
        bytes: usize,
    },
}

impl LockValue {
    /// The maximum length of a value, in bytes.
    pub const MAX_BYTES: usize = 1024;

    /// Creates a value.
    ///
    /// # Errors
    ///
    /// [`ValueError`] if it is longer than [`Self::MAX_BYTES`].
    pub fn new(value: impl AsRef<str> + Into<Arc<str>>) -> Result<Self, ValueError> {
        match value.as_ref().len() {
            bytes if bytes > Self::MAX_BYTES => Err(ValueError::TooLong { bytes }),
            _ => Ok(Self(value.into())),
        }
    }
}

text_type!(LockValue, ValueError);

impl Deref for LockValue {
    type Target = str;

    fn deref(&self) -> &str {
        &self.0
    }
}

impl fmt::Display for LockValue {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(&self.0)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_value_is_displayed_as_its_text() {
        let value = LockValue::new("a\"ü").expect("a value");
        assert_eq!(format!("{value}|{value:>4}"), "a\"ü| a\"ü");
    }

    #[test]
    fn a_value_has_at_most_1024_bytes_even_when_it_is_decoded() {
        assert_eq!(LockValue::new("").as_deref(), Ok(""));
        assert!(LockValue::new("ä".repeat(512)).is_ok());
        let long = "ä".repeat(512) + "x";
        let refused = LockValue::new(long.as_str());
        assert_eq!(refused, Err(ValueError::TooLong { bytes: 1025 }));
        let bytes = postcard::to_vec(&long).expect("a string encodes");
        assert!(postcard::from_bytes::<LockValue>(&bytes).is_err());
    }
}
