//! The command line of `lockc jobs`.

use std::path::PathBuf;
use std::time::Duration;

use clap::{Args, Subcommand};
use jiff::tz::TimeZone;

use crate::lockc::once_per::OncePer;
use crate::lockc::zone;
use crate::options;
use crate::view::locks::prefix;
use lockservice::internals::record::possible_jobs;
use lockservice::internals::service::Pause;
use lockservice::types::{LockName, Retention};

const EXAMPLES: &str = "\
Examples:
  lockc jobs --prefix reports/
  lockc jobs check reports/daily --once-per '0 3 * * *' --time-zone Europe/Berlin --grace 1h
  lockc jobs check reports/hourly --within 90m
  lockc jobs check --failing
  lockc jobs pause reports/daily --reason 'new schema'
  lockc jobs resume reports/daily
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
\"holders\" of `ls` does. A paused job has \"paused\": true, and unless `lockc lock` has \
paused it, the holder \"paused_by\".

\"last_run\" is a grant, as `history` prints it. The run has failed unless its \"outcome\" is \
\"succeeded\". Runs before \"runs_since\" may be missing.

\"without_success\" is a second list beside \"jobs\", of those that have no \"last_success\"";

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
    /// Prints the success, or why there is none: the job is paused, has failed or is still running,
    /// or no run was seen. Exit code 0 if there is a success, by this machine's clock; 1 if not; 69
    /// if no server answered; 77 without the right to `look` at the records.
    ///
    /// A success whose record has ended counts while the history has it, which a restart of the
    /// servers can end. To rule out a false alarm, let the job `--remember` for at least a period
    /// and the grace, or for the time of `--within`.
    Check(CheckOptions),
    /// Keep a job from running, or anybody from taking a lock, until `resume`
    ///
    /// It queues like any holder, so it first waits for the runs that have begun or wait. The pause
    /// outlasts this command, failovers and the restart of a cluster.
    ///
    /// Exit code 0; 1 if the name is paused already, or was held for longer than --wait; 69 if no
    /// server answered, or one is too old for a pause without --for; 77 without the right to
    /// `lock`.
    Pause(PauseOptions),
    /// Resume a paused job
    ///
    /// It also frees an unowned lock, such as that of `lockd restore --pause`. It never ends a run,
    /// or the retention of `--at-least`.
    ///
    /// Exit code 0; 1 if the name is not paused; 69 if no server answered; 77 without the rights to
    /// `look` and `break`, or for an unowned lock, to `look` and `lock`.
    Resume {
        /// The name of the job or lock
        name: LockName,
    },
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

/// The options of `lockc jobs pause`.
#[derive(Debug, Args)]
pub(super) struct PauseOptions {
    /// The name of the job or lock
    #[arg(value_parser = pausable)]
    pub(super) name: LockName,
    /// Why, for those who find it paused: up to 900 bytes
    #[arg(long, value_name = "TEXT", value_parser = reason)]
    pub(super) reason: String,
    /// End the pause by itself after this time, at most a day
    #[arg(
        long = "for",
        value_name = "DURATION",
        value_parser = pause_time,
        allow_hyphen_values = true
    )]
    pub(super) time: Option<Duration>,
    /// Fail if the pause cannot begin within this time; default: no limit
    #[arg(
        short,
        long,
        value_name = "DURATION",
        value_parser = options::span,
        allow_hyphen_values = true
    )]
    pub(super) wait: Option<Duration>,
}

/// A retained lock with the name of a record would count as a success.
fn pausable(text: &str) -> Result<LockName, String> {
    let name = text.parse::<LockName>().map_err(|it| it.to_string())?;
    if let Some(job) = possible_jobs(&name).next() {
        return Err(format!(
            "this is the name of a record: pause its job, `{job}`"
        ));
    }
    Ok(name)
}

fn reason(text: &str) -> Result<String, String> {
    let most = Pause::MAX_REASON_BYTES;
    match text.trim() {
        "" => Err("the reason must not be empty".to_owned()),
        text if text.len() > most => Err(format!(
            "the reason must be at most {most} bytes, but has {}",
            text.len()
        )),
        text => Ok(text.to_owned()),
    }
}

fn pause_time(text: &str) -> Result<Duration, String> {
    let time = options::span(text).map_err(|it| it.to_string())?;
    let problem = "it must be from a second to a day; without --for, a pause lasts until `resume`";
    let is_valid = (Duration::from_secs(1)..=Retention::MAX).contains(&time);
    is_valid.then_some(time).ok_or_else(|| problem.to_owned())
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
    #[arg(value_name = "NAME", required_unless_present = "failing")]
    pub(super) job: Option<LockName>,
    /// Instead of NAME: print each job whose last run has failed, and exit with 1 if there is one
    ///
    /// A run also fails if it is stopped, reaches --at-most, or loses its lock. Each server keeps
    /// the runs in memory, so the alarm can end when one that has restarted leads. It does not
    /// notice a job that nobody starts, nor one that this client may not `look` at. While a server
    /// is of 0.17.0, it exits with 69 instead of 0.
    #[arg(long, conflicts_with_all = ["job", "once_per", "time_zone", "grace", "within"])]
    pub(super) failing: bool,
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
        required_unless_present_any = ["once_per", "failing"],
        conflicts_with_all = ["once_per", "time_zone", "grace"]
    )]
    pub(super) within: Option<Duration>,
}
