//! `lockc jobs resume`: ends a pause, and nothing else.
//!
//! The lock may change hands after it was read. A break names the token of the pause, and the
//! servers refuse to unlock an owned lock, so neither can end a run that has begun since.

use std::time::SystemTime;

use crate::escape::escaped;
use crate::exit::{Exit, complain};
use crate::lockc::lazy_client::{Failure, LazyClient};
use crate::lockc::locks::headline;
use crate::lockc::print;
use crate::lockc::session_name::author;
use lockservice::clerk::{CallError, Clerk};
use lockservice::inspect::LockInfo;
use lockservice::internals::service::Pause;
use lockservice::types::LockName;

pub(super) async fn resume(client: &mut LazyClient, name: &LockName) -> Result<Exit, Failure> {
    let clerk = client.clerk().await?;
    let lock = clerk.show(name).await?;
    let has_ended = end_pause(&clerk, &lock, &author(&client.cluster)).await?;
    if !has_ended {
        let lock = clerk.show(name).await.unwrap_or(lock);
        let state = headline(&lock, SystemTime::now());
        complain("lockc", &format!("nothing was resumed: {state}"));
        return Ok(Exit::No);
    }
    let done = format!("{} is resumed", escaped(name.as_str()));
    let printed = print(&done).await;
    Ok(printed.map_or_else(|it| it.end_after("lockc", &done), |()| Exit::Yes))
}

/// Returns false if `lock` had no pause, or another client has ended it first.
async fn end_pause(clerk: &Clerk, lock: &LockInfo, author: &str) -> Result<bool, CallError> {
    if lock.is_unowned {
        return match clerk.unlock(&lock.name).await {
            Err(CallError::Owned { .. }) => Ok(false),
            unlocked => unlocked,
        };
    }
    let Some((pause, Some(token))) = Pause::of_lock(lock).map(|(it, grant)| (it, grant.token))
    else {
        return Ok(false);
    };
    let reason = format!("resumed by {author}; paused for: {}", pause.reason);
    let broken = clerk.break_lock(&lock.name, token, &reason).await?;
    Ok(broken.is_broken())
}
