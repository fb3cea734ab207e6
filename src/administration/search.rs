//! Finds the leader. All servers are asked at once, so a hanging server delays no other.

use std::sync::Arc;
use std::time::Duration;

use futures::StreamExt as _;
use futures::future::try_join;
use futures::stream::FuturesUnordered;
use tokio::time::{Instant, sleep, timeout, timeout_at};

use super::client::{Client, ReachError, connect};
use super::{CommandError, Description, MemberInfo, Refused};
use crate::config::DIAL_TIMEOUT;
use crate::rpc::{DialError, Rejection, without_deadline};
use crate::transport::{Addr, Network};
use crate::types::ClusterId;

/// The pause before a server is asked again.
pub(super) const PAUSE: Duration = Duration::from_millis(100);

/// The longest wait for the other listed servers to name their cluster, once the leader is found.
const GRACE: Duration = Duration::from_secs(1);

/// A server that has replied as leader.
#[derive(Debug)]
pub(super) struct Leader {
    pub(super) client: Client,
    pub(super) description: Description,
    pub(super) members: Vec<MemberInfo>,
}

/// What is known about the servers.
#[derive(Debug)]
pub(super) struct Search {
    network: Arc<dyn Network>,
    /// The listed servers, and then those that they have named.
    servers: Vec<Candidate>,
    listed: usize,
    /// The cluster of the first listed server that had one.
    cluster: Option<(Addr, ClusterId)>,
    has_found: bool,
    /// The members, according to a leader without a majority.
    pub(super) unfollowed: Option<Vec<MemberInfo>>,
}

#[derive(Debug)]
struct Candidate {
    address: Addr,
    /// Limits an attempt, because a load balancer may lead to another server next time. It doubles
    /// after each timeout, so that a server with a long round-trip time is still reached.
    attempt_timeout: Duration,
    /// Why the last attempt found no leader.
    miss: Option<Miss>,
}

