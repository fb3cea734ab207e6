//! `lockc members`: begins a cluster of three or five servers, and changes its members.

use std::collections::BTreeSet;
use std::fmt;
use std::time::Duration;

use clap::{Args, Subcommand};
use serde::Serialize;
use tokio::time::{Instant, sleep, timeout_at};

use super::{exit_after, print, print_either};
use crate::cluster::Cluster;
use crate::exit::{Exit, complain};
use crate::options;
use crate::view::table::{Column, table, terminal_width};
use lockservice::administration::{self, Client, FormError, MemberInfo, Refused};
use lockservice::clerk::{self, MixedClusters};
use lockservice::rpc::{DialError, Rejection, unhurried};
use lockservice::transport::{Addr, Servers};
use lockservice::types::MemberId;

/// How long the servers may take to say which cluster they belong to.
const LOOK: Duration = Duration::from_secs(1);

/// How long to wait before a leader is looked for again.
const PAUSE: Duration = Duration::from_millis(100);

#[derive(Debug, Args)]
pub(in crate::lockc) struct MembersOptions {
    #[command(subcommand)]
    command: Command,
}

#[derive(Debug, Subcommand)]
enum Command {
    /// Begin a cluster of three or five servers
    ///
    /// Each was started by `lockd member`, with an empty data directory. Once is enough; when it
    /// was interrupted, it can be repeated. Repeat it also if the servers have moved and find each
    /// other no more, with their new addresses.
    Init,
    /// Show the members, as the leader sees them
    List {
        /// Print JSON
        #[arg(long)]
        json: bool,
    },
    /// Add a server that was started by `lockd member` with an empty data directory: prints its id
    ///
    /// Returns when it has caught up and has a vote. To replace a server, remove the old one first.
    Add {
        /// Where it listens
        #[arg(value_parser = options::address)]
        address: Addr,
    },
    /// Remove a member, for instance one that has lost its disk
    ///
    /// Refused when too few members that answer would be left.
    Remove {
        /// Its id, as `lockc members list` shows it
        member: MemberId,
    },
    /// Let another member lead, for instance before this one is stopped
    Transfer {
        /// Its id, as `lockc members list` shows it
        member: MemberId,
    },
}

