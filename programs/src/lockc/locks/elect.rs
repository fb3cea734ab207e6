//! `lockc elect`: leader election. The process is the leader while it holds a lock.
//!
//! Its parent learns that the leadership has ended from the exit of the process. So the process
//! exits one grace period of `lockc run` before its lease ends, and waits for no server beyond
//! that.

use std::future::pending;
use std::time::Duration;
use std::{io, mem};

use futures::FutureExt as _;
use futures::future::BoxFuture;
use tokio::time::{Instant, sleep, sleep_until, timeout_at};

use super::options::ElectOptions;
use crate::exit::{Exit, complain};
use crate::lockc::lazy_client::{Failure, LazyClient};
use crate::lockc::nesting::{held_around, outer_session};
use crate::lockc::run::GRACE_IN_LEASE;
use crate::lockc::{exit_after, print};
use crate::output::answer;
use crate::signals::StopSignals;
use lockservice::clerk::{
    AcquireError, Clerk, ConnectError, GuardState, LockGuard, LossReason, ReleaseError,
};
use lockservice::inspect::LockMode;
use lockservice::internals::config::MIN_RENEWAL_PAUSE;
use lockservice::types::{LockName, SessionId};

/// Why this process was not elected, or lost the leadership.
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
    #[error("the leadership was lost: the lease was not renewed in time")]
    NotRenewed,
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
            Self::Lost(_) | Self::NotHeld(_) | Self::NotRenewed => Exit::Lost,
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
    let name = options.name.as_str();
    let outer = outer_session();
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
        Ok(Some(guard)) => return lead(clerk, guard, *options.lease, &mut stop).await,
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
    // A mistyped address looks like an outage. The failure is printed, so that the user does not
    // take the silence for a long queue.
    if let Err(error) = clerk.connect_within(timeout).await {
        let is_final = error.is_permanent() || error.is_tls_refusal();
        let failure = Failure::from(AcquireError::from(error));
        if is_final {
            return Err(failure);
        }
        complain("lockc", &format!("still trying: {failure}"));
    }
    let mut request = clerk.request(&options.name);
    if let Some(value) = &options.value {
        request = request.value(value.as_str());
    }
    loop {
        let guard = request.clone().campaign().await?;
        // An outage may have used up most of the lease. The candidate waits for a renewal, because
        // it would otherwise step down as soon as it became leader.
        while guard.state() == GuardState::AtRisk {
            sleep(MIN_RENEWAL_PAUSE).await;
        }
        if guard.state() == GuardState::Held {
            return Ok(guard);
        }
    }
}

async fn lead(
    clerk: Clerk,
    guard: LockGuard,
    lease: Duration,
    stop: &mut Stop,
) -> Result<Exit, Deposed> {
    let announce = async {
        let exit = exit_after(print(&format!("leader {}", guard.token())).await, Exit::Yes);
        // A leader that cannot announce itself resigns.
        if exit == Exit::Yes {
            pending().await
        } else {
            exit
        }
    };
    let deadline = || Instant::from_std(guard.safe_until()) - lease / GRACE_IN_LEASE;
    let overdue = async {
        while Instant::now() < deadline() {
            sleep_until(deadline()).await;
        }
    };
    let ended = tokio::select! {
        biased;
        reason = guard.lost() => Err(Deposed::Lost(reason)),
        () = overdue => Err(Deposed::NotRenewed),
        () = stop.wanted() => Ok(Exit::Yes),
        exit = announce => Ok(exit),
    };
    let deadline = deadline();
    match ended {
        Ok(exit) => resign(clerk, guard, deadline).await.map(|()| exit),
        Err(deposed) => {
            // The guard must not release the lock: a release that reached the servers would elect a
            // successor before this process has exited.
            mem::forget(guard);
            Err(deposed)
        }
    }
}

/// Releases the lock and closes the clerk, as far as that is possible until `deadline`.
async fn resign(clerk: Clerk, guard: LockGuard, deadline: Instant) -> Result<(), Deposed> {
    // If the release gets no reply, this process has still been the leader until the end. The lock
    // then comes free when the lease expires.
    let mut release = Box::pin(guard.release());
    match timeout_at(deadline, &mut release).await {
        Err(_) => {
            // If the future were dropped, the release would continue in the background, and the
            // process would wait for it before exiting.
            mem::forget(release);
            complain(
                "lockc",
                &"cannot release the lock: no server answered in time",
            );
        }
        Ok(Err(error)) if error.was_held() => {
            complain("lockc", &format!("cannot release the lock: {error}"));
        }
        Ok(Err(ReleaseError::Lost(reason))) => return Err(Deposed::Lost(reason)),
        Ok(Err(error)) => return Err(Deposed::NotHeld(error)),
        Ok(Ok(())) => {}
    }
    let _ = timeout_at(deadline, clerk.close()).await;
    Ok(())
}
