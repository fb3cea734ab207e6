//! How weights and values travel in answers whose formats are older than they are.
//!
//! In a binary format, a [`QueueEntryInfo`] has only the fields of protocol version 11. So any
//! client or relaying server can read any lock. Newer messages wrap their content in [`Detailed`],
//! which appends the rest.

#[cfg(test)]
mod tests;

use std::num::NonZeroU32;
use std::time::Duration;

use serde::{Deserialize, Deserializer, Serialize, Serializer};

use super::{Answer, Claim, LockInfo, LockMode, QueueEntryInfo};
use crate::types::{
    ClientAddress, ClientPrefix, LockValue, SessionId, SessionName, Token, UnixTime,
};

/// A message, followed on the wire by the claims of its queue entries, each with the position of
/// its entry. Default claims are omitted.
#[derive(Debug, Clone, Default, PartialEq, Eq, Hash)]
pub struct Detailed<T>(pub T);

/// A message with queue entries. Both methods visit them in the same order.
pub trait Claims {
    /// Passes the claim of each entry to `visit`.
    fn visit_claims(&self, visit: &mut dyn FnMut(Claim));

    /// Gives each entry the `next` claim.
    fn restore_claims(&mut self, next: &mut dyn FnMut() -> Claim);
}

impl<T: Claims + Serialize> Serialize for Detailed<T> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let (mut claims, mut position) = (Vec::new(), 0_u64);
        self.0.visit_claims(&mut |claim| {
            if !claim.is_default() {
                claims.push((position, claim));
            }
            position += 1;
        });
        (&self.0, claims).serialize(serializer)
    }
}

impl<'de, T: Claims + Deserialize<'de>> Deserialize<'de> for Detailed<T> {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let (mut message, claims) = <(T, Vec<(u64, Claim)>)>::deserialize(deserializer)?;
        let (mut claims, mut position) = (claims.into_iter().peekable(), 0);
        message.restore_claims(&mut || {
            let claim = claims.next_if(|(at, _)| *at == position);
            position += 1;
            claim.map(|(_, claim)| claim).unwrap_or_default()
        });
        Ok(Self(message))
    }
}

impl Claims for QueueEntryInfo {
    fn visit_claims(&self, visit: &mut dyn FnMut(Claim)) {
        visit(Claim {
            weight: NonZeroU32::new(self.weight).unwrap_or(NonZeroU32::MIN),
            value: self.value.clone(),
        });
    }

    fn restore_claims(&mut self, next: &mut dyn FnMut() -> Claim) {
        let Claim { weight, value } = next();
        (self.weight, self.value) = (weight.get(), value);
    }
}

impl Claims for LockInfo {
    fn visit_claims(&self, visit: &mut dyn FnMut(Claim)) {
        self.entries.visit_claims(visit);
    }

    fn restore_claims(&mut self, next: &mut dyn FnMut() -> Claim) {
        self.entries.restore_claims(next);
    }
}

impl<E> Claims for Result<Answer, E> {
    fn visit_claims(&self, visit: &mut dyn FnMut(Claim)) {
        match self {
            Ok(Answer::Lock(lock)) => lock.visit_claims(visit),
            Ok(Answer::Page(page)) => page.locks.visit_claims(visit),
            Ok(Answer::Entry(found)) => visit(found.answer.claim.clone()),
            _ => {}
        }
    }

    fn restore_claims(&mut self, next: &mut dyn FnMut() -> Claim) {
        match self {
            Ok(Answer::Lock(lock)) => lock.restore_claims(next),
            Ok(Answer::Page(page)) => page.locks.restore_claims(next),
            Ok(Answer::Entry(found)) => found.answer.claim = next(),
            _ => {}
        }
    }
}

impl<T: Claims> Claims for Vec<T> {
    fn visit_claims(&self, visit: &mut dyn FnMut(Claim)) {
        for item in self {
            item.visit_claims(visit);
        }
    }

    fn restore_claims(&mut self, next: &mut dyn FnMut() -> Claim) {
        for item in self {
            item.restore_claims(next);
        }
    }
}

/// Defines a format of [`QueueEntryInfo`], with these serde attributes on its newer fields.
macro_rules! entry_format {
    ($name:ident $(, $newer:meta)?) => {
        #[derive(Serialize, Deserialize)]
        #[serde(remote = "QueueEntryInfo", rename = "QueueEntryInfo")]
        struct $name {
            client: ClientPrefix,
            session: SessionId,
            mode: LockMode,
            token: Option<Token>,
            since: Option<UnixTime>,
            name: Option<SessionName>,
            address: Option<ClientAddress>,
            inside: Vec<SessionId>,
            retained_for: Option<Duration>,
            is_left: bool,
            #[serde(default = "default_weight" $(, $newer)?)]
            weight: u32,
            #[serde(default $(, $newer)?)]
            value: Option<LockValue>,
        }
    };
}

entry_format!(Text);
entry_format!(Binary, skip);

const fn default_weight() -> u32 {
    1
}

impl Serialize for QueueEntryInfo {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        if serializer.is_human_readable() {
            Text::serialize(self, serializer)
        } else {
            Binary::serialize(self, serializer)
        }
    }
}

impl<'de> Deserialize<'de> for QueueEntryInfo {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        if deserializer.is_human_readable() {
            Text::deserialize(deserializer)
        } else {
            Binary::deserialize(deserializer)
        }
    }
}
