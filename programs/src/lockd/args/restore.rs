//! The command line of `lockd restore`.

use std::path::PathBuf;
use std::time::Duration;

use clap::Args;

use super::MemberArgs;
use crate::options;
use lockservice::types::LockName;

const EXAMPLES: &str = "\
Examples:
  lockd restore backup.json --dry-run                       verify a backup
  lockd restore --config lockd.toml backup.json --wait 10s  from a backup
  lockd restore --config lockd.toml old/a old/b --wait 10s  from members' data

First stop all servers of the old cluster, and keep the lost ones from
returning. The clients may keep running. Restore only one server, as its user.
If a majority still serves, replace the lost member instead.

Exit codes:
  0    the server can start
  2    invalid command line, configuration or source; nothing was changed
  69   an old server still answers, or the data directory cannot be filled";

/// The options of `lockd restore`.
#[derive(Debug, Args)]
#[command(after_help = EXAMPLES)]
pub(in crate::lockd) struct RestoreArgs {
    /// A file of `lockc backup` or `lockc jobs export`, or data directories of stopped members
    ///
    /// `-` is stdin. Of several directories, the most up-to-date one counts, so those of a majority
    /// lose nothing. No source is changed.
    #[arg(value_name = "SOURCE", required = true)]
    pub(in crate::lockd) sources: Vec<PathBuf>,
    /// How long the old holders get to stop: the longest lease in use
    ///
    /// A restore requires this option. The default lease is 10s for a client library and `lockc
    /// run`, 30s for an HTTP session, and 10m for a ticket.
    ///
    /// A lock that a data directory shows with a longer lease stays retained for that lease. A file
    /// shows no lease, and a member that lagged may not know the newest holders.
    #[arg(
        long,
        value_name = "DURATION",
        value_parser = options::duration,
        allow_hyphen_values = true
    )]
    pub(in crate::lockd) wait: Option<Duration>,
    /// Hold this lock until `lockc jobs resume`, in place of what the source has under its name
    ///
    /// For a job that may have run since the source, or a lock whose lease is longer than --wait.
    /// Repeat the option for several names.
    #[arg(long, value_name = "NAME")]
    pub(in crate::lockd) pause: Vec<LockName>,
    /// Only verify the source, and print its cluster, its date and what it has
    ///
    /// It needs no other option.
    #[arg(long)]
    pub(in crate::lockd) dry_run: bool,
    #[command(flatten)]
    pub(super) member: MemberArgs,
}
