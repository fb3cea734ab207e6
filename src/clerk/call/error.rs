//! Why a request has no answer, and whether it may have been executed.

use std::time::Duration;

use super::server_list::ServerList;
use crate::clerk::error::{AttemptError, AttemptReport, ServerAttempts, Unavailable};
use crate::service::{Refusal, Resource};
use crate::types::ServerId;

/// Why [`ServerList::ask`] has no answer.
#[derive(Debug, Clone)]
pub(in crate::clerk) enum AskError {
    /// No retry can succeed: the list mixes clusters, or access is denied.
    Permanent {
        reason: Unavailable,
        may_have_happened: bool,
    },
    /// A server refused, and will always refuse.
    Refused(Refusal, FailedAttempts),
    /// The servers are at a limit. No attempt has been or will be executed.
    Overloaded(Overload),
    /// No answer came in time.
    Unanswered(FailedAttempts),
}

/// The resource that the servers have exhausted.
#[derive(Debug, Clone, Copy)]
pub(in crate::clerk) struct Overload {
    pub(in crate::clerk) resource: Resource,
    /// How long the request was tried.
    pub(in crate::clerk) after: Duration,
}

/// The attempts of a request that failed.
#[derive(Debug, Clone)]
pub(in crate::clerk) struct FailedAttempts {
    pub(in crate::clerk) report: AttemptReport,
    /// Whether any attempt may have been executed.
    pub(in crate::clerk) may_have_happened: bool,
}

impl AskError {
    /// Whether an attempt may have been executed.
    pub(in crate::clerk) const fn may_have_happened(&self) -> bool {
        match self {
            Self::Permanent {
                may_have_happened, ..
            } => *may_have_happened,
            Self::Refused(_, attempts) | Self::Unanswered(attempts) => attempts.may_have_happened,
            Self::Overloaded(_) => false,
        }
    }

    /// The error for the user, who waited for `after`.
    pub(in crate::clerk) fn unavailable(self, after: Duration) -> Unavailable {
        match self {
            Self::Permanent { reason, .. } => reason,
            Self::Overloaded(Overload { resource, after }) => {
                Unavailable::Overloaded { after, resource }
            }
            Self::Refused(_, attempts) | Self::Unanswered(attempts) => Unavailable::Unanswered {
                after,
                attempts: attempts.report,
            },
        }
    }

    /// Converts the error of a prerequisite, such as opening the session: the call was never sent.
    pub(in crate::clerk) fn before_the_call(self) -> Self {
        let may_have_happened = false;
        match self {
            Self::Refused(_, attempts) | Self::Unanswered(attempts) => {
                Self::Unanswered(FailedAttempts {
                    may_have_happened,
                    ..attempts
                })
            }
            Self::Permanent { reason, .. } => Self::Permanent {
                reason,
                may_have_happened,
            },
            Self::Overloaded(_) => self,
        }
    }
}

impl ServerList {
    /// The error of a call that was never sent, because the requests before it had no answer.
    pub(in crate::clerk) fn unanswered(&self) -> AskError {
        let servers = self.all();
        let reports = ServerId::first(servers.len())
            .zip(servers)
            .map(|(id, server)| {
                ServerAttempts::none(id, server.addr.clone(), Some(AttemptError::NoAnswer))
            });
        AskError::Unanswered(FailedAttempts {
            report: AttemptReport::new(reports).on(&*self.dialer.network),
            may_have_happened: false,
        })
    }
}
