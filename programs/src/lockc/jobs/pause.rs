//! `lockc jobs pause`: acquires a lock with the mark of a pause, retains it, and leaves it.
//!
//! Until it is retained, the grant ends with its session. So a command that is killed leaves either
//! a whole pause, or none.

use std::future::pending;
use std::io;
use std::slice;
use std::time::{Duration, SystemTime};

use tokio::time::{Instant, sleep};

use super::old_server;
use super::options::PauseOptions;
use crate::escape::escaped;
use crate::exit::{Exit, complain};
use crate::lockc::lazy_client::{Failure, LazyClient};
use crate::lockc::locks::headline;
use crate::lockc::request::{QueueTime, RequestError, RequestOptions};
use crate::lockc::session_name::author;
use crate::lockc::{print, waiting};
use crate::signals::StopSignals;
use lockservice::clerk::{Clerk, InspectError, LockGuard, ReleaseError, Unavailable};
use lockservice::inspect::LockInfo;
use lockservice::internals::service::Pause;
use lockservice::types::{LockName, Retention};

/// How often a waiting command looks for another pause.
const LOOK_EVERY: Duration = Duration::from_millis(500);

/// Why this command has not paused the lock.
#[derive(Debug, thiserror::Error)]
enum NotPaused {
    #[error("not paused: {0}, which ends a pause within a day; upgrade it first, or add --for")]
    OldServer(String),
    #[error("already paused: {0}")]
    Already(String),
    #[error("not paused: {0}")]
    Held(String),
    #[error("not paused: {0}")]
    Request(#[from] RequestError),
    #[error("the pause is not confirmed, so check it with `lockc show`: {0}")]
    Unconfirmed(Failure),
    #[error("cannot catch signals: {0}")]
    Signals(#[from] io::Error),
}

impl NotPaused {
    const fn exit(&self) -> Exit {
        match self {
            Self::OldServer(_) => Exit::Unavailable,
            Self::Already(_) | Self::Held(_) => Exit::No,
            Self::Request(error) => error.exit(),
            Self::Unconfirmed(failure) => failure.exit(),
            Self::Signals(_) => Exit::Internal,
        }
    }
}

pub(super) async fn pause(client: &LazyClient, options: &PauseOptions, has_timeout: bool) -> Exit {
    let request = RequestOptions::exclusive(options.wait, has_timeout);
    let paused = connect_and_pause(client, options, &request).await;
    paused.unwrap_or_else(|error| {
        complain("lockc", &error);
        error.exit()
    })
}

async fn connect_and_pause(
    client: &LazyClient,
    options: &PauseOptions,
    request: &RequestOptions,
) -> Result<Exit, NotPaused> {
    if options.time.is_none()
        && let Some(server) = old_server(client).await
    {
        return Err(NotPaused::OldServer(server));
    }
    let mut signals = StopSignals::catch_all()?;
    let builder = client.builder("lockc").name(author(&client.cluster));
    let clerk = builder.connect_lazily();
    let clerk = clerk.map_err(|error| RequestError::Failed(error.into()))?;
    let exit = async {
        let guard = tokio::select! {
            biased;
            signal = signals.next() => return Ok(signal.into()),
            guard = acquire(&clerk, options, request) => guard?,
        };
        let retained = retain(guard, options.time.unwrap_or(Retention::MAX)).await;
        retained.map_err(|error| NotPaused::Unconfirmed(error.into()))?;
        let done = format!("{} is paused", escaped(options.name.as_str()));
        let printed = print(&done).await;
        Ok(printed.map_or_else(|it| it.end_after("lockc", &done), |()| Exit::Yes))
    };
    let exit = exit.await;
    clerk.close().await;
    exit
}

async fn acquire(
    clerk: &Clerk,
    options: &PauseOptions,
    request: &RequestOptions,
) -> Result<LockGuard, NotPaused> {
    let name = &options.name;
    let pause = Pause {
        since: SystemTime::now().into(),
        is_endless: options.time.is_none(),
        reason: &options.reason,
    };
    let wanted = clerk.request(name).value(pause.value());
    let attempt = async |time: QueueTime| time.acquire(wanted.clone()).await;
    let names = slice::from_ref(name);
    tokio::select! {
        biased;
        guard = request.acquire(clerk, names, Instant::now(), None, attempt) => match guard? {
            Some(guard) => Ok(guard),
            None => Err(NotPaused::Held(waiting::why_held(clerk, names).await)),
        },
        lock = paused(clerk, name) => Err(NotPaused::Already(headline(&lock, SystemTime::now()))),
    }
}

/// Waits until the lock is paused by others. A client that may not look at it waits for its turn.
async fn paused(clerk: &Clerk, name: &LockName) -> LockInfo {
    loop {
        match clerk.show(name).await {
            Ok(lock) if lock.is_unowned || Pause::of_lock(&lock).is_some() => return lock,
            Err(InspectError::Unavailable(Unavailable::Denied(_))) => pending().await,
            _ => sleep(LOOK_EVERY).await,
        }
    }
}

async fn retain(guard: LockGuard, time: Duration) -> Result<(), ReleaseError> {
    guard.retain(time).await?;
    // The pause stands even if the release fails, because the end of the session leaves it alone.
    let _ = guard.release().await;
    Ok(())
}
