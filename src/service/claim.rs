//! The weight and the value of an acquisition.

use std::num::NonZeroU32;

use serde::{Deserialize, Serialize};

use super::{LockMode, Refusal};
use crate::types::LockValue;

/// The weight and the value of an acquisition.
#[derive(Debug, Clone, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Claim {
    /// How many permits it takes.
    pub weight: NonZeroU32,
    /// What it publishes to those who inspect the lock.
    pub value: Option<LockValue>,
}

impl Default for Claim {
    fn default() -> Self {
        Self {
            weight: NonZeroU32::MIN,
            value: None,
        }
    }
}

impl Claim {
    /// Whether it takes one permit and has no value, which every protocol version can express.
    #[must_use]
    pub const fn is_default(&self) -> bool {
        self.weight.get() == 1 && self.value.is_none()
    }

    /// Checks that a free lock would grant it. Otherwise it would block the queue forever.
    ///
    /// # Errors
    ///
    /// [`Refusal::Overweight`] if it takes more permits than `mode` has.
    pub const fn check(&self, mode: LockMode) -> Result<(), Refusal> {
        let (weight, permits) = (self.weight.get(), mode.most_holders());
        if weight > permits {
            return Err(Refusal::Overweight { weight, permits });
        }
        Ok(())
    }

    /// An upper bound of its size on the wire, in bytes.
    #[must_use]
    pub fn max_encoded_bytes(&self) -> usize {
        8 + self.value.as_deref().map_or(0, str::len)
    }
}
