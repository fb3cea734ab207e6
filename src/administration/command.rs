//! Carries out an administrator's command, across changes of the leader.
//!
//! Every change is idempotent, so it is repeated until a leader confirms it. An attempt without a
//! reply may have left an entry in some member's log, which a later leader can still commit. After
//! such an attempt the outcome is done or unknown, and never refused.

use std::sync::Arc;
use std::time::Duration;

use tarpc::client::RpcError;
use tokio::time::{Instant, sleep, sleep_until, timeout_at};

use super::client::describe;
use super::search::{Leader, PAUSE, Search};
use super::{Client, MemberInfo, Refused};
use crate::rpc::{Rejection, without_deadline};
use crate::transport::{Addr, Network};
use crate::types::MemberId;

/// How often to check that the member that was asked still leads.
const WATCH_INTERVAL: Duration = Duration::from_millis(500);

/// Why a command is not known to be done. Only after [`Self::Unknown`] can it still take effect.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum CommandError {
    /// The leader refused.
    #[error(transparent)]
    Refused(#[from] Refused),
    /// The change was sent, and no leader confirmed it. Repeat it only five election timeouts after
    /// a leader is known, because a new one does not know yet who cannot take over.
    #[error(
        "the outcome is unknown ({0}); wait until `lockc members list` shows a leader, and five \
         election timeouts (by default 5 s) more, before you repeat the command"
    )]
    Unknown(String),
    /// No leader with a majority was found.
    #[error("no leader responded within the timeout ({0}); nothing was changed")]
    NoLeader(String),
    /// The caller is not an administrator.
    #[error(
        "access denied by {address}: {}; nothing was changed",
        Rejection::NotAdmin
    )]
    Denied {
        /// The server.
        address: Addr,
    },
    /// The servers are a pair, which has no members.
    #[error("{address}: {}", Rejection::OtherKind)]
    Pair {
        /// One of them.
        address: Addr,
    },
    /// The listed servers belong to different clusters.
    #[error(
        "the list of servers mixes two clusters, at {one} and {other}; nothing was changed. \
         Correct the list, or stop the server that has the wrong data"
    )]
    Mixed {
        /// A server of one cluster.
        one: Addr,
        /// A server of another.
        other: Addr,
    },
}

/// One command for the leader of a cluster.
///
/// # Cancel safety
///
/// The outcome of a cancelled change is [unknown](CommandError::Unknown).
#[derive(Debug)]
pub struct Command {
    network: Arc<dyn Network>,
    search: Search,
    timeout: Duration,
    deadline: Instant,
    /// Why an earlier attempt may take effect.
    doubt: Option<String>,
}

impl Command {
    /// Starts the timeout. One of the cluster's `addresses` is enough.
    #[must_use]
    pub fn new(network: &Arc<dyn Network>, addresses: &[Addr], timeout: Duration) -> Self {
        Self {
            network: network.clone(),
            search: Search::new(network.clone(), addresses),
            timeout,
            deadline: Instant::now() + timeout,
            doubt: None,
        }
    }

    /// Returns the members. None of them leads if only a leader without a majority replied.
    ///
    /// # Errors
    ///
    /// [`CommandError`].
    pub async fn list(mut self) -> Result<Vec<MemberInfo>, CommandError> {
        match self.search.leader(self.deadline).await {
            Err(error @ CommandError::NoLeader(_)) => self.search.unfollowed.ok_or(error),
            found => Ok(found?.members),
        }
    }

    /// Adds the server at `address`. The timeout does not run while that server is catching up.
    ///
    /// # Errors
    ///
    /// [`CommandError`].
    pub async fn add(mut self, address: &Addr) -> Result<MemberId, CommandError> {
        let leader = self.search.leader(self.deadline).await?;
        self.send_members(&leader, address).await;
        let others = leader.members.iter().filter(|it| it.address != *address);
        let others: Vec<_> = others.map(|it| it.member).collect();
        let catches_up = |it: &MemberInfo| it.answers && !it.votes && !others.contains(&it.member);
        let add = async |client: &Client| client.add(without_deadline(), address.clone()).await;
        let added = self.repeat(leader, add, catches_up).await;
        added.map_err(|error| self.in_doubt(error))
    }

