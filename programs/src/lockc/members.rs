//! `lockc members`: initializes a cluster, and changes its members.

use std::str::FromStr;
use std::time::Duration;

use clap::{Args, Subcommand};
use serde::Serialize;

use super::{exit_after, print, print_either};
use crate::cluster::Cluster;
use crate::exit::{Exit, complain};
use crate::options;
use crate::view::table::{Column, table, terminal_width};
use lockservice::internals::administration::{
    self, CommandError, FormError, MemberInfo, Refused, Survey,
};
use lockservice::transport::{Addr, Servers};
use lockservice::types::{ClusterId, MemberId};

const AFTER_HELP: &str = "\
Exit codes:
  0    done
  1    refused
  69   no leader responded, or the outcome is unknown: the message says which
  77   access denied

After an unknown outcome, wait until `lockc members list` shows a leader, and
five election timeouts (by default 5 s) more, before you repeat the command.
Only `init` can be repeated at once.";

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
        ///
        /// The array `members` has these fields for each: `member`, its id; `address`, as it is
        /// advertised; `leads`; `votes`, which is false while a new member catches up; `answers`,
        /// whether it has answered the leader within the last second; `lag`, the log entries that
        /// it is behind, or null if that is unknown.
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
    /// Refused unless a majority of the remaining members respond and are not stopping.
    Remove {
        /// Its id or address, as `lockc members list` shows them
        member: Member,
    },
    /// Transfer leadership to a member
    Transfer {
        /// Its id or address, as `lockc members list` shows them
        member: Member,
    },
}

/// A member, as a command line names it.
#[derive(Debug, Clone)]
pub(super) enum Member {
    Id(MemberId),
    At(Addr),
}

impl FromStr for Member {
    type Err = &'static str;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        let member = text.parse().map(Self::Id);
        let member = member.or_else(|_| options::address(text).map(Self::At));
        member.map_err(|_| {
            "expected a member's id (eight hexadecimal digits) or its address (HOST:PORT), as \
             `lockc members list` shows them"
        })
    }
}

/// Returns the id of the only member at `address`.
fn member_at(address: Addr, members: &[MemberInfo]) -> Result<MemberId, Failure> {
    let found = members.iter().filter(|it| it.address == address);
    match found.collect::<Vec<_>>()[..] {
        [only] => Ok(only.member),
        ref found => {
            let all = members.iter();
            let all = all.map(|it| format!("{} at {}", it.member, it.address));
            Err(Failure::Address {
                address,
                found: found.len(),
                members: all.collect::<Vec<_>>().join(", "),
            })
        }
    }
}

/// Why a command was not carried out.
#[derive(Debug, thiserror::Error)]
enum Failure {
    #[error("a new cluster must have one, three or five members, but --servers lists {0}: {1}")]
    Count(usize, Servers),
    #[error(
        "expected one member at {address}, found {found}; nothing was changed. Name one by its id: \
         {members}"
    )]
    Address {
        address: Addr,
        found: usize,
        members: String,
    },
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
            Self::Address { .. } | Self::Form(_) | Self::Command(_) => Exit::No,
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
    let leader = for_leader(cluster, timeout);
    let id_of = async |member| match member {
        Member::Id(id) => Ok(id),
        Member::At(address) => member_at(address, &current_members(cluster, timeout).await?),
    };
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
        Command::Remove { member } => leader.remove(id_of(member).await?).await.map(Ok)?,
        Command::Transfer { member } => leader.transfer(id_of(member).await?).await.map(Ok)?,
    };
    Ok(exit_after(written, Exit::Yes))
}

/// Starts the timeout of a command.
pub(super) fn for_leader(cluster: &Cluster, timeout: Duration) -> administration::Command {
    administration::Command::new(&cluster.network, cluster.servers.addresses(), timeout)
}

/// Lists the members. The list of a leader without a majority may be outdated.
async fn current_members(cluster: &Cluster, timeout: Duration) -> Result<Vec<MemberInfo>, Failure> {
    let members = for_leader(cluster, timeout).list().await?;
    if members.iter().any(|member| member.leads) {
        return Ok(members);
    }
    Err(CommandError::NoLeader(Refused::Unfollowed.to_string()).into())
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
    let state = if exists {
        "these servers had that cluster already, and it keeps its locks and records"
    } else {
        "these servers were empty, so their cluster is new, and has no locks or records"
    };
    complain("lockc", &state);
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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_address_that_two_members_share_names_neither() {
        let at = |address: &str| Addr::Tcp(address.to_owned());
        let members = [(1, "a:1"), (2, "b:1"), (3, "b:1")].map(|(id, address)| MemberInfo {
            member: MemberId(id),
            address: at(address),
            leads: id == 1,
            votes: true,
            answers: true,
            lag: None,
        });
        assert_eq!(member_at(at("a:1"), &members).ok(), Some(MemberId(1)));
        let error = member_at(at("b:1"), &members).expect_err("ambiguous");
        assert!(error.to_string().contains("found 2"), "{error}");
    }
}
