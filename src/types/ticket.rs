//! A ticket: the credentials with which a process acts for a session that another has opened.

use std::fmt;
use std::str::FromStr;

use serde::de::Error as _;
use serde::{Deserialize, Deserializer, Serialize, Serializer};

use super::{ClientId, SessionId};

/// The digits of a client's id.
const CLIENT_DIGITS: usize = 32;

/// The secret of a session with one lock: whoever has it can renew and release that lock.
///
/// [`Clerk::acquire_ticket`](crate::Clerk::acquire_ticket) returns one, and so does an HTTP acquire
/// without a session. `Display`, `FromStr` and serde use the text of the `Lock-Session` header.
/// Keep that text out of logs and command lines; `Debug` omits it.
#[derive(Clone, Copy, PartialEq, Eq, Hash)]
#[must_use = "only the ticket can renew or release its lock"]
pub struct Ticket {
    pub(crate) client: ClientId,
    pub(crate) session: SessionId,
}

/// A string is not a valid [`Ticket`]. The error does not quote the string, which may contain most
/// of a secret.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, thiserror::Error)]
#[error("a ticket must be 33 to 48 hexadecimal digits in lower case, exactly as it was issued")]
#[non_exhaustive]
pub struct ParseTicketError;

impl Ticket {
    /// The session that holds the lock. It is no secret: the servers report the holder by it.
    #[must_use]
    pub const fn session(&self) -> SessionId {
        self.session
    }
}

impl fmt::Debug for Ticket {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Ticket")
            .field("session", &self.session)
            .finish_non_exhaustive()
    }
}

impl fmt::Display for Ticket {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:032x}{:x}", self.client.as_u128(), self.session.0)
    }
}

impl FromStr for Ticket {
    type Err = ParseTicketError;

    fn from_str(text: &str) -> Result<Self, ParseTicketError> {
        let parse = || {
            let (client, session) = text.split_at_checked(CLIENT_DIGITS)?;
            Some(Self {
                client: ClientId::from_u128(u128::from_str_radix(client, 16).ok()?),
                session: SessionId(u64::from_str_radix(session, 16).ok()?),
            })
        };
        // Only the canonical text is accepted. `from_str_radix` also takes a sign and capital
        // letters.
        let ticket = parse().filter(|it| it.to_string() == text);
        ticket.ok_or(ParseTicketError)
    }
}

impl Serialize for Ticket {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.collect_str(self)
    }
}

impl<'de> Deserialize<'de> for Ticket {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let text = String::deserialize(deserializer)?;
        text.parse().map_err(D::Error::custom)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_ticket_is_parsed_from_its_text_only() {
        for (client, session) in [(u128::MAX, u64::MAX), (1, 0), (0, 17)] {
            let ticket = Ticket {
                client: ClientId::from_u128(client),
                session: SessionId(session),
            };
            assert_eq!(ticket.to_string().parse(), Ok(ticket));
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
            assert_eq!(text.parse::<Ticket>(), Err(ParseTicketError), "{text}");
        }
    }

    #[test]
    fn serde_has_the_text_of_a_ticket_and_debug_does_not() {
        let text = format!("{}7", "0123456789abcdef".repeat(2));
        let ticket: Ticket = text.parse().expect("a ticket");
        let encoded = postcard::to_vec(&ticket).expect("it encodes");
        assert_eq!(postcard::from_bytes(&encoded), Ok(text));
        assert_eq!(postcard::from_bytes(&encoded), Ok(ticket));
        assert!(!format!("{ticket:?}").contains("0123"), "{ticket:?}");
    }
}
