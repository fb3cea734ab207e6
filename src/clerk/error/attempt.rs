//! The attempts of a request that failed.

use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use super::Unavailable;
use super::mixed::MixedClusters;
use crate::rpc::{DialError, Rejection};
use crate::service::{Denial, Refusal, Resource};
use crate::transport::{Addr, Network};
use crate::types::ServerId;

/// How long a clerk that has never been connected tries servers that all refuse its TLS. 2 s: the
/// clerk rereads its TLS files after a second, and dials at least every second. That also tries
/// several servers behind a load balancer.
const TLS_REFUSAL_TIMEOUT: Duration = Duration::from_secs(2);

/// Why one attempt at one server brought no answer.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum AttemptError {
    /// The server could not be dialled.
    #[error(transparent)]
    Dial(Arc<DialError>),
    /// No connection was established in time.
    #[error("connection timed out")]
    NoConnection,
    /// The server and others of the list are members of different clusters.
    #[error(transparent)]
    MixedClusters(#[from] MixedClusters),
    /// The request could not be sent.
    #[error("the request could not be sent: {0}")]
    NotSent(String),
    /// The server took no more calls on this connection.
    #[error("the server is overloaded: too many calls on one connection")]
    Busy,
    /// The server refused the request.
    #[error(transparent)]
    Refused(#[from] Refusal),
    /// The connection broke before an answer came.
    #[error("connection lost before the reply")]
    ConnectionLost,
    /// The server did not answer in time.
    #[error("no answer")]
    NoAnswer,
    /// The server at this address does not belong to the cluster whose members the client has
    /// discovered.
    #[error("not a member of this cluster")]
    NotAMember,
    /// The server at this address does not know the request. Every server that this client
    /// connects to knows all of its requests, so it never returns this error.
    #[error("the server at {0} is too old for this request: upgrade it")]
    Outdated(Addr),
}

impl AttemptError {
    /// Whether this attempt may have been executed.
    #[must_use]
    pub const fn may_have_executed(&self) -> bool {
        match self {
            Self::Dial(_)
            | Self::NoConnection
            | Self::MixedClusters(_)
            | Self::NotAMember
            | Self::Outdated(_)
            | Self::NotSent(_)
            | Self::Busy => false,
            Self::Refused(refusal) => refusal.may_have_executed(),
            Self::ConnectionLost | Self::NoAnswer => true,
        }
    }

    /// Returns the reason if no further attempt can succeed.
    pub(in crate::clerk) fn permanent(&self) -> Option<Unavailable> {
        match self {
            Self::MixedClusters(clusters) => Some(Unavailable::MixedClusters(clusters.clone())),
            Self::Outdated(_) | Self::Refused(Refusal::Outdated(_)) => {
                Some(Unavailable::Outdated(self.clone()))
            }
            Self::Refused(Refusal::Denied(denial)) => Some(Unavailable::Denied(*denial)),
            Self::Dial(error) if **error == DialError::Rejected(Rejection::UnknownToken) => {
                Some(Unavailable::Denied(Denial::Unknown))
            }
            _ => None,
        }
    }

    /// Whether the server has no room for another connection.
    #[doc(hidden)]
    #[must_use]
    pub fn is_connection_limit(&self) -> bool {
        matches!(self, Self::Dial(error) if **error == DialError::Rejected(Rejection::Busy))
    }

    /// Whether a dial has failed without an answer from a server.
    #[doc(hidden)]
    #[must_use]
    pub fn is_unreachable(&self) -> bool {
        use DialError::{Broken, NotAsked, Refused, Unreachable};
        match self {
            Self::NoConnection => true,
            Self::Dial(it) => matches!(**it, Refused(_) | Unreachable(_) | NotAsked(_) | Broken(_)),
            _ => false,
        }
    }

    /// Whether the two sides disagree on TLS. A handshake that broke or timed out does not count.
    fn is_tls_refusal(&self) -> bool {
        use DialError::{Rejected, Tls};
        matches!(self, Self::Dial(it) if matches!(**it, Tls(_) | Rejected(Rejection::Plaintext)))
    }

    /// What the server has too many of, if that is the reason.
    pub(in crate::clerk) const fn overload(&self) -> Option<Resource> {
        match self {
            Self::Busy => Some(Resource::Calls),
            Self::Refused(Refusal::Overloaded(resource)) => Some(*resource),
            _ => None,
        }
    }
}

/// The attempts of a request at each server. Shown as one line of text.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct AttemptReport(Box<Report>);

#[derive(Debug, Clone, PartialEq, Eq)]
struct Report {
    servers: Box<[ServerAttempts]>,
    suspect: Option<Suspect>,
}

/// What the caller may have done, so that no server could answer in time.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
enum Suspect {
    #[error(
        "Tokio's clock is ahead of the real one, so a test has paused it: use servers in memory, \
         or do not pause the clock"
    )]
    PausedClock,
    #[error(
        "`timeout` includes the round trip to the servers, and `queue_timeout` limits only the \
         wait for other holders"
    )]
    ShortLimit,
}

