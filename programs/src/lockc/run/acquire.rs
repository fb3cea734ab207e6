//! Acquires the lock.

use std::future::pending;

use tokio::time::Instant;

use super::options::RunOptions;
use crate::lockc::nesting;
use lockservice::clerk::{AcquireError, Clerk, LockGuard, TryAcquired};
use lockservice::types::SessionId;

/// Acquires the lock. Returns none if it was not granted in time, counted from `begun`.
///
/// # Errors
///
/// If no server has answered.
///
/// # Cancel safety
///
/// Safe.
pub(super) async fn acquire(
    clerk: &Clerk,
    options: &RunOptions,
    begun: Instant,
) -> Result<Option<LockGuard>, AcquireError> {
    if let Some(limit) = options.connect_limit() {
        clerk.connect_within(limit).await?;
    }
    let deadline = options.wait.and_then(|wait| begun.checked_add(wait));
    loop {
        match acquire_by(clerk, options, deadline).await {
            Err(AcquireError::TimedOut { .. }) => return Ok(None),
            // Its queue entry is lost, so it queues again. If no server is there, that fails.
            Err(AcquireError::SessionLost | AcquireError::Ended) => {}
            acquired => return acquired,
        }
    }
}

/// Waits until it is certain that this program would wait for itself. Returns the session that
/// holds the lock around it.
///
/// # Cancel safety
///
/// Safe.
pub(super) async fn held_around(clerk: &Clerk, options: &RunOptions) -> SessionId {
    if options.outer().is_none() || !options.waits() {
        return pending().await;
    }
    let name = options.name.as_str();
    nesting::held_around(clerk, name, options.mode(), options.weight()).await
}

async fn acquire_by(
    clerk: &Clerk,
    options: &RunOptions,
    deadline: Option<Instant>,
) -> Result<Option<LockGuard>, AcquireError> {
    let mut request = clerk.request(options.name.as_str());
    if options.shared {
        request = request.shared();
    }
    if let Some(permits) = options.permits {
        request = request.permits(permits.get()).weight(options.weight());
    }
    if let Some(value) = &options.value {
        request = request.value(value.as_str());
    }
    if let Some(deadline) = deadline {
        let left = deadline.saturating_duration_since(Instant::now());
        if !left.is_zero() {
            return request.queue_timeout(left).acquire().await.map(Some);
        }
    } else if !options.nonblock {
        return request.acquire().await.map(Some);
    }
    request.try_acquire().await.map(TryAcquired::acquired)
}
