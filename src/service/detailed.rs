//! An extension trailer, which adds weights and values to answers whose formats are frozen.
//!
//! In a binary format, a [`QueueEntryInfo`] has neither of these fields, and the methods `show` and
//! `list` return it so. The answers of a batch are wrapped in [`Detailed`], which appends them.

#[cfg(test)]
mod tests;

use std::num::NonZeroU32;
use std::time::Duration;

use serde::{Deserialize, Deserializer, Serialize, Serializer};

use super::{AcquireAttributes, Answer, LockInfo, LockMode, QueueEntryInfo};
use crate::types::{
    ClientAddress, ClientPrefix, LockValue, SessionId, SessionName, Token, UnixTime,
};

/// A message, followed on the wire by a trailer with the weights and values of its queue entries.
#[derive(Debug, Clone, Default, PartialEq, Eq, Hash)]
pub struct Detailed<T>(pub T);

/// The attributes that differ from the default, each with the position of its queue entry.
type Trailer = Vec<(u64, AcquireAttributes)>;

/// A message with queue entries. Both methods visit them in the same order.
#[doc(hidden)]
pub trait HasAttributes {
    /// Passes the attributes of each entry to `visit`.
    fn visit_attributes(&self, visit: &mut dyn FnMut(AcquireAttributes));

    /// Gives each entry the `next` attributes.
    fn restore_attributes(&mut self, next: &mut dyn FnMut() -> AcquireAttributes);
}

impl<T: HasAttributes + Serialize> Serialize for Detailed<T> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let mut trailer = Trailer::new();
        let mut position = 0;
        self.0.visit_attributes(&mut |attributes| {
            if !attributes.is_default() {
                trailer.push((position, attributes));
            }
            position += 1;
        });
        (&self.0, trailer).serialize(serializer)
    }
}

impl<'de, T: HasAttributes + Deserialize<'de>> Deserialize<'de> for Detailed<T> {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let (mut message, trailer) = <(T, Trailer)>::deserialize(deserializer)?;
        let mut trailer = trailer.into_iter().peekable();
        let mut position = 0;
        message.restore_attributes(&mut || {
            let found = trailer.next_if(|(at, _)| *at == position);
            position += 1;
            found.map_or_default(|(_, attributes)| attributes)
        });
        Ok(Self(message))
    }
}

impl HasAttributes for QueueEntryInfo {
    fn visit_attributes(&self, visit: &mut dyn FnMut(AcquireAttributes)) {
        visit(AcquireAttributes {
            weight: NonZeroU32::new(self.weight).unwrap_or(NonZeroU32::MIN),
            value: self.value.clone(),
        });
    }

    fn restore_attributes(&mut self, next: &mut dyn FnMut() -> AcquireAttributes) {
        let AcquireAttributes { weight, value } = next();
        self.weight = weight.get();
        self.value = value;
    }
}

impl HasAttributes for LockInfo {
    fn visit_attributes(&self, visit: &mut dyn FnMut(AcquireAttributes)) {
        self.entries.visit_attributes(visit);
    }

    fn restore_attributes(&mut self, next: &mut dyn FnMut() -> AcquireAttributes) {
        self.entries.restore_attributes(next);
    }
}

/// The answers without queue entries, and those whose entries have trailers of their own.
macro_rules! without_attributes {
    () => {
        Answer::Opened(_)
            | Answer::Call(_)
            | Answer::Acquired(_)
            | Answer::Notifications(_)
            | Answer::Done
            | Answer::Holdings(_)
            | Answer::Updates(_)
            | Answer::Grants(_)
            | Answer::Name(_)
            | Answer::History(_)
            | Answer::NotedHistory(..)
    };
}

impl<E> HasAttributes for Result<Answer, E> {
    fn visit_attributes(&self, visit: &mut dyn FnMut(AcquireAttributes)) {
        match self {
            Ok(Answer::Lock(lock)) => lock.visit_attributes(visit),
            Ok(Answer::Page(page) | Answer::Found(page)) => page.locks.visit_attributes(visit),
            Ok(Answer::Entry(found)) => visit(found.answer.attributes.clone()),
            Ok(without_attributes!()) | Err(_) => {}
        }
    }

    fn restore_attributes(&mut self, next: &mut dyn FnMut() -> AcquireAttributes) {
        match self {
            Ok(Answer::Lock(lock)) => lock.restore_attributes(next),
            Ok(Answer::Page(page) | Answer::Found(page)) => page.locks.restore_attributes(next),
            Ok(Answer::Entry(found)) => found.answer.attributes = next(),
            Ok(without_attributes!()) | Err(_) => {}
        }
    }
}

impl<T: HasAttributes> HasAttributes for Vec<T> {
    fn visit_attributes(&self, visit: &mut dyn FnMut(AcquireAttributes)) {
        for item in self {
            item.visit_attributes(visit);
        }
    }

    fn restore_attributes(&mut self, next: &mut dyn FnMut() -> AcquireAttributes) {
        for item in self {
            item.restore_attributes(next);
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
