//! Builds any variant of [`Request`], as a batch or a relay carries it.

use std::iter::successors;
use std::time::Duration;

use arbitrary::Arbitrary;
use lockservice::inspect::RunOutcome;
use lockservice::internals::service::{
    EntryChange, HistoryFilter, HistoryRequest, Position, Records, RunNote, RunNotes, ScanCursor,
    Scope, Search, Verb, WatchCursor, WatchRequest,
};
use lockservice::internals::types::LockPatterns;
use lockservice::protocol::{Cursor, Revision};
use lockservice::service::Request;
use lockservice::types::{ClientAddress, Seq, Token};
use xxhash_rust::xxh3::xxh3_64;

use super::message::{
    AnyCall, AnyName, AnyOp, AnyOptions, AnySeq, AnyTerms, AnyView, Known, encode, retention, value,
};

/// The choice of a variant, and the values from which each variant takes its fields.
#[derive(Debug, Arbitrary)]
pub(crate) struct AnyRequest {
    variant: u8,
    call: AnyCall,
    name: AnyName,
    acquired: AnySeq,
    options: AnyOptions,
    /// Chooses among the variants of a field, and whether an optional field is set.
    choice: u8,
    number: u32,
    op: AnyOp,
    view: AnyView,
    terms: AnyTerms,
    text: String,
}

impl AnyRequest {
    pub(crate) fn request(&self, known: &Known) -> Request {
        let first = Request::OpenSession {
            client: self.call.id(known).client,
            terms: self.terms.session(),
        };
        let mut all: Vec<_> = successors(Some(first), |it| self.after(it, known)).collect();
        let index = usize::from(self.variant) % all.len();
        let request = all.swap_remove(index);
        assert_eq!(
            usize::from(encode(&request)[0]),
            index,
            "a variant is left out"
        );
        request
    }

    /// Builds the variant that follows `previous`. A new variant does not compile without an arm
    /// here, and the arm before that one must build it.
    #[expect(clippy::too_many_lines, reason = "one arm for each variant")]
    fn after(&self, previous: &Request, known: &Known) -> Option<Request> {
        let id = self.call.id(known);
        let client = id.client;
        let session = id.session;
        let name = self.name.name();
        let acquired = Seq(self.acquired.value());
        let options = self.options.options();
        let since = Revision(self.acquired.value());
        let token = Token(self.op.number(known).0);
        let view = self.view.view(known);
        Some(match previous {
            Request::OpenSession { .. } => Request::Call {
                id,
                verb: [Verb::Lock, Verb::Unlock][usize::from(self.choice % 2)],
                name,
            },
            Request::Call { .. } => Request::Acquire { id, name, options },
            Request::Acquire { .. } => Request::Release { id, acquired },
            Request::Release { .. } => Request::Break {
                id,
                name,
                token,
                reason: self.text.clone(),
                address: self.optional(0, ClientAddress::new(&self.text)),
            },
            Request::Break { .. } => Request::Show { name },
            Request::Show { .. } => Request::List {
                prefix: self.text.clone(),
                from: self.cursor(),
                visible: self.visible(),
            },
            Request::List { .. } => Request::Poll {
                client,
                session,
                since,
                view,
            },
            Request::Poll { .. } => Request::KeepAlive { client, session },
            Request::KeepAlive { .. } => Request::CloseSession { client, session },
            Request::CloseSession { .. } => Request::Retain {
                id,
                acquired,
                retention: retention(self.number),
            },
            Request::Retain { .. } => Request::Holdings {
                client,
                session,
                from: acquired,
            },
            Request::Holdings { .. } => Request::FindEntry {
                client,
                session,
                name,
            },
            Request::FindEntry { .. } => Request::AcquireWith {
                id,
                name,
                options,
                attributes: self.options.attributes().into(),
            },
            Request::AcquireWith { .. } => Request::SetValue {
                id,
                acquired,
                value: value(self.number),
            },
            Request::SetValue { .. } => Request::ShowWithoutAttributes { name },
            Request::ShowWithoutAttributes { .. } => Request::Watch(Box::new(WatchRequest {
                scope: self.scope(),
                from: self.optional(2, self.watch_cursor(known)),
                hold: Duration::from_millis(self.number.into()),
            })),
            Request::Watch(_) => Request::LongPoll {
                client,
                session,
                since,
                view,
            },
            Request::LongPoll { .. } => Request::IsHeld { name },
            Request::IsHeld { .. } => Request::HeldName {
                client,
                session,
                acquired,
            },
            Request::HeldName { .. } => Request::History(self.history(known).into()),
            Request::History(_) => Request::CheckRecords,
            Request::CheckRecords => Request::AcquireEntry {
                client,
                session,
                name,
                options,
                attributes: self.options.attributes().into(),
            },
            Request::AcquireEntry { .. } => Request::ChangeEntry {
                id,
                name,
                acquired,
                change: self.change(),
            },
            Request::ChangeEntry { .. } => Request::Grants {
                client,
                session,
                from: acquired,
            },
            Request::Grants { .. } => Request::RaiseTokens {
                above: Token(self.acquired.value()),
            },
            Request::RaiseTokens { .. } => Request::IsRecorded { name },
            Request::IsRecorded { .. } => Request::Withdraw { id, acquired },
            Request::Withdraw { .. } => Request::Search(Box::new(Search {
                prefix: self.text.clone(),
                visible: self.visible(),
                from: self.cursor(),
                until: self.number.rotate_left(4),
                records: [Records::All, Records::Without, Records::Newest]
                    [usize::from(self.choice % 3)],
                is_whole: self.optional(2, ()).is_some(),
            })),
            Request::Search(_) => Request::NotedHistory(
                self.history(known).into(),
                [HistoryFilter::All, HistoryFilter::Jobs][usize::from(self.choice % 2)],
            ),
            Request::NotedHistory(..) => Request::NotedRelease {
                id,
                acquired,
                note: self.note(),
            },
            Request::NotedRelease { .. } => {
                let each = self.optional(1, RunNotes::Each([(acquired, self.note())].into()));
                let notes = each.unwrap_or_else(|| RunNotes::All(self.note())).into();
                Request::NotedClose {
                    client,
                    session,
                    notes,
                }
            }
            Request::NotedClose { .. } => return None,
        })
    }

