//! `lockc jobs import`.
//!
//! The locks are back before the first record, so that a paused job cannot start while the records
//! are imported, or after an import that has failed among them.

mod item;
mod present;

use std::cell::Cell;
use std::collections::VecDeque;
use std::fmt::{Display, Write as _};
use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};

use futures::StreamExt as _;
use futures::stream::FuturesUnordered;

use self::item::{Item, Outcome};
use self::present::Present;
use super::options::ImportOptions;
use crate::escape::escaped;
use crate::exit::{Exit, complain};
use crate::lockc::lazy_client::{Failure, LazyClient};
use crate::lockc::print;
use crate::lockc::survey::{Wait, leading, survey};
use crate::saved::{Saved, SavedFile, SavedLocks, read_text};
use crate::text::counted;
use lockservice::clerk::{Clerk, Denial, Error, ServerStatus, Unavailable};
use lockservice::internals::config::CALLS_IN_FLIGHT;
use lockservice::internals::service::Window;
use lockservice::internals::user_file::FileKind;
use lockservice::types::LockName;

/// How many locks or records are imported at once from nearby. 64 share the round trips and the
/// writes to disk.
const IN_FLIGHT: usize = 64;

/// The time for each call at the full rate, which is 4,000 records a second with five calls each.
const CALL_INTERVAL: Duration = Duration::from_micros(50);

/// By which factor fewer items are in flight after a refusal, as by a quota of sessions.
const BACKOFF: usize = 8;

/// The import of all locks, or of all records.
pub(in crate::lockc) struct Stage<'a> {
    clerk: &'a Clerk,
    /// What messages call an item.
    noun: &'static str,
    pending: VecDeque<Item<'a>>,
    done: Vec<(Item<'a>, Outcome)>,
    /// How many items may be in flight.
    window: Cell<Window>,
}

pub(super) async fn import(client: &LazyClient, clerk: &Clerk, options: &ImportOptions) -> Exit {
    let (locks, records, most) = match read(client, options).await {
        Ok(contents) => contents,
        Err(problem) => {
            complain("lockc", &format!("{problem}; nothing was changed"));
            return Exit::Usage;
        }
    };
    if records.is_empty() && locks.is_empty() {
        complain("lockc", &"warning: the file has no record");
    }
    let mut locks = Stage::new(
        clerk,
        "lock",
        Item::locks(&locks, Instant::now()),
        IN_FLIGHT,
    );
    let mut records = Stage::of_records(clerk, &records, most);
    let mut result = locks.run().await;
    if result.is_ok() {
        result = records.run().await;
    }
    let exit = report_failures(&locks, &records, result);
    let mut summaries = vec![records.summary()];
    if locks.len() > 0 {
        summaries.insert(0, locks.summary());
    }
    match print(&(locks.lines() + &summaries.join("\n"))).await {
        Ok(()) => exit,
        Err(unwritten) => unwritten.end_after("lockc", &summaries.join("; ")),
    }
}

/// Returns what the options ask to import, and how many records may be in flight.
async fn read(
    client: &LazyClient,
    options: &ImportOptions,
) -> Result<(SavedLocks, Vec<Saved>, usize), String> {
    let (path, text) = read_text(FileKind::RECORDS, &options.file).map_err(|it| it.to_string())?;
    let refuse = |why: &dyn Display| format!("cannot import {}: {why}", path.display());
    let mut file = SavedFile::parse(&text).map_err(|error| refuse(&error))?;
    if options.locks && file.backup.is_none() {
        let why = "`--locks` needs a file of `lockc backup`, but this is an export or a listing: \
                   leave the option out to import its records";
        return Err(refuse(&why));
    }
    let reports = survey(&client.cluster, client.timeout, Wait::ForLeader).await;
    let leader = leading(&reports);
    let now = earlier_clock(leader).into();
    let most = leader.and_then(spare_sessions).unwrap_or(0);
    let locks = file.take_locks(now);
    let records = file.into_records(now).map_err(|error| refuse(&error))?;
    if options.records_only {
        Ok((SavedLocks::default(), records, most))
    } else if options.locks || locks.is_empty() {
        Ok((locks, records, most))
    } else {
        Err(refuse(&missing_option(&locks)))
    }
}

/// The earlier of this machine's time and the leader's. Too late a time would end records early.
fn earlier_clock(leader: Option<&ServerStatus>) -> SystemTime {
    let clock = leader.and_then(|status| status.clock);
    let own = SystemTime::now();
    clock.map_or(own, |clock| own.min(UNIX_EPOCH + clock))
}

/// How many sessions the import may take beyond the usual, as each record in flight has one. Other
/// clients fail at once at a limit, so it takes half of the room, and nothing of a quota.
fn spare_sessions(leader: &ServerStatus) -> Option<usize> {
    let room = leader.limits?.clients.checked_sub(leader.usage?.clients)?;
    let half = usize::try_from(room / 2).unwrap_or(usize::MAX);
    (!leader.has_session_quota).then_some(half)
}

fn missing_option(locks: &SavedLocks) -> String {
    let unowned = counted(locks.unowned.len() as u64, "unowned lock");
    let retained = counted(locks.retained.len() as u64, "retained lock");
    format!(
        "the backup has {unowned} and {retained}: add `--locks` to take them too, which pauses the \
         jobs that were paused, or `--records-only` to leave them out"
    )
}

