//! `lockc jobs import`.
//!
//! Only a *retained* record counts as present. An import that was killed may still hold a record
//! that ends with its lease, and the next import must not rely on that one.

use std::collections::VecDeque;
use std::path::Path;
use std::time::SystemTime;

use futures::StreamExt as _;
use futures::stream::FuturesUnordered;

use crate::exit::{Exit, complain};
use crate::lockc::lazy_client::Failure;
use crate::lockc::print;
use crate::records::Success;
use crate::saved::{Saved, SavedFile, read_text};
use crate::text::counted;
use lockservice::clerk::{Clerk, Denial, Error, Unavailable};
use lockservice::internals::user_file::FileKind;
use lockservice::types::LockName;

/// How many records are imported at once, each in a session. 64 share the round trips and the
/// writes to disk. After a refusal, as by a quota of sessions, the import uses the next number.
const IN_FLIGHT: [usize; 3] = [64, 8, 1];

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Outcome {
    Imported,
    Present,
    Expired,
    /// Another lock has the record's name.
    InUse,
    Denied,
}

struct Import<'a> {
    clerk: &'a Clerk,
    pending: VecDeque<&'a Saved>,
    done: Vec<(&'a LockName, Outcome)>,
}

pub(super) async fn import(clerk: &Clerk, path: &Path) -> Exit {
    let records = match read(path) {
        Ok(records) => records,
        Err(problem) => {
            complain("lockc", &format!("{problem}; nothing was changed"));
            return Exit::Usage;
        }
    };
    if records.is_empty() {
        complain("lockc", &"warning: the file has no record");
    }
    let mut import = Import {
        clerk,
        pending: records.iter().collect(),
        done: Vec::new(),
    };
    let result = import.run().await;
    let exit = import.report_failures(result);
    let summary = import.summary();
    match print(&summary).await {
        Ok(()) => exit,
        Err(unwritten) => unwritten.end_after("lockc", &summary),
    }
}

fn read(path: &Path) -> Result<Vec<Saved>, String> {
    let (path, text) = read_text(FileKind::RECORDS, path).map_err(|error| error.to_string())?;
    let invalid = |error| format!("cannot import {}: {error}", path.display());
    let file = SavedFile::parse(&text).map_err(invalid)?;
    if let Some(backup) = &file.backup
        && !(backup.unowned.is_empty() && backup.retained.is_empty())
    {
        let unowned = counted(backup.unowned.len() as u64, "unowned lock");
        let retained = counted(backup.retained.len() as u64, "retained lock");
        let warning = format!("warning: the import leaves out {unowned} and {retained}");
        complain("lockc", &warning);
    }
    file.into_records(SystemTime::now().into()).map_err(invalid)
}

impl Import<'_> {
    async fn run(&mut self) -> Result<(), Error> {
        let mut result = Ok(());
        for in_flight in IN_FLIGHT {
            result = self.run_until_error(in_flight).await;
            if !result.as_ref().is_err_and(is_overload) {
                break;
            }
        }
        result
    }

    /// After an error it finishes the records in flight, so that it leaves no session behind.
    async fn run_until_error(&mut self, in_flight: usize) -> Result<(), Error> {
        let clerk = self.clerk;
        let mut running = FuturesUnordered::new();
        let mut result = Ok(());
        loop {
            while result.is_ok()
                && running.len() < in_flight
                && let Some(saved) = self.pending.pop_front()
            {
                running.push(async move { (saved, restore(clerk, saved).await) });
            }
            let Some((saved, outcome)) = running.next().await else {
                return result;
            };
            let name = &saved.success.record;
            match outcome {
                Ok(outcome) => self.done.push((name, outcome)),
                Err(error) if lacks_right(&error) => self.done.push((name, Outcome::Denied)),
                Err(error) => {
                    self.pending.push_front(saved);
                    result = result.and(Err(error));
                }
            }
        }
    }

    fn names(&self, outcome: Outcome) -> impl Iterator<Item = &LockName> {
        let matching = self.done.iter().filter(move |it| it.1 == outcome);
        matching.map(|it| it.0)
    }

    fn summary(&self) -> String {
        let count = |outcome| self.names(outcome).count();
        format!(
            "{}: {} imported, {} already present, {} expired",
            counted((self.done.len() + self.pending.len()) as u64, "record"),
            count(Outcome::Imported),
            count(Outcome::Present),
            count(Outcome::Expired),
        )
    }

    /// Says on stderr which records are missing, and returns the exit code.
    fn report_failures(&self, result: Result<(), Error>) -> Exit {
        let mut exit = Exit::Yes;
        let denied = "the access policy must allow `lock` and `look`";
        for (outcome, code, why) in [
            (Outcome::InUse, Exit::No, "another lock has that name"),
            (Outcome::Denied, Exit::Denied, denied),
        ] {
            if let Some(first) = self.names(outcome).min() {
                let count = counted(self.names(outcome).count() as u64, "record");
                let message = format!("{count} not imported, such as `{first}`: {why}");
                complain("lockc", &message);
                exit = code;
            }
        }
        if let Err(error) = result {
            exit = Failure::Clerk(error).report();
            let count = counted(self.pending.len() as u64, "record");
            let advice = format!("{count} may be missing: repeat the import");
            complain("lockc", &advice);
        }
        exit
    }
}

async fn restore(clerk: &Clerk, Saved { success, lifetime }: &Saved) -> Result<Outcome, Error> {
    let Some(lifetime) = *lifetime else {
        return Ok(Outcome::Expired);
    };
    // A restored backup may have the record of an earlier success for the same key.
    let lock = clerk.show(&success.record).await?;
    if Success::retained(&lock).any(|it| it.at >= success.at) {
        return Ok(Outcome::Present);
    }
    let restored = clerk.restore_record(&success.record, lifetime, success.import_name());
    Ok(if restored.await? {
        Outcome::Imported
    } else {
        Outcome::InUse
    })
}

/// Whether fewer records at once may succeed. An error without a reason is that of a session whose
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
