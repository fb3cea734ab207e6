//! The hash by which servers recognise an access token.

use std::fmt;
use std::str::FromStr;

use serde::Serialize;

/// The SHA-256 hash of an access token. The hash does not reveal the token, so it may be shown.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize)]
pub struct AccessTokenHash(pub [u8; 32]);

/// A string is not a valid SHA-256 hash.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("a SHA-256 hash must have 64 hexadecimal digits")]
pub struct AccessTokenHashError;

impl fmt::Display for AccessTokenHash {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.iter().try_for_each(|byte| write!(f, "{byte:02x}"))
    }
}

impl FromStr for AccessTokenHash {
    type Err = AccessTokenHashError;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        let (digits, rest) = text.as_bytes().as_chunks::<2>();
        let bytes = digits.iter().map(|[high, low]| {
            let value = |digit: u8| char::from(digit).to_digit(16);
            u8::try_from(value(*high)? * 16 + value(*low)?).ok()
        });
        let bytes: Option<Vec<_>> = bytes.collect();
        let bytes = bytes.and_then(|bytes| bytes.try_into().ok());
        bytes
            .filter(|_| rest.is_empty())
            .map(Self)
            .ok_or(AccessTokenHashError)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_hash_is_parsed_from_its_text() {
        let text = "00ff".repeat(16);
        let hash: AccessTokenHash = text.parse().expect("a hash");
        assert_eq!(hash.to_string(), text);
        assert_eq!(text.to_uppercase().parse(), Ok(hash));
        for wrong in [
            "",
            "00",
            &text[1..],
            &format!("{text}0"),
            &text.replace('f', "+"),
        ] {
            assert_eq!(wrong.parse::<AccessTokenHash>(), Err(AccessTokenHashError));
        }
    }
}