    /// Removes a member.
    ///
    /// # Errors
    ///
    /// [`CommandError`].
    pub async fn remove(mut self, member: MemberId) -> Result<(), CommandError> {
        let leader = self.search.leader(self.deadline).await?;
        let was_member = leader.members.iter().any(|it| it.member == member);
        let remove = async |client: &Client| client.remove(without_deadline(), member).await;
        match self.repeat(leader, remove, |_| false).await {
            Err(CommandError::Refused(Refused::Unknown(_))) if was_member => Ok(()),
            removed => removed.map_err(|error| self.in_doubt(error)),
        }
    }

    /// Transfers leadership to a member.
    ///
    /// # Errors
    ///
    /// [`CommandError`].
    pub async fn transfer(mut self, member: MemberId) -> Result<(), CommandError> {
        let leader = self.search.leader(self.deadline).await?;
        // A failed handover is not repeated, because each one pauses all calls.
        let transfer = async |client: &Client| {
            Ok(match client.transfer(without_deadline(), member).await? {
                Err(Refused::Failed(why)) => Ok(Err(why)),
                reply => reply.map(Ok),
            })
        };
        match self.repeat(leader, transfer, |_| false).await {
            Ok(ended) => ended.map_err(CommandError::Unknown),
            // A refusal is final even after an unanswered attempt: a transfer is not in the log,
            // and ends with the term of the leader that began it.
            Err(refused @ CommandError::Refused(_)) => Err(refused),
            Err(error) => Err(self.in_doubt(error)),
        }
    }

    /// Tells a new server which members to trust. A failure is left for the leader to report: the
    /// server may know them already, and be reachable only for them.
    async fn send_members(&self, leader: &Leader, address: &Addr) {
        let now = Instant::now();
        let deadline = now + (self.deadline - now) / 3;
        if let Ok((client, it)) = describe(&self.network, address, deadline).await
            && (it.cluster.is_none() || it.cluster == leader.description.cluster)
        {
            let members = leader
                .members
                .iter()
                .map(|it| (it.member, it.address.clone()));
            let _ = timeout_at(deadline, client.meet(without_deadline(), members.collect())).await;
        }
    }

    /// Asks one leader after another, until one makes the change or refuses it for good.
    async fn repeat<T>(
        &mut self,
        mut leader: Leader,
        change: impl AsyncFn(&Client) -> Result<Result<T, Refused>, RpcError>,
        catches_up: impl Fn(&MemberInfo) -> bool,
    ) -> Result<T, CommandError> {
        loop {
            let Leader {
                client,
                description,
                ..
            } = &leader;
            let reply = tokio::select! {
                biased;
                reply = change(client) => reply.map_err(|error| error.to_string()),
                () = self.watch(description.member, &catches_up) => Err("no reply".to_owned()),
            };
            let address = &description.address;
            let last = match reply {
                Ok(Ok(done)) => return Ok(done),
                Ok(Err(Refused::Failed(why))) | Err(why) => {
                    CommandError::Unknown(self.doubt.insert(format!("{address}: {why}")).clone())
                }
                Ok(Err(why @ (Refused::NotLeader { .. } | Refused::Unfollowed))) => {
                    CommandError::NoLeader(format!("{address}: {why}"))
                }
                Ok(Err(Refused::InProgress)) => Refused::InProgress.into(),
                Ok(Err(refused)) => return Err(refused.into()),
            };
            // So close to the deadline, no reply would arrive in time. Another attempt would only
            // make the outcome unknown.
            if Instant::now() + 2 * PAUSE >= self.deadline {
                return Err(last);
            }
            sleep(PAUSE).await;
            leader = self.search.leader(self.deadline).await?;
        }
    }

    /// Waits until the deadline, or until another member than `asked` leads.
    async fn watch(&mut self, asked: MemberId, catches_up: impl Fn(&MemberInfo) -> bool) {
        while Instant::now() < self.deadline {
            sleep_until(self.deadline.min(Instant::now() + WATCH_INTERVAL)).await;
            match self.search.leader(self.deadline).await {
                Ok(leader) if leader.description.member != asked => return,
                Ok(leader) if leader.members.iter().any(&catches_up) => {
                    self.deadline = Instant::now() + self.timeout;
                }
                _ => {}
            }
        }
    }

    /// What to report instead of `error` if an earlier attempt may take effect.
    fn in_doubt(&self, error: CommandError) -> CommandError {
        match (&self.doubt, error) {
            (None, error) => error,
            (Some(doubt), CommandError::Refused(refused)) => {
                CommandError::Unknown(format!("{doubt}; a retry was refused: {refused}"))
            }
            (Some(doubt), _) => CommandError::Unknown(doubt.clone()),
        }
    }
}