    fn cursor(&self) -> Cursor {
        Cursor {
            shard: self.number,
            after: self.optional(0, self.name.name()),
        }
    }

    fn history(&self, known: &Known) -> HistoryRequest {
        HistoryRequest {
            scope: self.scope(),
            before: self.optional(2, self.position(known)),
            most: self.acquired.value(),
        }
    }

    /// Returns `value` if `choice` has this bit.
    fn optional<T>(&self, bit: u8, value: T) -> Option<T> {
        (self.choice >> bit & 1 == 1).then_some(value)
    }

    fn visible(&self) -> Option<LockPatterns> {
        let patterns = self.text.split(' ').filter_map(|it| it.parse().ok());
        self.optional(1, patterns.collect())
    }

    fn scope(&self) -> Scope {
        let prefix = Scope::Prefix {
            prefix: self.text.clone(),
            visible: self.visible(),
        };
        let name = self.optional(0, self.name.name());
        name.map_or(prefix, Scope::Holders)
    }

    fn position(&self, known: &Known) -> Position {
        Position {
            op: self.op.number(known),
            index: self.number,
        }
    }

    fn watch_cursor(&self, known: &Known) -> WatchCursor {
        let scan = ScanCursor {
            shard: self.number,
            entry: self.optional(4, (self.name.name(), self.op.number(known))),
        };
        WatchCursor {
            history: (known.cluster, self.view.view(known)),
            scope: xxh3_64(&encode(&self.scope())),
            next: self.position(known),
            scan: self.optional(3, scan),
        }
    }

    fn change(&self) -> EntryChange {
        match self.choice % 7 {
            0 => EntryChange::Release,
            1 => EntryChange::Withdraw,
            2 => EntryChange::SetValue(value(self.number)),
            3 => EntryChange::Retain(retention(self.number)),
            6 => EntryChange::NotedRelease(self.note()),
            other => EntryChange::Decline { is_own: other == 4 },
        }
    }

    fn note(&self) -> RunNote {
        let outcomes = [RunOutcome::Succeeded, RunOutcome::ExitCode(self.choice)];
        RunNote {
            outcome: outcomes[usize::from(self.choice % 2)],
            is_job: self.optional(2, ()).is_some(),
        }
    }
}
