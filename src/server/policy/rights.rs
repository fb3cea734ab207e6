//! The rights of an identity, by its roles.
//!
//! Identities share their roles, so the memory of a policy follows the size of its file.

use std::borrow::Cow;
use std::sync::Arc;

use serde::{Serialize, Serializer};

use crate::service::Right;
use crate::types::{LockName, LockPattern, LockPatterns};

/// The locks to which a role has each right. Cheap to clone.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Role(Arc<[LockPatterns; 3]>);

impl Role {
    /// Creates a role from its rules.
    pub fn new(rules: impl IntoIterator<Item = (LockPattern, Right)>) -> Self {
        let rules = Vec::from_iter(rules);
        Self(Arc::new(Right::ALL.map(|right| {
            let patterns = rules.iter().filter(|(_, it)| *it == right);
            patterns.map(|(pattern, _)| pattern.clone()).collect()
        })))
    }

    fn patterns(&self, right: Right) -> &LockPatterns {
        let [locks, reads, breaks] = &*self.0;
        match right {
            Right::Lock => locks,
            Right::Look => reads,
            Right::Break => breaks,
        }
    }
}

/// All that some roles allow. Two are equal if they allow the same, by whichever roles.
#[derive(Debug, Clone, Eq)]
pub struct Rights(Vec<Role>);

impl FromIterator<Role> for Rights {
    fn from_iter<I: IntoIterator<Item = Role>>(roles: I) -> Self {
        Self(roles.into_iter().collect())
    }
}

impl Rights {
    pub(super) fn allow(&self, right: Right, name: &LockName) -> bool {
        self.0.iter().any(|role| role.patterns(right).matches(name))
    }

    /// The locks to which any of the roles has a right.
    pub(super) fn patterns(&self, right: Right) -> Cow<'_, LockPatterns> {
        if let [only] = &self.0[..] {
            return Cow::Borrowed(only.patterns(right));
        }
        let all = self.0.iter().flat_map(|role| role.patterns(right).iter());
        Cow::Owned(all.cloned().collect())
    }
}

impl PartialEq for Rights {
    fn eq(&self, other: &Self) -> bool {
        let is_same = |right| self.patterns(right) == other.patterns(right);
        self.0 == other.0 || Right::ALL.into_iter().all(is_same)
    }
}

impl Serialize for Rights {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        Right::ALL.map(|it| self.patterns(it)).serialize(serializer)
    }
}
