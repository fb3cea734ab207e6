//! Executes the commands of a shell, and keeps the locks that they acquire.

use std::collections::BTreeMap;

use super::command::{Acquisition, HELP, ShellCommand};
use super::refused::Refused;
use super::watches::Watches;
use crate::exit::Exit;
use crate::lockc::lazy_client::{Failure, LazyClient};
use crate::lockc::locks::Explanation;
use crate::view::locks::{Listing, LockView};
use lockservice::clerk::{AcquireError, Clerk, GuardState, LockGuard, LockRequest, TryAcquired};
use lockservice::types::LockName;

/// Executes commands. Holds the acquired locks until they are released.
pub(in crate::lockc) struct Executor {
    client: LazyClient,
    /// The guards of each lock, in the order in which they were acquired.
    owned: BTreeMap<LockName, Vec<LockGuard>>,
    watches: Watches,
    was_answered: bool,
    was_unanswered: bool,
}

impl Executor {
    pub(in crate::lockc) fn new(client: LazyClient) -> Self {
        Self {
            client,
            owned: BTreeMap::new(),
            watches: Watches::default(),
            was_answered: false,
            was_unanswered: false,
        }
    }

    /// The exit code of the shell: an error if some commands were unanswered, and none was
    /// answered.
    pub(in crate::lockc) const fn exit(&self) -> Exit {
        if self.was_unanswered && !self.was_answered {
            Exit::Unavailable
        } else {
            Exit::Yes
        }
    }

    /// Executes one command.
    pub(in crate::lockc) async fn execute(
        &mut self,
        command: ShellCommand,
    ) -> Result<String, Refused> {
        let asks = command != ShellCommand::Help;
        let answer = self.dispatch(command).await;
        match &answer {
            Ok(_) => self.was_answered |= asks,
            Err(Refused::Failed(failure)) if failure.exit() == Exit::Unavailable => {
                self.was_unanswered = true;
            }
            Err(_) => {}
        }
        answer
    }

    async fn dispatch(&mut self, command: ShellCommand) -> Result<String, Refused> {
        match command {
            ShellCommand::Help => Ok(HELP.to_owned()),
            ShellCommand::Call(verb, name) => Ok(self.client.call(verb, &name).await?.to_string()),
            ShellCommand::Acquire(what) => {
                let acquire = async |request: LockRequest| request.acquire().await;
                self.wait_for(&what, acquire).await
            }
            ShellCommand::Try(what) => self.try_acquire(&what).await,
            ShellCommand::Elect(what) => {
                let campaign = async |request: LockRequest| request.campaign().await;
                self.wait_for(&what, campaign).await
            }
            ShellCommand::Update(name, value) => {
                let guard = self.owned.get(&name).and_then(|guards| guards.last());
                let guard = guard.ok_or(Refused::NotOwned)?;
                let set = async |_: &Clerk| guard.set_value(value.as_str()).await;
                self.client.ask(set).await?;
                Ok(true.to_string())
            }
            ShellCommand::Release(name) => {
                let guard = self.newest(&name).ok_or(Refused::NotOwned)?;
                self.client.ask(async |_| guard.release().await).await?;
                Ok(true.to_string())
            }
            ShellCommand::Show(name) => {
                let name = name.as_str();
                let asked = self.client.inspect(async |clerk| clerk.show(name).await);
                Ok(serde_json::to_string(&LockView::whole(&asked.await?))?)
            }
            ShellCommand::Ls(prefix) => {
                let asked = self.client.read(async |clerk| clerk.list(&prefix).await);
                Ok(serde_json::to_string(&Listing::new(&asked.await?))?)
            }
            ShellCommand::Watch(prefix) => self.watches.changes(&mut self.client, prefix).await,
            ShellCommand::Why(name) => {
                let name = name.as_str();
                let asked = self
                    .client
                    .read(async |clerk| Explanation::ask(clerk, name).await);
                Ok(serde_json::to_string(&asked.await?.view())?)
            }
            ShellCommand::Break(name, token, reason) => {
                let name = name.as_str();
                let reason = reason.as_str();
                let asked = self
                    .client
                    .ask(async |clerk| clerk.break_lock(name, token, reason).await);
                Ok(asked.await?.is_broken().to_string())
            }
        }
    }

    /// Makes a request that waits for its turn, for at most the timeout.
    async fn wait_for(
        &mut self,
        what: &Acquisition,
        make: impl AsyncFnOnce(LockRequest) -> Result<LockGuard, AcquireError>,
    ) -> Result<String, Refused> {
        // `LazyClient::ask` is not used here, because only the request's own timeout can
        // distinguish a held lock from servers that do not answer.
        let clerk = self.client.clerk().await.map_err(Failure::from)?;
        let request = request(&clerk, what).timeout(self.client.timeout);
        let guard = make(request).await.map_err(Failure::from)?;
        Ok(self.keep(guard))
    }

    async fn try_acquire(&mut self, what: &Acquisition) -> Result<String, Refused> {
        let asked = self
            .client
            .ask(async |clerk| request(clerk, what).try_acquire().await);
        Ok(match asked.await? {
            TryAcquired::Acquired(guard) => self.keep(guard),
            TryAcquired::Held => false.to_string(),
        })
    }

    /// Keeps a guard, beside those of other permits of the same lock. Drops lost ones.
    fn keep(&mut self, guard: LockGuard) -> String {
        let token = guard.token().to_string();
        let guards = self.owned.entry(guard.name().clone()).or_default();
        guards.retain(|guard| guard.state() != GuardState::Lost);
        guards.push(guard);
        token
    }

    /// Removes the guard that was acquired last.
    fn newest(&mut self, name: &LockName) -> Option<LockGuard> {
        let guards = self.owned.get_mut(name)?;
        let newest = guards.pop();
        if guards.is_empty() {
            self.owned.remove(name);
        }
        newest
    }

    /// Releases all locks.
    pub(in crate::lockc) async fn close(self) {
        self.client.close().await;
    }
}

fn request(clerk: &Clerk, what: &Acquisition) -> LockRequest {
    let mut request = clerk.request(what.name.as_str());
    if what.options.is_shared {
        request = request.shared();
    }
    if let Some(permits) = what.permits {
        request = request.permits(permits.get());
    }
    if let Some(weight) = what.options.weight {
        request = request.weight(weight.get());
    }
    if let Some(value) = &what.options.value {
        request = request.value(value.as_str());
    }
    request
}
