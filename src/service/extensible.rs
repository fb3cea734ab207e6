//! A forward-compatible encoding for an answer whose type gains fields.

use bytes::{BufMut as _, Bytes, BytesMut};
use serde::de::{DeserializeOwned, Error as _};
use serde::ser::Error as _;
use serde::{Deserialize, Deserializer, Serialize, Serializer};

/// An upper bound of the bytes that later releases add to one type.
const MOST_NEW_BYTES: usize = 1_024;

/// A value that older and newer releases can read, although releases append fields to its type.
///
/// The value is length-prefixed, so an older release skips unknown fields. A newer release reads
/// zeros for missing fields, which postcard decodes as `None`, `false`, 0 or an empty string.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Extensible<T>(pub Box<T>);

impl<T: Serialize> Serialize for Extensible<T> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let bytes = postcard::to_vec(&self.0).map_err(S::Error::custom)?;
        serializer.serialize_bytes(&bytes)
    }
}

impl<'de, T: DeserializeOwned> Deserialize<'de> for Extensible<T> {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let mut bytes = BytesMut::from(Bytes::deserialize(deserializer)?);
        bytes.put_bytes(0, MOST_NEW_BYTES);
        postcard::from_bytes(&bytes)
            .map(Self)
            .map_err(D::Error::custom)
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    #[derive(Debug, PartialEq, Eq, Serialize, Deserialize)]
    struct Old {
        name: String,
        locks: u64,
    }

    #[derive(Debug, PartialEq, Eq, Serialize, Deserialize)]
    struct New {
        name: String,
        locks: u64,
        is_ready: bool,
        age: Option<Duration>,
        reason: String,
    }

    /// Encodes `value` between two other values, and decodes it as a `U`.
    fn carried<T: Serialize, U: DeserializeOwned>(value: T) -> U {
        let message = (7, Extensible(Box::new(value)), 8);
        let bytes = postcard::to_vec(&message).expect("it can be written");
        let (before, read, after) = postcard::from_bytes(&bytes).expect("it can be read");
        let (7, Extensible(read), 8) = (before, read, after) else {
            panic!("{before} and {after} beside it");
        };
        *read
    }

    #[test]
    fn releases_with_and_without_a_field_understand_each_other() {
        let name = || "A".to_owned();
        let old = || Old {
            name: name(),
            locks: 300,
        };
        let new = |is_ready, age| New {
            name: name(),
            locks: 300,
            is_ready,
            age,
            reason: String::new(),
        };
        assert_eq!(carried::<_, Old>(old()), old());
        assert_eq!(
            carried::<_, Old>(new(true, Some(Duration::from_secs(5)))),
            old()
        );
        assert_eq!(carried::<_, New>(old()), new(false, None));
    }
}