/// Says on stderr what is missing, and returns the exit code.
fn report_failures(locks: &Stage<'_>, records: &Stage<'_>, result: Result<(), Error>) -> Exit {
    let mut exit = Exit::Yes;
    let in_use = "it is in use; repeat the import when it is free";
    let name_taken = "another lock has that name";
    let denied = "the access policy must allow `lock` and `look`";
    for (stage, outcome, code, why) in [
        (locks, Outcome::InUse, Exit::No, in_use),
        (records, Outcome::InUse, Exit::No, name_taken),
        (locks, Outcome::Denied, Exit::Denied, denied),
        (records, Outcome::Denied, Exit::Denied, denied),
    ] {
        if let Some(first) = stage.names(outcome).min() {
            let count = stage.counted(stage.names(outcome).count());
            let message = format!("{count} not imported, such as `{first}`: {why}");
            complain("lockc", &message);
            exit = code;
        }
    }
    if let Err(error) = result {
        exit = Failure::Clerk(error).report();
        let unfinished = [locks, records]
            .into_iter()
            .filter(|it| !it.pending.is_empty());
        let counts: Vec<_> = unfinished.map(|it| it.counted(it.pending.len())).collect();
        let advice = format!("{} may be missing: repeat the import", counts.join(" and "));
        complain("lockc", &advice);
    }
    exit
}

impl<'a> Stage<'a> {
    fn new(
        clerk: &'a Clerk,
        noun: &'static str,
        items: impl Iterator<Item = Item<'a>>,
        most: usize,
    ) -> Self {
        Self {
            clerk,
            noun,
            pending: items.collect(),
            done: Vec::new(),
            window: Window::new(IN_FLIGHT, most.min(CALLS_IN_FLIGHT), CALL_INTERVAL).into(),
        }
    }

    pub(in crate::lockc) fn of_records(
        clerk: &'a Clerk,
        records: &'a [Saved],
        most: usize,
    ) -> Self {
        Self::new(clerk, "record", records.iter().map(Item::Record), most)
    }

    pub(in crate::lockc) async fn run(&mut self) -> Result<(), Error> {
        let records = self.pending.iter().filter_map(|it| it.live_record());
        let present = Present::list(self.clerk, &records.collect::<Vec<_>>()).await?;
        let mut result = self.run_until_error(&present).await;
        while result.as_ref().is_err_and(is_overload) && self.window.get().size() > 1 {
            let size = self.window.get().size().div_ceil(BACKOFF);
            self.window.set(Window::new(size, size, CALL_INTERVAL));
            result = self.run_until_error(&present).await;
        }
        result
    }

    /// After an error it finishes the items in flight, so that it leaves no session behind.
    async fn run_until_error(&mut self, present: &Present) -> Result<(), Error> {
        let clerk = self.clerk;
        let window = &self.window;
        let mut running = FuturesUnordered::new();
        let mut result = Ok(());
        loop {
            while result.is_ok()
                && running.len() < window.get().size()
                && let Some(item) = self.pending.pop_front()
            {
                running.push(async move { (item, item.restore(clerk, present, window).await) });
            }
            let Some((item, outcome)) = running.next().await else {
                return result;
            };
            match outcome {
                Ok(outcome) => self.done.push((item, outcome)),
                Err(error) if lacks_right(&error) => self.done.push((item, Outcome::Denied)),
                Err(error) => {
                    self.pending.push_front(item);
                    result = result.and(Err(error));
                }
            }
        }
    }

    fn names(&self, outcome: Outcome) -> impl Iterator<Item = &LockName> {
        let matching = self.done.iter().filter(move |it| it.1 == outcome);
        matching.map(|it| it.0.name())
    }

    fn len(&self) -> usize {
        self.done.len() + self.pending.len()
    }

    fn counted(&self, count: usize) -> String {
        counted(count as u64, self.noun)
    }

    /// Returns a line for each item that is done, by name.
    fn lines(&self) -> String {
        let mut done: Vec<_> = self.done.iter().collect();
        done.sort_by_key(|it| it.0.name());
        let mut text = String::new();
        for (item, outcome) in done {
            let name = escaped(item.name().as_str());
            writeln!(text, "{} {outcome}: {name}", item.kind()).expect("a string takes it");
        }
        text
    }

    fn summary(&self) -> String {
        let count = |outcome| self.names(outcome).count();
        format!(
            "{}: {} imported, {} already present, {} expired",
            self.counted(self.len()),
            count(Outcome::Imported),
            count(Outcome::Present),
            count(Outcome::Expired),
        )
    }
}

/// Whether fewer items at once may succeed. An error without a reason is that of a session whose
/// lease has ended between two requests.
const fn is_overload(error: &Error) -> bool {
    use Unavailable::{Backlogged, Overloaded};
    matches!(
        error.unavailable(),
        None | Some(Overloaded { .. } | Backlogged { .. })
    )
}

const fn lacks_right(error: &Error) -> bool {
    matches!(
        error.unavailable(),
        Some(Unavailable::Denied(Denial::Lacks(_)))
    )
}
