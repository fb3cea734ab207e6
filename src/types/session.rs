//! The names, addresses and retentions of sessions.

use std::fmt;
use std::str::FromStr;
use std::sync::Arc;
use std::time::Duration;

use serde::{Deserialize, Serialize};

use super::escape::escape_unprintable;
use super::text::text_type;

/// The name of a session, for people: 1 to 256 bytes of UTF-8, with any characters.
///
/// It identifies nothing: two sessions may have the same name. Escape it when you display it.
/// Cloning is cheap, because clones share the bytes.
#[derive(Clone, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(try_from = "Arc<str>", into = "Arc<str>")]
pub struct SessionName(Arc<str>);

/// Why a string is not a valid [`SessionName`].
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, thiserror::Error)]
#[non_exhaustive]
pub enum SessionNameError {
    /// The name has no characters.
    #[error("a session name must not be empty")]
    Empty,
    /// The name is too long.
    #[error(
        "a session name must have at most {} bytes, but has {bytes}",
        SessionName::MAX_BYTES
    )]
    TooLong {
        /// The length of the refused name.
        bytes: usize,
    },
}

impl SessionName {
    /// The maximum length of a name, in bytes.
    pub const MAX_BYTES: usize = 256;

    /// Creates a session name.
    ///
    /// # Errors
    ///
    /// [`SessionNameError`] if the name is empty or longer than [`Self::MAX_BYTES`].
    pub fn new(name: impl AsRef<str> + Into<Arc<str>>) -> Result<Self, SessionNameError> {
        match name.as_ref().len() {
            0 => Err(SessionNameError::Empty),
            bytes if bytes > Self::MAX_BYTES => Err(SessionNameError::TooLong { bytes }),
            _ => Ok(Self(name.into())),
        }
    }
}

text_type!(SessionName, SessionNameError);

/// Escapes unprintable characters, because another client chose the name.
impl fmt::Display for SessionName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(&escape_unprintable(&self.0).to_string())
    }
}

/// The address of a client, as its server sees it: an IP address and port, or the equivalent on
/// another transport. Truncated to 128 bytes.
#[derive(Clone, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(from = "Arc<str>", into = "Arc<str>")]
pub struct ClientAddress(Arc<str>);

impl ClientAddress {
    /// The maximum length of an address, in bytes.
    pub const MAX_BYTES: usize = 128;

    /// Creates a client address, truncated to [`Self::MAX_BYTES`].
    #[must_use]
    #[doc(hidden)]
    pub fn new(address: &str) -> Self {
        let end = address.floor_char_boundary(Self::MAX_BYTES);
        Self(address[..end].into())
    }
}

text_type!(ClientAddress);

impl From<Arc<str>> for ClientAddress {
    fn from(address: Arc<str>) -> Self {
        if address.len() > Self::MAX_BYTES {
            return Self::new(&address);
        }
        Self(address)
    }
}

impl fmt::Display for ClientAddress {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

/// How long a lock stays held, whatever happens to its session: at most a day, in whole
/// milliseconds.
#[derive(
    Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize,
)]
#[serde(try_from = "u32", into = "u32")]
pub struct Retention(u32);

/// A duration is too long for a [`Retention`].
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, thiserror::Error)]
#[error("the retention must be at most a day")]
pub struct RetentionError;

impl Retention {
    /// No retention: the lock is released with its session.
    pub const ZERO: Self = Self(0);
    /// The longest retention. Only breaking the lock releases it earlier.
    pub const MAX: Duration = Duration::from_hours(24);

    /// Creates a retention, rounded up to milliseconds.
    ///
    /// # Errors
    ///
    /// [`RetentionError`] if it is longer than [`Self::MAX`].
    pub fn new(retention: Duration) -> Result<Self, RetentionError> {
        if retention > Self::MAX {
            return Err(RetentionError);
        }
        let millis = retention.as_nanos().div_ceil(1_000_000);
        u32::try_from(millis).map(Self).map_err(|_| RetentionError)
    }

    /// The retention as a span of time.
    #[must_use]
    pub const fn duration(self) -> Duration {
        Duration::from_millis(self.0 as u64)
    }

    /// The retention in milliseconds.
    #[must_use]
    pub const fn millis(self) -> u32 {
        self.0
    }

    /// Whether the retention is zero.
    #[must_use]
    pub const fn is_zero(self) -> bool {
        self.0 == 0
    }
}

impl TryFrom<Duration> for Retention {
    type Error = RetentionError;

    fn try_from(retention: Duration) -> Result<Self, RetentionError> {
        Self::new(retention)
    }
}

impl TryFrom<u32> for Retention {
    type Error = RetentionError;

    fn try_from(millis: u32) -> Result<Self, RetentionError> {
        Self::new(Duration::from_millis(millis.into()))
    }
}

impl From<Retention> for u32 {
    fn from(retention: Retention) -> Self {
        retention.0
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_session_name_has_1_to_256_bytes_even_when_it_is_decoded() {
        assert_eq!(SessionName::new(""), Err(SessionNameError::Empty));
        assert!(SessionName::new("ä".repeat(128)).is_ok());
        let long = "x".repeat(257);
        let refused = SessionName::new(long.as_str());
        assert_eq!(refused, Err(SessionNameError::TooLong { bytes: 257 }));
        let bytes = postcard::to_vec(&long).expect("a string encodes");
        assert!(postcard::from_bytes::<SessionName>(&bytes).is_err());
    }

    #[test]
    fn a_session_name_is_shown_with_its_combining_marks_and_without_control_characters() {
        let shown = |name| SessionName::new(name).expect("a name").to_string();
        assert_eq!(shown("हिन्दी ที่นี่ e\u{301}"), "हिन्दी ที่นี่ e\u{301}");
        assert_eq!(shown("\u{301}a\n\u{202e}"), r"\u{301}a\n\u{202e}");
    }

    #[test]
    fn an_address_is_truncated_between_characters_even_when_it_is_decoded() {
        let long = format!("{}ä", "x".repeat(127));
        assert_eq!(ClientAddress::new(&long).as_str(), "x".repeat(127));
        let bytes = postcard::to_vec(&long).expect("a string encodes");
        let decoded = postcard::from_bytes::<ClientAddress>(&bytes);
        assert_eq!(decoded, Ok(ClientAddress::new(&long)));
    }

    #[test]
    fn a_retention_is_rounded_up_and_lasts_at_most_a_day() {
        let retention = Retention::new(Duration::from_micros(1_001));
        assert_eq!(retention.map(Retention::millis), Ok(2));
        assert!(Retention::new(Retention::MAX).is_ok());
        let longer = Retention::MAX + Duration::from_nanos(1);
        assert_eq!(Retention::new(longer), Err(RetentionError));
        let bytes = postcard::to_vec(&86_400_001_u32).expect("a number encodes");
        assert!(postcard::from_bytes::<Retention>(&bytes).is_err());
    }
}
