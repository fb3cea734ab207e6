//! The command line of `lockd restore`.

use std::path::PathBuf;
use std::time::Duration;

use clap::Args;

use super::MemberArgs;
use crate::options;

const EXAMPLES: &str = "\
Examples:
  lockd restore --config lockd.toml backup.json --dry-run   what the file has
  lockd restore --config lockd.toml backup.json --wait 10s  from a backup
  lockd restore --config lockd.toml old/a old/b --wait 10s  from members' data

First stop all servers of the old cluster, and keep the lost ones from
returning. The clients may keep running. Run it as the server's user.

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
    /// How long the old holders get to end: the longest lease in use, by default 10s; required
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
    /// Only print the source's date, and what it has
    #[arg(long)]
    pub(in crate::lockd) dry_run: bool,
    #[command(flatten)]
    pub(super) member: MemberArgs,
}