/// Why a command was not carried out.
#[derive(Debug, thiserror::Error)]
enum Failure {
    #[error("a cluster has three or five members, and --servers names {0}: {1}")]
    Count(usize, Servers),
    #[error(transparent)]
    Form(#[from] FormError),
    #[error(transparent)]
    Refused(#[from] Refused),
    #[error(transparent)]
    Mixed(#[from] MixedClusters),
    #[error("{address}: {why}")]
    NoMembers { address: Addr, why: Rejection },
    #[error("access denied by {address}: {why}; nothing was changed")]
    Denied { address: Addr, why: Rejection },
    #[error("no member of {servers} that leads answered within {timeout}{why}")]
    NoLeader {
        servers: Servers,
        timeout: humantime::Duration,
        why: Why,
    },
}

/// What the last server that was asked said.
#[derive(Debug, Default)]
struct Why(Option<String>);

impl fmt::Display for Why {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.iter().try_for_each(|why| write!(f, ": {why}"))
    }
}

impl Failure {
    const fn exit(&self) -> Exit {
        match self {
            Self::Count(..) | Self::Mixed(_) => Exit::Usage,
            Self::Form(FormError::Unreachable { .. }) | Self::NoLeader { .. } => Exit::Unavailable,
            Self::Form(FormError::Denied { .. }) | Self::Denied { .. } => Exit::Denied,
            Self::Form(_) | Self::Refused(_) | Self::NoMembers { .. } => Exit::No,
        }
    }
}

pub(super) async fn run(cluster: Cluster, timeout: Duration, options: MembersOptions) -> Exit {
    let leader = Leader { cluster, timeout };
    match carry_out(&leader, options.command).await {
        Ok(exit) => exit,
        Err(failure) => {
            complain("lockc", &failure);
            failure.exit()
        }
    }
}

async fn carry_out(leader: &Leader, command: Command) -> Result<Exit, Failure> {
    let written = match command {
        Command::Init => {
            let addresses = leader.cluster.servers.addresses();
            if !matches!(addresses.len(), 3 | 5) {
                return Err(Failure::Count(
                    addresses.len(),
                    leader.cluster.servers.clone(),
                ));
            }
            let cluster = administration::form(&leader.cluster.network, addresses).await?;
            print(&format!("cluster {cluster} has begun")).await
        }
        Command::List { json } => {
            let ask = async |client: Client| client.members(unhurried()).await;
            let members = Members::new(leader.ask(ask).await?);
            let written = print_either(json, || members.json(), || members.table()).await;
            if !members.members.iter().any(|member| member.leads) {
                complain("lockc", &Refused::Unfollowed);
                return Ok(exit_after(written, Exit::Unavailable));
            }
            written
        }
        Command::Add { address } => {
            let ask = async |client: Client| client.add(unhurried(), address.clone()).await;
            print(&leader.ask(ask).await?.to_string()).await
        }
        Command::Remove { member } => {
            let ask = async |client: Client| client.remove(unhurried(), member).await;
            leader.ask(ask).await?;
            Ok(())
        }
        Command::Transfer { member } => {
            let ask = async |client: Client| client.transfer(unhurried(), member).await;
            leader.ask(ask).await?;
            Ok(())
        }
    };
    Ok(exit_after(written, Exit::Yes))
}

/// Finds the leader of a cluster.
struct Leader {
    cluster: Cluster,
    timeout: Duration,
}

impl Leader {
    /// Asks the leader. Looks for it until the timeout is over; then waits for its answer.
    async fn ask<T, E: fmt::Display>(
        &self,
        question: impl AsyncFn(Client) -> Result<Result<T, Refused>, E>,
    ) -> Result<T, Failure> {
        let deadline = Instant::now() + self.timeout;
        let Cluster { servers, network } = &self.cluster;
        let reports = clerk::status(network, servers, self.timeout.min(LOOK)).await;
        if let Some(mix) = clerk::mix(&reports) {
            return Err(mix.into());
        }
        let (mut why, mut unfollowed) = (Why::default(), None);
        let (mut new, mut has_begun) = (BTreeSet::new(), false);
        let mut addresses = self.cluster.servers.addresses().iter().cycle();
        let mut next = None;
        while Instant::now() < deadline {
            let address = next.take().or_else(|| addresses.next().cloned());
            let Some(address) = address else { break };
            let connecting = administration::connect(&self.cluster.network, &address);
            match timeout_at(deadline, connecting).await {
                Ok(Ok(client)) => match question(client).await {
                    Ok(Err(Refused::NotLeader { leader })) => {
                        has_begun = true;
                        next = leader;
                    }
                    // A new server may be listed where the one was that it replaces.
                    Ok(Err(Refused::NoCluster)) => {
                        new.insert(address);
                        if new.len() == self.cluster.servers.addresses().len() {
                            return Err(Refused::NoCluster.into());
                        }
                    }
                    // Another one may lead the others.
                    Ok(Err(Refused::Unfollowed)) => {
                        unfollowed = Some(format!("{address}: {}", Refused::Unfollowed));
                    }
                    Ok(answer) => return Ok(answer?),
                    Err(error) => why = Why(Some(format!("{address}: {error}"))),
                },
                // It will stay one.
                Ok(Err(DialError::Rejected(why @ Rejection::OtherKind))) => {
                    return Err(Failure::NoMembers { address, why });
                }
                Ok(Err(DialError::Rejected(why @ Rejection::NotAdmin))) => {
                    return Err(Failure::Denied { address, why });
                }
                Ok(Err(error)) => why = Why(Some(format!("{address}: {error}"))),
                Err(_) => break,
            }
            if next.is_none() {
                sleep(PAUSE).await;
            }
        }
        if !has_begun && !new.is_empty() {
            return Err(Refused::NoCluster.into());
        }
        Err(Failure::NoLeader {
            servers: self.cluster.servers.clone(),
            timeout: self.timeout.into(),
            why: Why(unfollowed.or(why.0)),
        })
    }
}

/// The members, as they are printed. Field names are a contract.
#[derive(Debug, Serialize)]
struct Members {
    members: Vec<MemberLine>,
}

#[derive(Debug, Serialize)]
struct MemberLine {
    member: String,
    address: String,
    leads: bool,
    votes: bool,
    answers: bool,
    lag: Option<u64>,
}

impl Members {
    fn new(members: Vec<MemberInfo>) -> Self {
        let line = |member: MemberInfo| MemberLine {
            member: member.member.to_string(),
            address: member.address.to_string(),
            leads: member.leads,
            votes: member.votes,
            answers: member.answers,
            lag: member.lag,
        };
        Self {
            members: members.into_iter().map(line).collect(),
        }
    }

    fn json(&self) -> serde_json::Result<String> {
        serde_json::to_string_pretty(self)
    }

    fn table(&self) -> String {
        let columns = [
            Column::Whole("MEMBER"),
            Column::Shrinks("ADDRESS"),
            Column::Whole("ROLE"),
            Column::Whole("ANSWERS"),
            Column::Whole("BEHIND"),
        ];
        let row = |member: &MemberLine| {
            let role = match (member.leads, member.votes) {
                (true, _) => "leader",
                (_, true) => "follower",
                _ => "learner",
            };
            vec![
                member.member.clone(),
                member.address.clone(),
                role.to_owned(),
                if member.answers { "yes" } else { "no" }.to_owned(),
                member
                    .lag
                    .map_or_else(|| "-".to_owned(), |lag| lag.to_string()),
            ]
        };
        let rows = self.members.iter().map(row).collect();
        table(&columns, rows, terminal_width())
    }
}