/// The attempts of a request at one server.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct ServerAttempts {
    /// The server.
    pub server: ServerId,
    /// Its address.
    pub address: Addr,
    /// The number of attempts.
    pub attempts: u32,
    /// Why the last attempt failed; none if there was no attempt.
    pub last: Option<AttemptError>,
    /// The last attempt that the server refused.
    pub refused: Option<AttemptError>,
}

impl ServerAttempts {
    pub(in crate::clerk) const fn none(
        server: ServerId,
        address: Addr,
        last: Option<AttemptError>,
    ) -> Self {
        Self {
            server,
            address,
            attempts: 0,
            last,
            refused: None,
        }
    }
}

impl AttemptReport {
    /// Whether every server was reached, and none agreed on TLS and the protocol.
    pub(in crate::clerk) fn is_rejected_by_all(&self) -> bool {
        use DialError::{NotALockServer, Rejected, Tls};
        self.servers().iter().all(|server| match &server.last {
            Some(AttemptError::Dial(error)) => matches!(
                **error,
                Tls(_)
                    | NotALockServer
                    | Rejected(Rejection::Version { .. } | Rejection::Plaintext)
            ),
            _ => false,
        })
    }

    /// Whether the last attempt at every server ended in a disagreement on TLS.
    pub(super) fn is_tls_refusal(&self) -> bool {
        let is_refused = |it: &ServerAttempts| it.last.as_ref().map(AttemptError::is_tls_refusal);
        self.servers()
            .iter()
            .all(|server| is_refused(server) == Some(true))
    }

    /// The error with which a clerk that has never been connected gives up `after` so long, if TLS
    /// keeps it out.
    ///
    /// Such a clerk is misconfigured. A clerk that was connected before has had valid TLS files,
    /// which are probably being replaced, so it retries for its whole timeout.
    pub(in crate::clerk) fn final_tls_refusal(self, after: Duration) -> Option<Unavailable> {
        let is_final = after >= TLS_REFUSAL_TIMEOUT && self.is_tls_refusal();
        is_final.then_some(Unavailable::Unanswered {
            after,
            attempts: self,
        })
    }

    pub(in crate::clerk) fn new(servers: impl Iterator<Item = ServerAttempts>) -> Self {
        Self(Box::new(Report {
            servers: servers.collect(),
            suspect: None,
        }))
    }

    /// Names a paused clock, if there is one and `network` runs in real time.
    pub(in crate::clerk) fn on(mut self, network: &dyn Network) -> Self {
        // A clock that runs is read first, so it is never ahead.
        let is_ahead = tokio::time::Instant::now().into_std() > std::time::Instant::now();
        if is_ahead && network.is_reached_from_any_runtime() {
            self.0.suspect = Some(Suspect::PausedClock);
        }
        self
    }

    /// Names the request's time limit, if a server may have been about to answer.
    pub(in crate::clerk) fn suspect_short_limit(&mut self) {
        use AttemptError::{NoAnswer, NoConnection};
        let is_awaited = |it: &ServerAttempts| matches!(it.last, Some(NoAnswer | NoConnection));
        if self.servers().iter().any(is_awaited) {
            self.0.suspect.get_or_insert(Suspect::ShortLimit);
        }
    }

