//! The weight and the value of an acquisition.

use std::num::NonZeroU32;

use serde::{Deserialize, Serialize};

use super::{LockMode, Refusal};
use crate::types::LockValue;

/// The weight and the value of an acquisition.
#[derive(Debug, Clone, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(rename = "Claim")] // The recorded formats of releases have the type under this name.
pub struct AcquireAttributes {
    /// How many permits the acquisition takes.
    pub weight: NonZeroU32,
    /// The value that clients see when they inspect the lock.
    pub value: Option<LockValue>,
}

impl Default for AcquireAttributes {
    fn default() -> Self {
        Self {
            weight: NonZeroU32::MIN,
            value: None,
        }
    }
}

impl AcquireAttributes {
    /// Whether the weight is 1 and there is no value, which every protocol version can express.
    #[must_use]
    pub const fn is_default(&self) -> bool {
        self.weight.get() == 1 && self.value.is_none()
    }

    /// Checks that the weight fits a free lock. A larger one would block the queue for ever.
    ///
    /// # Errors
    ///
    /// [`Refusal::Overweight`] if the weight exceeds the permits of `mode`.
    pub const fn check(&self, mode: LockMode) -> Result<(), Refusal> {
        let weight = self.weight.get();
        let permits = mode.most_holders();
        if weight > permits {
            return Err(Refusal::Overweight { weight, permits });
        }
        Ok(())
    }

    /// An upper bound of the size on the wire, in bytes.
    #[must_use]
    pub fn max_encoded_bytes(&self) -> usize {
        8 + self.value.as_deref().map_or(0, str::len)
    }
}
