//! A client for commands that make a few requests. It connects when it is first needed.

use std::time::Duration;

use tokio::time::{Instant, timeout_at};

use super::nesting::outer_session;
use super::session_name::session_name;
use crate::cluster::Cluster;
use crate::exit::{Exit, complain};
use crate::view::status::is_refused;
use lockservice::clerk::{
    AcquireError, AttemptError, AttemptReport, CallError, Clerk, ClerkBuilder, ConnectError,
    DialError, Error, InspectError, Rejection, ServerAttempts, Unavailable, Watch,
};
use lockservice::inspect::LockChange;
use lockservice::internals::service::Verb;
use lockservice::transport::{Addr, Servers};
use lockservice::types::{ClusterId, LockName};

/// How much longer than the timeout a request waits for the clerk, whose own errors are more
/// informative. Without this outer deadline, the time to connect would be added to the clerk's
/// timeout.
const GRACE: Duration = Duration::from_millis(100);

/// A clerk, connected when it is first needed.
pub(super) struct LazyClient {
    pub(super) cluster: Cluster,
    pub(super) timeout: Duration,
    is_operator: bool,
    clerk: Option<Clerk>,
}

/// Why a request has no answer.
#[derive(Debug, thiserror::Error)]
pub(super) enum Failure {
    #[error("{0}{hint}", hint = hint(.0))]
    Clerk(Error),
    #[error(
        "no server answered within {}; the operation may have happened",
        humantime::format_duration(*.0)
    )]
    Unanswered(Duration),
    #[error("no server answered within {}; nothing was changed", humantime::format_duration(*.0))]
    NotSeen(Duration),
    #[error(
        "the access policy must let this client `look` at `{0}`, or locks would be missing; use \
         another identity, or for its own records, `lockc jobs export --prefix`"
    )]
    PartialView(String),
    #[error(
        "the servers have lost their state meanwhile, or were restored: they were cluster {0}, and \
         now are {1}; nothing was saved, so keep the earlier files"
    )]
    StateLost(ClusterId, ClusterId),
}

impl<E> From<E> for Failure
where
    Error: From<E>,
{
    fn from(error: E) -> Self {
        Self::Clerk(error.into())
    }
}

/// The hint for when no server runs at all.
const NOBODY_LISTENS: &str = "no server is running there: try `lockd dev`, or set --servers";

/// Returns the hint for when none of the servers at these addresses runs.
///
/// A user whose variables were dropped must not start servers of their own, beside the real ones.
pub(super) fn nobody_listens_hint<'a>(addresses: impl IntoIterator<Item = &'a Addr>) -> String {
    if addresses.into_iter().eq(Servers::default().addresses()) {
        format!(
            "no servers were named other than the default ones (sudo and cron drop LOCK_SERVERS), \
             and {NOBODY_LISTENS}"
        )
    } else {
        NOBODY_LISTENS.to_owned()
    }
}

fn hint(error: &Error) -> String {
    match error.unavailable() {
        Some(Unavailable::Unanswered { attempts, .. }) if nobody_listens(attempts) => {
            let addresses = attempts.servers().iter().map(|it| &it.address);
            format!("; {}", nobody_listens_hint(addresses))
        }
        Some(Unavailable::Unanswered { attempts, .. }) if needs_tls(attempts) => {
            "; set --tls-cert, --tls-key and --tls-ca".to_owned()
        }
        _ if matches!(error, Error::Call(CallError::Owned { .. })) => {
            let advice = "; `lockc show` names the owner, and `lockc break` takes the lock from it";
            format!("{advice}; `lockc jobs resume` ends a pause")
        }
        _ => String::new(),
    }
}

fn needs_tls(tried: &AttemptReport) -> bool {
    let plaintext = AttemptError::Dial(DialError::Rejected(Rejection::Plaintext).into());
    let mut servers = tried.servers().iter();
    servers.any(|server| server.last.as_ref() == Some(&plaintext))
}

fn nobody_listens(tried: &AttemptReport) -> bool {
    let last = |server: &ServerAttempts| server.last.as_ref().is_some_and(is_refused);
    tried.servers().iter().all(last)
}

impl Failure {
    /// Prints the failure on stderr, and returns the exit code.
    pub(super) fn report(&self) -> Exit {
        complain("lockc", self);
        self.exit()
    }