    /// The attempts at each server, in the order of the list, followed by discovered servers.
    #[must_use]
    pub const fn servers(&self) -> &[ServerAttempts] {
        &self.0.servers
    }
}

impl fmt::Display for AttemptReport {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for (index, server) in self.servers().iter().enumerate() {
            let separator = if index == 0 { "" } else { "; " };
            write!(f, "{separator}{server}")?;
        }
        self.0.suspect.map_or(Ok(()), |it| write!(f, "; {it}"))
    }
}

impl fmt::Display for ServerAttempts {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}: ", self.address)?;
        let Some(last) = &self.last else {
            return f.write_str("not tried");
        };
        write!(f, "{last}")?;
        match (&self.refused, self.attempts) {
            (_, 0 | 1) => Ok(()),
            (Some(refused), attempts) if last.may_have_executed() => {
                write!(f, " ({attempts} tries; before that: {refused})")
            }
            (_, attempts) => write!(f, " ({attempts} tries)"),
        }
    }
}

#[cfg(test)]
mod tests {
    use std::io;

    use super::*;
    use crate::clerk::CallError;

    fn tried() -> AttemptReport {
        let attempts = |server| ServerAttempts {
            server,
            address: Addr::Memory(server.to_string()),
            attempts: 12,
            last: (server == ServerId::A).then(|| {
                let refused = io::Error::from(io::ErrorKind::ConnectionRefused);
                AttemptError::Dial(Arc::new(DialError::Refused(refused)))
            }),
            refused: None,
        };
        AttemptReport::new(ServerId::BOTH.into_iter().map(attempts))
    }

    #[test]
    fn a_timeout_says_what_was_tried_and_for_how_long_in_one_line() {
        let error = |may_have_happened| CallError::Unavailable {
            reason: Unavailable::Unanswered {
                after: Duration::from_secs(10),
                attempts: tried(),
            },
            may_have_happened,
        };
        assert_eq!(
            error(true).to_string(),
            "no server answered within 10s; the operation may have happened; memory:A: nobody \
             listens there: connection refused (12 tries); memory:B: not tried"
        );
        assert!(error(false).to_string().contains("has not happened"));
        assert!(error(true).may_have_happened() && !error(false).may_have_happened());
    }

    #[test]
    fn errors_that_say_the_same_are_equal() {
        let dial = |kind: io::ErrorKind| {
            AttemptError::Dial(Arc::new(DialError::Refused(io::Error::from(kind))))
        };
        let refused = dial(io::ErrorKind::ConnectionRefused);
        assert_eq!(tried(), tried());
        assert_eq!(refused, dial(io::ErrorKind::ConnectionRefused));
        assert_ne!(refused, dial(io::ErrorKind::ConnectionReset));
        let other = io::Error::new(io::ErrorKind::ConnectionRefused, "another text");
        assert_ne!(
            refused,
            AttemptError::Dial(Arc::new(DialError::Refused(other)))
        );
        let same = io::Error::from(io::ErrorKind::ConnectionRefused);
        assert_ne!(
            refused,
            AttemptError::Dial(Arc::new(DialError::Broken(same)))
        );
        assert_ne!(AttemptError::NoAnswer, AttemptError::NoConnection);
    }

    #[test]
    fn an_attempt_that_was_sent_and_not_answered_may_have_been_executed() {
        for (error, may_have_executed) in [
            (AttemptError::NoConnection, false),
            (AttemptError::NotSent(String::new()), false),
            (AttemptError::Busy, false),
            (AttemptError::Refused(Refusal::NotReady), false),
            (AttemptError::Refused(Refusal::Interrupted), true),
            (AttemptError::ConnectionLost, true),
            (AttemptError::NoAnswer, true),
        ] {
            assert_eq!(error.may_have_executed(), may_have_executed, "{error}");
        }
    }
}
