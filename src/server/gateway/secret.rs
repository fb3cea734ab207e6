//! What a client must know to act for a session.

use std::fmt;
use std::str::FromStr;

use crate::service::Request;
use crate::types::{ClientId, SessionId};

/// The digits of a client's id.
const CLIENT_DIGITS: usize = 32;

/// The id of a client and the number of its session, which say to every server which one it is.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Secret {
    pub(super) client: ClientId,
    pub(super) session: SessionId,
}

/// The text is not the secret of a session.
#[derive(Debug, PartialEq, Eq)]
pub struct NoSecret;

impl Secret {
    /// The request that closes the session.
    pub(super) const fn close(self) -> Request {
        let Self { client, session } = self;
        Request::CloseSession { client, session }
    }
}

impl fmt::Display for Secret {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:032x}{:x}", self.client.as_u128(), self.session.0)
    }
}

impl FromStr for Secret {
    type Err = NoSecret;

    fn from_str(text: &str) -> Result<Self, NoSecret> {
        let (client, session) = text.split_at_checked(CLIENT_DIGITS).ok_or(NoSecret)?;
        let client = u128::from_str_radix(client, 16).map_err(|_| NoSecret)?;
        let session = u64::from_str_radix(session, 16).map_err(|_| NoSecret)?;
        let secret = Self {
            client: ClientId::from_u128(client),
            session: SessionId(session),
        };
        // Each session has one, without signs and capital letters.
        Some(secret)
            .filter(|it| it.to_string() == text)
            .ok_or(NoSecret)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_secret_is_parsed_from_its_text_only() {
        for (client, session) in [(u128::MAX, u64::MAX), (1, 0), (0, 17)] {
            let secret = Secret {
                client: ClientId::from_u128(client),
                session: SessionId(session),
            };
            assert_eq!(secret.to_string().parse(), Ok(secret));
        }
        let digits = "0123456789abcdef".repeat(2);
        for text in [
            String::new(),
            digits.clone(),
            format!("{digits}+1"),
            format!("{digits}01"),
            format!("{}1", digits.to_uppercase()),
            "ä".repeat(40),
        ] {
            assert_eq!(text.parse::<Secret>(), Err(NoSecret), "{text}");
        }
    }
}
