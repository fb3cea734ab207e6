//! `lockc members`: initializes a cluster, and changes its members.

use std::time::Duration;

use clap::{Args, Subcommand};
use serde::Serialize;

use super::{exit_after, print, print_either};
use crate::cluster::Cluster;
use crate::exit::{Exit, complain};
use crate::options;
use crate::view::table::{Column, table, terminal_width};
use lockservice::administration::{self, CommandError, FormError, MemberInfo, Refused, Survey};
use lockservice::transport::{Addr, Servers};
use lockservice::types::{ClusterId, MemberId};

const AFTER_HELP: &str = "\
Exit codes:
  0    done
  1    refused
  69   no leader responded, or the outcome is unknown: the message says which,
       and it is safe to repeat the command
  77   access denied";

#[derive(Debug, Args)]
#[command(after_help = AFTER_HELP)]
pub(in crate::lockc) struct MembersOptions {
    #[command(subcommand)]
    command: Command,
}

#[derive(Debug, Subcommand)]
enum Command {
    /// Initialize a cluster of one, three or five servers
    ///
    /// Each server of --servers must run `lockd member` with an empty data directory. It is safe to
    /// repeat. On an existing cluster, it tells the listed members each other's current addresses.
    Init,
    /// Show the members, as the leader sees them
    List {
        /// Print JSON
        #[arg(long)]
        json: bool,
    },
    /// Add a server that runs `lockd member` with an empty data directory, and print its id
    ///
    /// Returns when it has caught up and has a vote; --timeout does not run while it is catching
    /// up. To replace a server, remove the old one first.
    Add {
        /// Its address
        #[arg(value_parser = options::address)]
        address: Addr,
    },
    /// Remove a member, for instance one that has lost its disk
    ///
    /// Refused unless a majority of the remaining members respond.
    Remove {
        /// Its id, as `lockc members list` shows it
        member: MemberId,
    },
    /// Transfer leadership to a member
    Transfer {
        /// Its id, as `lockc members list` shows it
        member: MemberId,
    },
}

/// Why a command was not carried out.
#[derive(Debug, thiserror::Error)]
enum Failure {
    #[error("a new cluster must have one, three or five members, but --servers lists {0}: {1}")]
    Count(usize, Servers),
    #[error(transparent)]
    Form(#[from] FormError),
    #[error(transparent)]
    Command(#[from] CommandError),
}

impl Failure {
    const fn exit(&self) -> Exit {
        match self {
            Self::Count(..) | Self::Command(CommandError::Mixed { .. }) => Exit::Usage,
            Self::Form(FormError::Unreachable { .. } | FormError::Interrupted { .. })
            | Self::Command(CommandError::NoLeader(_) | CommandError::Unknown(_)) => {
                Exit::Unavailable
            }
            Self::Form(FormError::Denied { .. }) | Self::Command(CommandError::Denied { .. }) => {
                Exit::Denied
            }
            Self::Form(_) | Self::Command(_) => Exit::No,
        }
    }
}

pub(super) async fn run(cluster: Cluster, timeout: Duration, options: MembersOptions) -> Exit {
    match carry_out(&cluster, timeout, options.command).await {
        Ok(exit) => exit,
        Err(failure) => {
            complain("lockc", &failure);
            failure.exit()
        }
    }
}

async fn carry_out(
    cluster: &Cluster,
    timeout: Duration,
    command: Command,
) -> Result<Exit, Failure> {
    let leader =
        administration::Command::new(&cluster.network, cluster.servers.addresses(), timeout);
    let written = match command {
        Command::Init => {
            print(&format!(
                "cluster {} has begun",
                init(cluster, timeout).await?
            ))
            .await
        }
        Command::List { json } => {
            let members = Members::new(leader.list().await?);
            let written = print_either(json, || members.json(), || members.table()).await;
            if !members.members.iter().any(|member| member.leads) {
                complain("lockc", &Refused::Unfollowed);
                return Ok(exit_after(written, Exit::Unavailable));
            }
            written
        }
        Command::Add { address } => print(&leader.add(&address).await?.to_string()).await,
        Command::Remove { member } => leader.remove(member).await.map(Ok)?,
        Command::Transfer { member } => leader.transfer(member).await.map(Ok)?,
    };
    Ok(exit_after(written, Exit::Yes))
}

async fn init(cluster: &Cluster, timeout: Duration) -> Result<ClusterId, Failure> {
    let addresses = cluster.servers.addresses();
    let survey = Survey::of(&cluster.network, addresses, timeout).await;
    // An existing cluster can have any size.
    let exists = survey.as_ref().is_ok_and(|it| !it.is_new());
    if !exists && !matches!(addresses.len(), 1 | 3 | 5) {
        return Err(Failure::Count(addresses.len(), cluster.servers.clone()));
    }
    let id = survey?.form().await?;
    if !exists && addresses.len() == 1 {
        complain(
            "lockc",
            &"a cluster of one tolerates no failure: grow it with `lockc members add`",
        );
    }
    Ok(id)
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