#[derive(Debug, thiserror::Error)]
enum Miss {
    #[error(transparent)]
    Unreachable(#[from] ReachError),
    #[error(transparent)]
    Refused(#[from] Refused),
}

type Reply = (Client, Description, Result<Vec<MemberInfo>, Refused>);

impl Search {
    pub(super) fn new(network: Arc<dyn Network>, addresses: &[Addr]) -> Self {
        Self {
            network,
            servers: addresses.iter().map(Candidate::new).collect(),
            listed: addresses.len(),
            cluster: None,
            has_found: false,
            unfollowed: None,
        }
    }

    /// Returns a leader that a majority follows.
    pub(super) async fn leader(&mut self, mut deadline: Instant) -> Result<Leader, CommandError> {
        let mut attempts = FuturesUnordered::new();
        let mut started = 0;
        let mut found = None;
        let mut has_replied = vec![self.has_found; self.listed];
        while found.is_none() || has_replied.contains(&false) {
            attempts.extend((started..self.servers.len()).map(|it| self.ask(it, Duration::ZERO)));
            started = self.servers.len();
            let Ok(Some((index, reply))) = timeout_at(deadline, attempts.next()).await else {
                break;
            };
            if let Some(has_replied) = has_replied.get_mut(index) {
                *has_replied = true;
            }
            if let Some(leader) = self.note(index, reply)? {
                let now = Instant::now();
                deadline = now + GRACE.min((deadline - now) / 4);
                found = Some(leader);
            } else if found.is_none() {
                if self.is_hopeless() {
                    break;
                }
                attempts.push(self.ask(index, PAUSE));
            }
        }
        self.has_found |= found.is_some();
        found.ok_or_else(|| self.failure())
    }

    fn ask(
        &self,
        index: usize,
        after: Duration,
    ) -> impl Future<Output = (usize, Result<Reply, ReachError>)> + use<> {
        let network = self.network.clone();
        let server = &self.servers[index];
        let address = server.address.clone();
        let limit = server.attempt_timeout;
        let asked = async move {
            let client = connect(&network, &address).await?;
            let asked = try_join(
                client.describe(without_deadline()),
                client.members(without_deadline()),
            );
            let (description, members) = asked.await?;
            Ok((client, description, members))
        };
        async move {
            sleep(after).await;
            let reply = timeout(limit, asked).await;
            (index, reply.unwrap_or_else(|late| Err(late.into())))
        }
    }

    /// Records the result of an attempt. Returns the server if it leads.
    fn note(
        &mut self,
        index: usize,
        reply: Result<Reply, ReachError>,
    ) -> Result<Option<Leader>, CommandError> {
        let (client, description, members) = match reply {
            Ok(reply) => reply,
            Err(error) => {
                if matches!(error, ReachError::Timeout(_)) {
                    self.servers[index].attempt_timeout *= 2;
                }
                self.servers[index].miss = Some(error.into());
                return Ok(None);
            }
        };
        if let Some(cluster) = description.cluster {
            let other = self.servers[index].address.clone();
            let (one, expected) = self.cluster.get_or_insert_with(|| (other.clone(), cluster));
            if cluster != *expected && index < self.listed {
                return Err(CommandError::Mixed {
                    one: one.clone(),
                    other,
                });
            } else if cluster != *expected {
                // The user did not list this server. From this host, an advertised address may lead
                // to another machine, so the mismatch is no error.
                return Ok(None);
            }
        }
        let refused = match members {
            Ok(members) if members.iter().any(|it| it.leads) => {
                for member in &members {
                    self.learn(&member.address);
                }
                self.servers[index].miss = None;
                return Ok(Some(Leader {
                    client,
                    description,
                    members,
                }));
            }
            Ok(members) => {
                self.unfollowed = Some(members);
                Refused::Unfollowed
            }
            Err(refused) => refused,
        };
        if let Refused::NotLeader {
            leader: Some(leader),
        } = &refused
        {
            self.learn(leader);
        }
        self.servers[index].miss = Some(refused.into());
        Ok(None)
    }

    fn learn(&mut self, address: &Addr) {
        if self.servers.iter().all(|it| it.address != *address) {
            self.servers.push(Candidate::new(address));
        }
    }

    /// Whether further attempts are pointless. One server alone does not decide that: a new server
    /// may be listed in place of the member that it replaces, and knows neither the cluster nor its
    /// members.
    fn is_hopeless(&self) -> bool {
        let is_closed = |it: &Candidate| matches!(it.miss, Some(Miss::Unreachable(_)));
        self.servers.iter().all(Candidate::is_new)
            || (self.servers.iter().all(is_closed) && self.rejection().is_some())
    }

    fn rejection(&self) -> Option<CommandError> {
        self.servers.iter().find_map(|it| {
            let Some(Miss::Unreachable(ReachError::Dial(DialError::Rejected(why)))) = it.miss
            else {
                return None;
            };
            let address = it.address.clone();
            match why {
                Rejection::NotAdmin => Some(CommandError::Denied { address }),
                Rejection::OtherKind => Some(CommandError::Pair { address }),
                _ => None,
            }
        })
    }

    fn failure(&self) -> CommandError {
        if self.cluster.is_none() && self.servers.iter().any(Candidate::is_new) {
            return Refused::NoCluster.into();
        }
        let misses = self.servers.iter().map(|it| match &it.miss {
            Some(miss) => format!("{}: {miss}", it.address),
            None => format!("{}: no response", it.address),
        });
        let why = misses.collect::<Vec<_>>().join("; ");
        self.rejection().unwrap_or(CommandError::NoLeader(why))
    }
}

impl Candidate {
    fn new(address: &Addr) -> Self {
        Self {
            address: address.clone(),
            attempt_timeout: DIAL_TIMEOUT,
            miss: None,
        }
    }

    const fn is_new(&self) -> bool {
        matches!(self.miss, Some(Miss::Refused(Refused::NoCluster)))
    }
}
