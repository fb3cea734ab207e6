//! `lockc elect`: is the leader while it holds a lock.

use std::future::pending;
use std::io;
use std::time::Duration;

use futures::FutureExt as _;
use futures::future::BoxFuture;

use super::options::ElectOptions;
use crate::exit::{Exit, complain};
use crate::lockc::lazy_client::{Failure, LazyClient};
use crate::lockc::nesting::{held_around, outer_session};
use crate::lockc::{exit_after, print};
use crate::output::answer;
use crate::signals::StopSignals;
use lockservice::clerk::{AcquireError, Clerk, ConnectError, LockGuard, LossReason, ReleaseError};
use lockservice::service::LockMode;
use lockservice::types::{LockName, SessionId};

/// Why it was not elected, or lost the leadership.
#[derive(Debug, thiserror::Error)]
enum Deposed {
    #[error(transparent)]
    Failed(#[from] Failure),
    #[error("{name} is held by the enclosing session {holder}: it would wait for itself")]
    WaitsForItself { name: LockName, holder: SessionId },
    #[error("cannot catch signals: {0}")]
    Signals(#[from] io::Error),
    #[error("the leadership was lost: {0}")]
    Lost(LossReason),
    #[error("the leadership was lost: {0}")]
    NotHeld(ReleaseError),
}

impl From<ConnectError> for Deposed {
    fn from(error: ConnectError) -> Self {
        Self::Failed(error.into())
    }
}

impl Deposed {
    const fn exit(&self) -> Exit {
        match self {
            Self::Failed(failure) => failure.exit(),
            Self::WaitsForItself { .. } => Exit::Usage,
            Self::Signals(_) => Exit::Internal,
            Self::Lost(_) | Self::NotHeld(_) => Exit::Lost,
        }
    }
}

/// Waits to be elected, prints that, and leads until it is asked to resign or the lock is lost.
pub(in crate::lockc) async fn elect(client: LazyClient, options: &ElectOptions) -> Exit {
    match campaign(client, options).await {
        Ok(exit) => exit,
        Err(deposed) => {
            complain("lockc", &deposed);
            deposed.exit()
        }
    }
}

/// Ends the candidacy or the leadership.
struct Stop {
    signals: StopSignals,
    reader_gone: BoxFuture<'static, ()>,
}

impl Stop {
    fn catch() -> io::Result<Self> {
        Ok(Self {
            signals: StopSignals::catch_with_hang_up()?,
            reader_gone: answer::reader_gone().boxed(),
        })
    }

    /// Waits until a signal comes, or the reader of the output has gone.
    async fn wanted(&mut self) {
        tokio::select! {
            biased;
            _ = self.signals.next() => {}
            () = &mut self.reader_gone => {}
        }
    }
}

async fn campaign(client: LazyClient, options: &ElectOptions) -> Result<Exit, Deposed> {
    let mut stop = Stop::catch()?;
    let (name, outer) = (options.name.as_str(), outer_session());
    let builder = client.builder("lockc elect").lease(*options.lease);
    let clerk = builder.connect_lazily()?;
    let elected = tokio::select! {
        biased;
        () = stop.wanted() => Ok(None),
        elected = stand(&clerk, options, client.timeout) => elected.map(Some).map_err(Into::into),
        holder = held_around(&clerk, name, LockMode::Exclusive, 1), if outer.is_some() => {
            let name = options.name.clone();
            Err(Deposed::WaitsForItself { name, holder })
        }
    };
    let exit = match elected {
        Ok(Some(guard)) => lead(guard, &mut stop).await,
        Ok(None) => Ok(Exit::No),
        Err(deposed) => Err(deposed),
    };
    clerk.close().await;
    exit
}

/// Waits to be elected, through outages of any length.
async fn stand(
    clerk: &Clerk,
    options: &ElectOptions,
    timeout: Duration,
) -> Result<LockGuard, Failure> {
    // A mistyped address looks like an outage, and must not look like a long queue.
    if let Err(error) = clerk.connect_within(timeout).await
        && !error.is_permanent()
    {
        let failure = Failure::from(AcquireError::from(error));
        complain("lockc", &format!("still trying: {failure}"));
    }
    let mut request = clerk.request(&options.name);
    if let Some(value) = &options.value {
        request = request.value(value.as_str());
    }
    Ok(request.campaign().await?)
}

async fn lead(guard: LockGuard, stop: &mut Stop) -> Result<Exit, Deposed> {
    let announce = async {
        let exit = exit_after(print(&format!("leader {}", guard.token())).await, Exit::Yes);
        // A leader that cannot announce itself resigns.
        if exit == Exit::Yes {
            pending().await
        } else {
            exit
        }
    };
    let exit = tokio::select! {
        biased;
        reason = guard.lost() => return Err(Deposed::Lost(reason)),
        () = stop.wanted() => Exit::Yes,
        exit = announce => exit,
    };
    match guard.release().await {
        Ok(()) => Ok(exit),
        Err(error) if !error.was_held() => Err(match error {
            ReleaseError::Lost(reason) => Deposed::Lost(reason),
            error => Deposed::NotHeld(error),
        }),
        // It led until the end. The lock is free when the lease ends.
        Err(error) => {
            complain("lockc", &format!("cannot release the lock: {error}"));
            Ok(exit)
        }
    }
}
