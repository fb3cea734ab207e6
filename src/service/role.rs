//! The role that a server reports.

use serde::{Deserialize, Serialize};

/// A server's role in its pair or cluster.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
#[non_exhaustive]
pub enum RoleName {
    /// A server that has not met its peer, or is receiving the state, and answers no client.
    #[default]
    Starting,
    /// A primary without a backup.
    #[serde(rename = "alone")]
    Standalone,
    /// A primary with a backup.
    Primary,
    /// The backup of a primary.
    Backup,
    /// The leader of a cluster.
    Leader,
    /// A voting member of a cluster that is not its leader.
    Follower,
    /// A member of a cluster that has no vote yet.
    Learner,
}

impl RoleName {
    /// Whether the server executes requests itself. The others relay them to it.
    #[must_use]
    pub const fn leads(self) -> bool {
        matches!(self, Self::Standalone | Self::Primary | Self::Leader)
    }
}

impl std::fmt::Display for RoleName {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(match self {
            Self::Starting => "starting",
            Self::Standalone => "primary (alone)",
            Self::Primary => "primary",
            Self::Backup => "backup",
            Self::Leader => "leader",
            Self::Follower => "follower",
            Self::Learner => "learner",
        })
    }
}
