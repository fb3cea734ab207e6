//! The name of a lock.

use std::convert::Infallible;
use std::fmt;
use std::str::FromStr;
use std::sync::Arc;

use serde::{Deserialize, Serialize};

use super::text::text_type;

/// The name of a lock: 1 to 1,024 bytes of UTF-8, with any characters.
///
/// Cloning is cheap: the bytes are shared.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(try_from = "Arc<str>", into = "Arc<str>")]
pub struct LockName(Arc<str>);

impl LockName {
    /// The maximum length of a name, in bytes.
    pub const MAX_BYTES: usize = 1024;

    /// Creates a lock name.
    ///
    /// # Errors
    ///
    /// [`NameError`] if the name is empty or longer than [`Self::MAX_BYTES`].
    pub fn new(name: impl AsRef<str> + Into<Arc<str>>) -> Result<Self, NameError> {
        match name.as_ref().len() {
            0 => Err(NameError::Empty),
            bytes if bytes > Self::MAX_BYTES => Err(NameError::TooLong { bytes }),
            _ => Ok(Self(name.into())),
        }
    }
}

text_type!(LockName, NameError);

/// For the items of a `&[&str]`.
impl TryFrom<&&str> for LockName {
    type Error = NameError;

    fn try_from(name: &&str) -> Result<Self, NameError> {
        Self::new(*name)
    }
}

impl TryFrom<&Arc<str>> for LockName {
    type Error = NameError;

    fn try_from(name: &Arc<str>) -> Result<Self, NameError> {
        Self::new(name.clone())
    }
}

impl From<&Self> for LockName {
    fn from(name: &Self) -> Self {
        name.clone()
    }
}

impl fmt::Display for LockName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

/// Why a string is not a valid [`LockName`].
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Serialize, Deserialize, thiserror::Error)]
#[non_exhaustive]
pub enum NameError {
    /// The name has no characters.
    #[error("a lock name must not be empty")]
    Empty,
    /// The name is too long.
    #[error(
        "a lock name must have at most {} bytes, but has {bytes}",
        LockName::MAX_BYTES
    )]
    TooLong {
        /// The length of the refused name.
        bytes: usize,
    },
}

impl From<Infallible> for NameError {
    fn from(never: Infallible) -> Self {
        match never {}
    }
}

#[cfg(test)]
mod tests {
    use std::borrow::Cow;

    use super::*;

    #[test]
    fn a_name_has_1_to_1024_bytes() {
        assert_eq!(LockName::new(""), Err(NameError::Empty));
        LockName::new("ä").expect("accepted");
        LockName::new("x".repeat(1024)).expect("accepted");
        assert_eq!(
            LockName::new("x".repeat(1025)),
            Err(NameError::TooLong { bytes: 1025 })
        );
    }

    #[test]
    fn a_name_is_made_from_any_string_and_copied_from_a_name_for_free() {
        fn name(of: impl TryInto<LockName, Error: Into<NameError>>) -> Result<LockName, NameError> {
            of.try_into().map_err(Into::into)
        }
        let x = LockName::new("x").expect("a name");
        let text = "x".to_owned();
        for made in [
            name("x"),
            name(&text),
            name(text.clone()),
            name(text.clone().into_boxed_str()),
            name(Arc::<str>::from("x")),
            name(Cow::Borrowed("x")),
            name(&x),
        ] {
            assert_eq!(made.as_ref(), Ok(&x));
        }
        assert_eq!(name(String::new()), Err(NameError::Empty));
        let bytes = x.as_str().as_ptr();
        assert_eq!(name(&x).expect("a name").as_str().as_ptr(), bytes);
        assert_eq!(name(x).expect("a name").as_str().as_ptr(), bytes);
    }

    #[test]
    fn a_name_is_checked_when_it_is_decoded() {
        let long = postcard::to_stdvec(&"x".repeat(1025)).expect("a string encodes");
        postcard::from_bytes::<LockName>(&long).expect_err("refused");
    }
}