    pub(super) const fn exit(&self) -> Exit {
        let error = match self {
            Self::Clerk(error) => error,
            Self::PartialView(_) => return Exit::Denied,
            Self::Unanswered(_) | Self::NotSeen(_) | Self::StateLost(..) => {
                return Exit::Unavailable;
            }
        };
        match error.unavailable() {
            Some(Unavailable::MixedClusters(_)) => return Exit::Usage,
            Some(Unavailable::Denied(_)) => return Exit::Denied,
            _ => {}
        }
        match error {
            Error::Call(CallError::InvalidName(_))
            | Error::Inspect(InspectError::InvalidName(_))
            | Error::Acquire(AcquireError::InvalidName(_) | AcquireError::NoPermits)
            | Error::Connect(ConnectError::InvalidLease(_) | ConnectError::InvalidName(_)) => {
                Exit::Usage
            }
            Error::Acquire(AcquireError::HeldTooLong) => Exit::Lost,
            Error::Call(CallError::Owned { .. }) => Exit::No,
            Error::Call(CallError::Closed)
            | Error::Inspect(InspectError::Closed)
            | Error::Acquire(AcquireError::Closed) => Exit::Internal,
            _ => Exit::Unavailable,
        }
    }
}

impl LazyClient {
    pub(super) const fn new(cluster: Cluster, timeout: Duration) -> Self {
        Self {
            cluster,
            timeout,
            is_operator: false,
            clerk: None,
        }
    }

    /// Lets a short command connect to servers at their connection limit, to inspect or repair
    /// their state.
    pub(super) const fn operator(mut self) -> Self {
        self.is_operator = true;
        self
    }

    /// Like `operator`, for a command that only reads. The client opens no session, so it also
    /// works at the session limit.
    pub(super) fn reader(self) -> Self {
        let mut reader = self.operator();
        // An error is ignored here, because `Self::clerk` later reports the same error.
        let _ = reader.skip_session();
        reader
    }

    /// Locks or unlocks, within the timeout in all.
    pub(super) async fn call(&mut self, verb: Verb, name: &LockName) -> Result<bool, Failure> {
        let name = name.as_str();
        self.ask(async |clerk| match verb {
            Verb::Lock => clerk.lock(name).await,
            Verb::Unlock => clerk.unlock(name).await,
        })
        .await
    }

    /// Makes one inspection, within the timeout in all.
    pub(super) async fn inspect<T>(
        &mut self,
        request: impl AsyncFnOnce(&Clerk) -> Result<T, InspectError>,
    ) -> Result<T, Failure> {
        match self.ask(request).await {
            Err(Failure::Unanswered(after)) => Err(Failure::NotSeen(after)),
            answer => answer,
        }
    }

    /// Makes an inspection of many requests. The timeout limits each of them.
    pub(super) async fn read<T>(
        &mut self,
        requests: impl AsyncFnOnce(&Clerk) -> Result<T, InspectError>,
    ) -> Result<T, Failure> {
        Ok(requests(&self.clerk().await?).await?)
    }

    /// Begins to watch, and returns the locks that are held.
    pub(super) async fn watch(
        &mut self,
        prefix: &str,
        every: Duration,
    ) -> Result<(Watch, Vec<LockChange>), Failure> {
        self.read(async |clerk| {
            let mut watch = clerk.watch(prefix).every(every);
            let held = watch.changes_now().await?;
            Ok((watch, held))
        })
        .await
    }

    /// Makes a request, within the timeout in all.
    pub(super) async fn ask<T, E>(
        &mut self,
        request: impl AsyncFnOnce(&Clerk) -> Result<T, E>,
    ) -> Result<T, Failure>
    where
        Failure: From<E>,
    {
        let deadline = Instant::now() + self.timeout + GRACE;
        let clerk = self.clerk().await?;
        match timeout_at(deadline, request(&clerk)).await {
            Ok(answer) => Ok(answer?),
            Err(_) => Err(Failure::Unanswered(self.timeout)),
        }
    }

    pub(super) async fn clerk(&mut self) -> Result<Clerk, ConnectError> {
        if let Some(clerk) = &self.clerk {
            return Ok(clerk.clone());
        }
        let clerk = self.builder("lockc").connect().await?;
        Ok(self.clerk.insert(clerk).clone())
    }

    /// Keeps the client from opening a session just to connect, so that it works at the session
    /// limit.
    pub(super) fn skip_session(&mut self) -> Result<(), ConnectError> {
        self.clerk = Some(self.builder("lockc").connect_lazily()?);
        Ok(())
    }

    /// Prepares a clerk whose session is named after `program`.
    pub(super) fn builder(&self, program: &str) -> ClerkBuilder {
        let name = session_name(&self.cluster, program);
        let mut builder = self.cluster.clerk().timeout(self.timeout).name(name);
        if self.is_operator {
            builder = builder.operator();
        }
        match outer_session() {
            Some(outer) => builder.inside(outer),
            None => builder,
        }
    }

    pub(super) async fn close(self) {
        if let Some(clerk) = self.clerk {
            clerk.close().await;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_hint_first_says_that_no_servers_were_named_if_they_are_the_default_ones() {
        let hint = nobody_listens_hint(Servers::default().addresses());
        assert!(hint.starts_with("no servers were named"), "{hint}");
        let named: Servers = "a:1,b:1".parse().expect("a list");
        assert_eq!(nobody_listens_hint(named.addresses()), NOBODY_LISTENS);
    }
}
