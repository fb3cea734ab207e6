//! Collects the status of the given servers, and of the members that they advertise.

use std::time::Duration;

use futures::StreamExt as _;
use futures::stream::FuturesUnordered;
use tokio::time::{Instant, timeout_at};

use crate::cluster::Cluster;
use crate::recheck::{needs_recheck, recheck};
use lockservice::clerk::{AttemptError, ServerReport, ServerStatus, status_at};
use lockservice::internals::clerk::advertised;
use lockservice::transport::Addr;
use lockservice::types::ServerId;

/// How long [`Wait::Briefly`] waits after the first reply, beyond twice the time that it took.
/// 2 s: a member that is 300 ms away needs four round trips with TLS.
const GRACE: Duration = Duration::from_secs(2);

/// How often to dial an address that may be a load balancer, to meet each member behind it. With
/// 32 random choices, one of three members is missed less than once in 100,000 surveys.
const MAX_BALANCED_DIALS: usize = 32;

/// How long to wait for silent servers once another one has replied.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Wait {
    WholeTimeout,
    Briefly,
    /// Like `Briefly`, but not at all once the leader has replied.
    ForLeader,
}

/// Returns a report for each given server, in order, and then for each other member. For a single
/// address, returns the members in their own order.
pub(super) async fn survey(cluster: &Cluster, timeout: Duration, wait: Wait) -> Vec<ServerReport> {
    let ask = |addr: Addr| async move {
        let status = status_at(&cluster.network, &addr, timeout).await;
        (addr, status)
    };
    let mut survey = Survey {
        given: cluster.servers.addresses(),
        discovers: !cluster.options.no_discovery,
        replies: Vec::new(),
    };
    let mut asked = survey.given.to_vec();
    let mut running: FuturesUnordered<_> = asked.iter().cloned().map(ask).collect();
    let begun = Instant::now();
    let mut deadline = begun + timeout;
    while let Ok(Some((addr, status))) = timeout_at(deadline, running.next()).await {
        if let Ok(status) = &status {
            if wait != Wait::WholeTimeout {
                deadline = deadline.min(Instant::now() + begun.elapsed() * 2 + GRACE);
            }
            let may_balance =
                matches!(survey.given, [only] if *only == addr) && !is_at(status, &addr);
            if may_balance && survey.replies.len() < MAX_BALANCED_DIALS {
                running.push(ask(addr.clone()));
            }
        }
        if wait == Wait::ForLeader && status.as_ref().is_ok_and(ServerStatus::executes_requests) {
            return vec![ServerReport::new(ServerId::A, addr, status)];
        }
        survey.replies.push((addr, status));
        let mut missing = survey.rows();
        missing.retain(|addr| survey.status_of(addr).is_err());
        if missing.is_empty() {
            break;
        }
        missing.retain(|addr| !asked.contains(addr));
        running.extend(missing.iter().cloned().map(ask));
        asked.extend(missing);
    }
    let ids = (0..).map_while(|index| ServerId::at(index).ok());
    let report = |(id, addr)| {
        let status = survey.status_of(&addr).cloned();
        ServerReport::new(id, addr, status)
    };
    let mut reports: Vec<_> = ids.zip(survey.rows()).map(report).collect();
    if needs_recheck(&reports) {
        recheck(&cluster.network, &mut reports, timeout.min(GRACE)).await;
    }
    reports
}

/// The status of the leader. If that has not replied, the one of the server that knows the most.
pub(super) fn leading(reports: &[ServerReport]) -> Option<&ServerStatus> {
    let servers = reports.iter().filter_map(|it| it.status.as_ref().ok());
    let servers = servers.filter(|it| it.displaced_by.is_none());
    servers.max_by_key(|it| (it.executes_requests(), it.highest_token))
}

struct Survey<'a> {
    given: &'a [Addr],
    discovers: bool,
    /// The replies, each with the address that was dialed, in the order of arrival.
    replies: Vec<(Addr, Result<ServerStatus, AttemptError>)>,
}

