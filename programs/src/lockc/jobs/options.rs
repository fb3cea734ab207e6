//! The command line of `lockc jobs`.

use std::path::PathBuf;
use std::time::Duration;

use clap::{Args, Subcommand};
use jiff::tz::TimeZone;

use crate::lockc::once_per::OncePer;
use crate::lockc::zone;
use crate::options;
use crate::view::locks::prefix;
use lockservice::types::LockName;

const EXAMPLES: &str = "\
Examples:
  lockc jobs --prefix reports/
  lockc jobs check reports/daily --once-per '0 3 * * *' --time-zone Europe/Berlin --grace 1h
  lockc jobs check reports/hourly --within 90m
  lockc jobs export > records.new && mv records.new \"records-$(date +%s).json\"
  lockc jobs import records-1798761600.json
  lockc jobs import backup-1798761600.json --locks

Keep the earlier exports: after the servers have lost their records, an export
succeeds too, and lists none. Import the last file from before the loss.";

const JSON: &str = "\
Print JSON

{ \"jobs\": [ { \"name\", \"last_success\": { \"record\", \"at\" }, \"running\", \"waiters\", \
\"queue\" } ] }. \"last_success\" also has \"key\", or \"period\" (its start) and \
\"period_seconds\"; \"session_name\" or else \"address\", if known; and \"retained_seconds\" until \
the record ends. Times are in seconds since 1970. \"running\" and \"queue\" list sessions, as \
\"holders\" of `ls` does. A job that `lockc lock` has paused has \"paused\": true";

/// The options of `lockc jobs`.
#[derive(Debug, Args)]
#[command(after_help = EXAMPLES)]
pub(in crate::lockc) struct JobsOptions {
    /// Only jobs with this name prefix
    #[arg(long, default_value = "", hide_default_value = true, value_parser = prefix)]
    pub(super) prefix: String,
    /// Print JSON
    #[arg(long, long_help = JSON)]
    pub(super) json: bool,
    #[command(subcommand)]
    pub(super) command: Option<JobsCommand>,
}

#[derive(Debug, Subcommand)]
pub(super) enum JobsCommand {
    /// Check that a job has succeeded on schedule, or recently
    ///
    /// Prints the success. Exit code 0 if there is one, by this machine's clock; 1 if not; 69 if no
    /// server answered; 77 without the right to `look` at the records.
    ///
    /// A success whose record has ended counts while the history has it, which a restart of the
    /// servers can end. To rule out a false alarm, let the job `--remember` for at least a period
    /// and the grace, or for the time of `--within`.
    Check(CheckOptions),
    /// Print the records of all jobs as JSON, for `import`
    ///
    /// If the servers fail meanwhile, it prints nothing. `lockc backup` saves the locks too.
    ///
    /// Exit code 0; 69 if no server answered; 77 without the right to `look` at every name, or at
    /// every name with the prefix.
    Export {
        /// Only records with this name prefix
        #[arg(long, default_value = "", hide_default_value = true, value_parser = prefix)]
        prefix: String,
    },
    /// Put saved records back, so that their jobs do not run again
    ///
    /// Each record keeps the time of its success, and ends when it would have ended. The output of
    /// `ls` has no date, so its records get the time that they had left. The import waits for no
    /// running job, and is safe to repeat.
    ///
    /// A backup that has unowned locks, such as the pauses of jobs, or retained locks needs
    /// `--locks` or `--records-only`.
    ///
    /// Exit code 0; 1 if a lock is in use, or another lock has the name of a record; 2 if the file
    /// is empty, cut off or invalid, or needs one of those options, and then nothing has changed;
    /// 69 if no server answered, or the servers are at a limit; 77 without the rights to `lock` and
    /// `look` at a record or lock.
    Import(ImportOptions),
}

/// The options of `lockc jobs import`.
#[derive(Debug, Args)]
pub(super) struct ImportOptions {
    /// A file of `lockc jobs export`, `lockc backup` or `lockc ls --json`, up to 256 MiB; `-` for
    /// stdin
    pub(super) file: PathBuf,
    /// Also take the unowned and retained locks of a backup, as after a loss of the state
    ///
    /// Takes them before the records, and prints a line for each. A job that was paused at the time
    /// of the backup is paused again. A retained lock ends when it would have ended.
    #[arg(long, conflicts_with = "records_only")]
    pub(super) locks: bool,
    /// Leave out the locks of a backup, so that no job gets paused
    #[arg(long)]
    pub(super) records_only: bool,
}

/// The options of `lockc jobs check`.
#[derive(Debug, Args)]
pub(super) struct CheckOptions {
    /// The name of the job
    #[arg(value_name = "NAME")]
    pub(super) job: LockName,
    /// The job's schedule or period, as `lockc run` has it: the last due run must have succeeded
    ///
    /// The success of a later run counts too, but that of an earlier run does not.
    #[arg(
        long,
        value_name = "PERIOD",
        value_parser = OncePer::parse,
        allow_hyphen_values = true,
        requires = "grace"
    )]
    pub(super) once_per: Option<OncePer>,
    /// Time zone of the schedule, such as Europe/Berlin; default: this machine's
    #[arg(long, value_name = "ZONE", value_parser = zone::named, requires = "once_per")]
    pub(super) time_zone: Option<TimeZone>,
    /// How long after the start of its period the success of a run is due
    ///
    /// With a schedule, a period starts at the scheduled time, but with `--once-per 1d` at 00:00
    /// UTC. If such a job starts at 03:00 UTC and takes less than an hour, it needs `--grace 4h`.
    #[arg(
        long,
        value_name = "DURATION",
        value_parser = options::span,
        allow_hyphen_values = true,
        requires = "once_per"
    )]
    pub(super) grace: Option<Duration>,
    /// Instead of --once-per: the greatest age of the last success, for whichever key or period
    #[arg(
        long,
        value_name = "DURATION",
        value_parser = options::span,
        allow_hyphen_values = true,
        required_unless_present = "once_per",
        conflicts_with_all = ["once_per", "time_zone", "grace"]
    )]
    pub(super) within: Option<Duration>,
}
