//! The command line of `lockc jobs`.

use std::path::PathBuf;
use std::time::Duration;

use clap::{Args, Subcommand};

use crate::options;
use crate::view::locks::prefix;
use lockservice::types::LockName;

const EXAMPLES: &str = "\
Examples:
  lockc jobs --prefix reports/
  lockc jobs check reports/hourly --within 90m
  lockc jobs export > records.json
  lockc jobs import records.json";

const JSON: &str = "\
Print JSON

{ \"jobs\": [ { \"name\", \"last_success\": { \"record\", \"at\" }, \"running\", \"waiters\", \
\"queue\" } ] }. \"last_success\" also has \"key\", or \"period\" (its start) and \
\"period_seconds\"; \"session_name\" or else \"address\", if known; and \"retained_seconds\" until \
the record ends. Times are in seconds since 1970. \"running\" and \"queue\" list sessions, as \
\"holders\" of `ls` does";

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
    /// Check that a job has succeeded recently
    ///
    /// Prints the last success. Exit code 0 if it is within the given time, by this machine's
    /// clock; 1 if not; 69 if no server answered; 77 without the right to `look` at the records.
    ///
    /// A success whose record has ended counts while the history has it, which a restart of the
    /// servers can end. To rule out a false alarm, let the job `--remember` for at least this time.
    Check {
        /// The name of the job
        #[arg(value_name = "NAME")]
        job: LockName,
        /// The greatest age of the last success
        #[arg(
            long,
            value_name = "DURATION",
            value_parser = options::span,
            allow_hyphen_values = true
        )]
        within: Duration,
    },
    /// Print the records of all jobs as JSON, for `import`
    ///
    /// Under an access policy, it has only the records that this client may `look` at. If the
    /// servers fail meanwhile, it prints nothing.
    Export,
    /// Put saved records back, so that their jobs do not run again
    ///
    /// Each record keeps the time of its success, and ends when it would have ended. The output of
    /// `ls` has no date, so its records get the time that they had left. The import waits for no
    /// running job, and is safe to repeat.
    ///
    /// Exit code 0; 1 if another lock has the name of a record; 2 if the file is empty, cut off or
    /// invalid, and then nothing has changed; 69 if no server answered, or the servers are at a
    /// limit; 77 without the rights to `lock` and `look` at a record.
    Import {
        /// The output of `lockc jobs export` or `lockc ls --json`, up to 256 MiB; `-` for stdin
        file: PathBuf,
    },
}