impl Survey<'_> {
    /// The replies, except those of other clusters: from here, an advertised address may lead to
    /// any server.
    fn trusted(&self) -> impl Iterator<Item = (&Addr, &ServerStatus)> {
        let replies = self.replies.iter();
        let all = replies.filter_map(|(addr, status)| Some((addr, status.as_ref().ok()?)));
        let given = all.clone().filter(|(addr, _)| self.given.contains(addr));
        let ours: Vec<_> = given.map(|(_, status)| status.cluster).collect();
        all.filter(move |(_, status)| status.cluster.is_none() || ours.contains(&status.cluster))
    }

    /// The members, according to the server that has applied the most.
    fn members(&self) -> Vec<Addr> {
        let lists = self.trusted().filter_map(|(from, status)| {
            let members = advertised(status, from, self.given.len());
            let progress = (status.cluster.is_some(), status.member.map(|it| it.applied));
            (self.discovers && !members.is_empty()).then_some((progress, members))
        });
        lists.max().map_or_else(Vec::new, |(_, members)| members)
    }

    /// The addresses to report on.
    fn rows(&self) -> Vec<Addr> {
        let mut members = self.members();
        let is_given = |member: &Addr| {
            let leads_there = |given| self.status_of(given).is_ok_and(|it| is_at(it, member));
            self.given.contains(member) || self.given.iter().any(leads_there)
        };
        if self.given.len() == 1 && members.iter().any(is_given) {
            return members;
        }
        members.retain(|member| !is_given(member));
        [self.given, &members].concat()
    }

    /// The status of the server that was dialed at `addr`, or else of the one that advertises it.
    fn status_of(&self, addr: &Addr) -> Result<&ServerStatus, AttemptError> {
        let dialed = self.trusted().find(|(from, _)| *from == addr);
        let advertising = || self.trusted().find(|(_, status)| is_at(status, addr));
        let found = dialed.or_else(|| advertising().filter(|_| !self.given.contains(addr)));
        match (found, self.replies.iter().find(|(from, _)| from == addr)) {
            (Some((_, status)), _) => Ok(status),
            (None, Some((_, Ok(_)))) => Err(AttemptError::NotAMember),
            (None, Some((_, Err(error)))) => Err(error.clone()),
            (None, None) => Err(AttemptError::NoAnswer),
        }
    }
}

/// Whether the server advertises `addr` as its own.
fn is_at(status: &ServerStatus, addr: &Addr) -> bool {
    status.address == addr.to_string()
}

#[cfg(test)]
mod tests {
    use std::future::pending;
    use std::sync::Arc;

    use super::*;
    use crate::cluster::ClientOptions;
    use lockservice::server::Server;
    use lockservice::transport::{MemoryNetwork, Servers};

    #[tokio::test(start_paused = true)]
    async fn a_server_that_hangs_costs_the_grace_or_the_whole_timeout() {
        let cluster = Cluster {
            servers: Servers::new("memory:a", "memory:b").expect("a pair"),
            network: Arc::new(MemoryNetwork::new()),
            options: ClientOptions {
                session_name: None,
                no_discovery: false,
            },
        };
        let bind = async |id| {
            let builder = Server::builder(cluster.servers.clone(), id);
            builder
                .network(cluster.network.clone())
                .bind()
                .await
                .expect("it is free")
        };
        let _hung = bind(ServerId::A).await;
        tokio::spawn(bind(ServerId::B).await.run(pending()));
        let timeout = Duration::from_secs(30);
        for (wait, expected) in [(Wait::Briefly, GRACE), (Wait::WholeTimeout, timeout)] {
            let begun = Instant::now();
            let reports = survey(&cluster, timeout, wait).await;
            assert!(reports[0].status.is_err() && reports[1].status.is_ok());
            assert_eq!(begun.elapsed().as_secs(), expected.as_secs());
        }
    }
}
