//! Why the servers did not answer a request, or refused it.

use std::fmt::{self, Display, Formatter};
use std::time::Duration;

use super::mixed::MixedClusters;
use super::{AttemptError, AttemptReport};
use crate::service::{Denial, Resource};

/// Why the servers are unavailable at the moment. The same request may succeed later, unless the
/// reason [is permanent](Self::is_permanent).
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum Unavailable {
    /// No server answered in time, or [TLS failed](Self::is_tls_refusal) with all of them.
    Unanswered {
        /// How long the clerk tried.
        after: Duration,
        /// The attempts at each server.
        attempts: AttemptReport,
    },
    /// The servers are at a limit. The operation has not happened.
    ///
    /// Waiting does not help with most limits, so this error is returned at once. The limits on
    /// calls do clear, so for those the error is returned after most of the timeout.
    Overloaded {
        /// How long the clerk tried.
        after: Duration,
        /// What there were too many of.
        resource: Resource,
    },
    /// The servers of the list are members of different clusters.
    MixedClusters(MixedClusters),
    /// The access policy of a server denies the request to this client.
    Denied(Denial),
    /// The request needs a newer release on the server that this error names.
    Outdated(AttemptError),
    /// The servers answer, but the time limit of the request ended behind the clerk's own earlier
    /// calls. Make fewer requests at once, or allow more time.
    Backlogged {
        /// How long the request waited.
        after: Duration,
    },
}

impl Display for Unavailable {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        self.fmt_with("", f)
    }
}

impl Unavailable {
    /// Whether the same request can only succeed after somebody has changed the list of servers or
    /// the access policy, or has upgraded a server.
    #[must_use]
    pub const fn is_permanent(&self) -> bool {
        matches!(
            self,
            Self::MixedClusters(_) | Self::Denied(_) | Self::Outdated(_)
        )
    }

    /// Whether TLS failed with every server: a certificate was refused, or only one side uses TLS.
    ///
    /// A clerk that has never been connected reports this after about two seconds, any other after
    /// its timeout. It is not permanent, because a clerk reads replaced files by itself.
    #[must_use]
    pub fn is_tls_refusal(&self) -> bool {
        matches!(self, Self::Unanswered { attempts, .. } if attempts.is_tls_refusal())
    }

    /// Whether the servers are down or busy, rather than rejecting this client or its request. The
    /// same request may then succeed later, without any change.
    #[must_use]
    pub fn is_outage(&self) -> bool {
        match self {
            Self::Unanswered { attempts, .. } => !attempts.is_rejected_by_all(),
            _ => !self.is_permanent(),
        }
    }

    /// Displays the error together with its `meaning` for the operation.
    pub(super) fn with(&self, meaning: &'static str) -> impl Display {
        fmt::from_fn(move |f| self.fmt_with(meaning, f))
    }

    /// Writes `meaning` before the list of attempts, because that list may be long.
    fn fmt_with(&self, meaning: &str, f: &mut Formatter<'_>) -> fmt::Result {
        match self {
            Self::Unanswered { attempts, .. } if attempts.is_tls_refusal() => {
                write!(f, "TLS failed with every server{meaning}; {attempts}")
            }
            Self::Unanswered { after, attempts } => {
                let after = roughly(*after);
                write!(f, "no server answered within {after}{meaning}; {attempts}")
            }
            Self::Overloaded { after, resource } => {
                let after = roughly(*after);
                write!(
                    f,
                    "the servers have too many {resource} (tried for {after}){meaning}"
                )
            }
            Self::Backlogged { after } => {
                let after = roughly(*after);
                write!(
                    f,
                    "timed out after {after} behind this client's earlier requests{meaning}"
                )
            }
            Self::MixedClusters(clusters) => write!(f, "{clusters}{meaning}"),
            Self::Outdated(error) => write!(f, "{error}{meaning}"),
            Self::Denied(denial) => write!(f, "access denied: {denial}{meaning}"),
        }
    }
}

/// A duration in whole milliseconds, rounded up.
pub(super) fn roughly(duration: Duration) -> impl Display {
    let millis = duration.as_micros().div_ceil(1_000);
    let millis = u64::try_from(millis).unwrap_or(u64::MAX);
    humantime::format_duration(Duration::from_millis(millis))
}
