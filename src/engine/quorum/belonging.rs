//! The cluster that a member belongs to. It is stored with the data, and never changes.

use serde::{Deserialize, Serialize};

use super::core::Genesis;
use crate::administration::Founding;
use crate::types::ClusterId;

/// The cluster that a member belongs to.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Belonging {
    pub(super) cluster: ClusterId,
    /// How the cluster begins, if this member is one of the first. Each of them stores the same
    /// value before any takes part.
    pub(super) founding: Option<Founding>,
}

impl Belonging {
    /// What the first leader proposes.
    pub(super) fn genesis(&self) -> Option<Genesis> {
        let (cluster, founding) = (self.cluster, self.founding.as_ref()?);
        Some(Genesis {
            cluster,
            base: founding.base,
        })
    }
}
