use std::time::Duration;

use super::*;
use crate::machine::tests::{ALICE, name};
use crate::machine::{Command, Outcome};
use crate::service::{AcquireOptions, Acquired, CallId, RunOutcome};
use crate::types::{Lease, Retention, Seq, ServerId};

const START: UnixTime = UnixTime(1_000);

/// What a server has with 64 MiB of memory, and with the least that it accepts.
const SMALL: u64 = 832 * 1024;
const SMALLEST: u64 = 192 * 1024;

/// A machine with a history, and one client.
struct World {
    machine: Machine,
    next: u64,
}

impl World {
    fn new(bytes: u64) -> Self {
        let machine = Machine::default();
        let next = 0;
        let mut world = Self { machine, next };
        world.keep(bytes, None);
        world.at(START.0);
        world
    }

    fn keep(&mut self, bytes: u64, logs_after: Option<OpNumber>) -> Unlogged {
        let settings = HistorySettings { bytes, logs_after };
        self.machine.keep_history(settings, START)
    }

    fn apply(&mut self, command: &Command) -> Outcome {
        self.machine.apply(command, ServerId::A)
    }

    fn at(&mut self, time: u64) {
        let time = UnixTime(time);
        self.apply(&Command::Clock { time });
    }

    fn open(&mut self) -> SessionId {
        let terms = Lease::new(Lease::MIN).ok().map(SessionTerms::nameless);
        let client = ALICE;
        self.apply(&Command::OpenSession { client, terms });
        SessionId(self.machine.op().0)
    }

    fn id(&mut self, session: SessionId) -> CallId {
        self.next += 1;
        CallId {
            client: ALICE,
            session,
            seq: Seq(self.next),
            first_incomplete: Seq(self.next),
        }
    }

    /// Returns the call, and its token unless it waits.
    fn acquire(&mut self, session: SessionId, lock: &str) -> (Seq, Option<Token>) {
        let id = self.id(session);
        let name = name(lock);
        let mode = LockMode::Exclusive;
        let waits = true;
        let options = AcquireOptions { mode, waits };
        match self.apply(&Command::Acquire { id, name, options }) {
            Outcome::Acquired(Acquired::Granted(token)) => (id.seq, Some(token)),
            _ => (id.seq, None),
        }
    }

    fn release(&mut self, session: SessionId, acquired: Seq) {
        let id = self.id(session);
        self.apply(&Command::Release {
            id,
            acquired,
            note: None,
        });
    }

    /// Acquires and releases each of the locks.
    fn run(&mut self, locks: impl IntoIterator<Item = impl AsRef<str>>) {
        let session = self.open();
        for lock in locks {
            let (acquired, _) = self.acquire(session, lock.as_ref());
            self.release(session, acquired);
        }
    }

    /// Reads all pages. Returns the grants, the oldest first, and since when they are complete.
    fn read(&self, prefix: &str) -> (Vec<EndedGrant>, u64) {
        self.read_filtered(prefix, HistoryFilter::All)
    }

    fn read_filtered(&self, prefix: &str, filter: HistoryFilter) -> (Vec<EndedGrant>, u64) {
        let prefix = prefix.to_owned();
        let visible = None;
        let mut request = HistoryRequest {
            scope: Scope::Prefix { prefix, visible },
            before: None,
            most: u64::MAX,
        };
        let mut grants = Vec::new();
        loop {
            let page = self.machine.history(&request, filter);
            let bytes = postcard::to_vec(&page).expect("it encodes").len();
            assert!(bytes < crate::config::MAX_PAYLOAD_BYTES, "{bytes}");
            grants.extend(page.grants);
            request.before = page.next;
            if page.next.is_none() {
                grants.reverse();
                return (grants, page.complete_since.0);
            }
        }
    }

    fn grants(&self) -> &Grants {
        self.machine.history.0.as_deref().expect("it is kept")
    }

    /// The memory that the history has reserved, or pins.
    fn bytes(&self) -> u64 {
        let it = self.grants();
        let queues = [&it.recent, &it.families, &it.rare].map(Queue::bytes);
        (queues.iter().sum::<usize>() + it.queued.len() * WAITER_BYTES) as u64
    }
}

#[test]
fn each_grant_is_recorded_once_with_its_end_and_its_times() {
    let mut world = World::new(SMALL);
    let [first, second, third, impatient] = [(); 4].map(|()| world.open());
    let (acquired, _) = world.acquire(first, "a");
    world.at(1_002);
    world.acquire(second, "a");
    let (gives_up, _) = world.acquire(impatient, "a");
    world.release(impatient, gives_up);
    world.at(1_007);
    world.release(first, acquired);
    world.at(1_010);
    let session = second;
    let seen = Seq(3);
    world.apply(&Command::Expire { session, seen });

    let token = world.acquire(third, "a").1.expect("it is free");
    let id = world.id(first);
    let name = name("a");
    let note = Some(BreakNote::new(&"é".repeat(600), None).into());
    let command = Command::Break {
        id,
        name,
        token,
        note,
    };
    world.apply(&command);
    world.apply(&command);
    world.acquire(third, "a");
    let client = ALICE;
    let session = third;
    world.apply(&Command::CloseSession {
        client,
        session,
        notes: None,
    });

    let (grants, complete_since) = world.read("a");
    let row = |it: &EndedGrant| {
        let waited = it.waited.map(|it| it.as_secs());
        let held = it.held().as_secs();
        (it.session, it.end, waited, held, it.contended)
    };
    let expected = [
        (first, GrantEnd::Released, Some(0), 7, true),
        (second, GrantEnd::Expired, Some(5), 3, false),
        (third, GrantEnd::Broken, Some(0), 0, false),
        (third, GrantEnd::Released, Some(0), 0, false),
    ];
    assert_eq!(grants.iter().map(row).collect::<Vec<_>>(), expected);
    assert_eq!(grants[2].reason, Some("é".repeat(512)));
    assert_eq!((grants[2].token, complete_since), (token, START.0));
    assert!(world.grants().queued.is_empty());
}

#[test]
fn a_retained_grant_ends_with_its_retention_or_by_a_break() {
    let mut world = World::new(SMALL);
    let session = world.open();
    let [kept, broken] = ["kept", "broken"].map(|lock| {
        let (acquired, token) = world.acquire(session, lock);
        let retention = Retention::new(Duration::from_secs(9)).expect("a retention");
        let id = world.id(session);
        world.apply(&Command::Retain {
            id,
            acquired,
            retention,
        });
        token.expect("it is free")
    });
    let client = ALICE;
    world.apply(&Command::CloseSession {
        client,
        session,
        notes: None,
    });
    assert_eq!(world.read("").0, []);

    world.at(1_009);
    let left = Retention::new(Duration::ZERO).expect("a retention");
    world.apply(&Command::Elapse { token: kept, left });
    let breaker = world.open();
    let id = world.id(breaker);
    world.apply(&Command::Break {
        id,
        name: name("broken"),
        token: broken,
        note: None,
    });
    let rows = world.read("").0.into_iter();
    let rows: Vec<_> = rows.map(|it| (it.session, it.end, it.until.0)).collect();
    let expected = [GrantEnd::RetentionEnded, GrantEnd::Broken].map(|end| (session, end, 1_009));
    assert_eq!(rows, expected);
}

#[test]
fn neither_a_busy_lock_nor_a_stream_of_names_displaces_a_rare_grant() {
    let uuid = |n: u32| format!("{:032x}", xxhash_rust::xxh3::xxh3_128(&n.to_le_bytes()));
    let letters = |n: u32| uuid(n).replace(char::is_numeric, "x");
    let floods: [&dyn Fn(u32) -> String; 11] = [
        &|n| format!("tenant{}/{}", n % 50, letters(n)),
        &|n| format!("tenant{n}/job"),
        &|n| format!("{}/{}", n % 50, letters(n)),
        &|n| format!("{}-{n:03}", letters(n).replace('x', "a")),
        &|n| format!("x1y{}/job", uuid(n)),
        &|_| "jobs/busy".to_owned(),
        &|n| format!("jobs/busy/{}", n % 5),
        &|n| format!("jobs/{n}"),
        &uuid,
        &|n| format!("users/{}", letters(n)),
        &|n| format!("long/{n:01000}"),
    ];
    for (index, flood) in floods.into_iter().enumerate() {
        let mut world = World::new(SMALLEST);
        let rare = ["jobs/nightly", "db1/backup", "s3-sync", "k8s/upgrade"];
        world.run(rare);
        world.at(2_000);
        world.run((0..2_000).map(flood));
        for name in rare {
            assert_eq!(world.read(name).0.len(), 1, "{name} in flood {index}");
        }
        let (all, complete_since) = world.read("");
        assert_eq!(all.last().map(|it| &it.name), Some(&name(&flood(1_999))));
        assert!(all.is_sorted_by_key(|it| it.token), "flood {index}");
        assert_eq!(complete_since, 2_001, "flood {index}");
        assert!(world.bytes() <= SMALLEST / 16 * 15, "flood {index}");
    }
}

#[test]
fn a_busy_lock_displaces_no_large_family_and_keeps_its_own_last_grants() {
    let mut world = World::new(SMALL);
    world.run((0..200).map(|n| format!("jobs/{n}")));
    world.at(2_000);
    world.run(vec!["jobs/busy"; 2_000]);
    world.run(vec!["other"; 2_000]);
    let count = |prefix| world.read(prefix).0.len();
    assert_eq!((count("jobs/"), count("jobs/busy")), (216, 16));
    let complete_since = ["jobs/1", "jobs/", "jobs/busy", "x"].map(|it| world.read(it).1);
    assert_eq!(complete_since, [1_000, 2_001, 2_001, 1_000]);
}

#[test]
fn names_stay_whole_where_their_ring_and_its_offsets_wrap_around() {
    let mut world = World::new(SMALLEST);
    let grants = world.machine.history.0.as_mut().expect("it is kept");
    grants.recent.pretend_to_have_removed(u32::MAX - 30_000);
    let names: Vec<_> = (0..600)
        .map(|n| format!("{n}{}", "é".repeat(n % 97)))
        .collect();
    for (end, step) in (1..).zip(names.chunks(50)) {
        world.run(step.iter().cloned());
        let (grants, _) = world.read("");
        let last = grants.iter().rev().take(80).map(|it| it.name.as_str());
        assert!(last.eq(names[..50 * end].iter().rev().take(80)));
    }
}

#[test]
fn recent_grants_leave_in_batches_of_a_bounded_size() {
    for (bytes, batch) in [(SMALL, 32..40), (32 << 20, MAX_BATCH..MAX_BATCH + 1)] {
        let mut world = World::new(bytes);
        let most = world.grants().recent.max_len();
        world.run(vec!["a"; most + 1]);
        let left = most + 1 - world.grants().recent.len();
        assert!(batch.contains(&left), "{left} of {most}");
    }
}

#[test]
fn a_restricted_reader_learns_nothing_of_other_locks() {
    let mut world = World::new(SMALLEST);
    world.run(["open"]);
    world.run(vec!["secret"; 500]);
    let page = |prefix: &str| {
        let visible = Some(["open".parse().expect("a pattern")].into_iter().collect());
        let prefix = prefix.to_owned();
        world.machine.history(
            &HistoryRequest {
                scope: Scope::Prefix { prefix, visible },
                before: None,
                most: u64::MAX,
            },
            HistoryFilter::All,
        )
    };
    assert_eq!(page("").grants.len(), 1);
    assert_eq!(page("secr"), page("guess"));
}

#[test]
fn a_snapshot_leaves_a_gap_and_unknown_waits() {
    let mut world = World::new(SMALL);
    world.run(["before"]);
    let mut ahead = World {
        machine: world.machine.clone(),
        next: world.next,
    };
    ahead.at(1_500);
    ahead.run(["missed"]);
    let session = ahead.open();
    let (acquired, _) = ahead.acquire(session, "across");
    assert_eq!(ahead.read(""), (vec![], 1_501), "a clone has no history");
    world.machine.replace_state(ahead.machine);
    world.next = ahead.next;
    world.release(session, acquired);

    let (grants, complete_since) = world.read("");
    let rows = grants.iter().map(|it| (it.name.as_str(), it.waited));
    let expected = [("before", Some(Duration::ZERO)), ("across", None)];
    assert_eq!((rows.collect(), complete_since), (expected.to_vec(), 1_501));
}

#[test]
fn waits_beyond_their_memory_are_unknown_and_not_zero() {
    let mut world = World::new(SMALLEST);
    let session = world.open();
    let most = world.grants().max_queued;
    let calls: Vec<_> = (0..most + 2).map(|_| world.acquire(session, "a")).collect();
    assert_eq!(world.grants().queued.len(), most);
    world.at(1_003);
    for (acquired, _) in calls {
        world.release(session, acquired);
    }
    let waits = world.read("a").0.into_iter().rev().map(|it| it.waited);
    let waits: Vec<_> = waits.take(2).collect();
    assert_eq!(waits, [None, Some(Duration::from_secs(3))]);
}

#[test]
fn the_log_gets_each_new_grant_once_whatever_its_date() {
    let mut world = World::new(0);
    // The first run below takes three commands (open, acquire, release), which the log skips.
    let after = Some(OpNumber(world.machine.op().0 + 3));
    world.keep(0, after);
    world.run(["replayed"]);
    world.at(7);
    world.run(["new"]);
    let Unlogged { grants, has_gap } = world.keep(0, after);
    assert!(grants.iter().map(|it| it.name.as_str()).eq(["new"]));
    assert!(!has_gap);
    assert_eq!(world.keep(0, after).grants, []);
    assert_eq!(world.read("").0, [], "it has no memory for them");
}

#[test]
fn a_clock_that_was_ahead_leaves_no_horizon_in_the_future() {
    let mut world = World::new(SMALLEST);
    world.at(9_000);
    world.run(["busy"]);
    world.at(2_000);
    world.run(vec!["busy"; 500]);
    assert_eq!(world.read("busy").1, 2_001);
}

#[test]
fn a_page_visits_a_bounded_number_of_grants() {
    let mut world = World::new(16 << 20);
    world.run(["rare"]);
    world.run(vec!["busy"; MAX_VISITED]);
    let page = world.machine.history(
        &HistoryRequest {
            scope: Scope::Holders(name("rare")),
            before: None,
            most: 1,
        },
        HistoryFilter::All,
    );
    assert!(page.grants.is_empty() && page.next.is_some());
    assert_eq!(world.read("rare").0.len(), 1);
}

#[test]
fn a_history_that_begins_late_reports_its_gap_once_the_wall_clock_has_passed_it() {
    let mut world = World::new(0);
    world.at(1_500);
    world.run(["missed"]);
    assert!(world.keep(SMALL, Some(OpNumber(0))).has_gap);
    world.at(1_200);
    assert_eq!(world.read("").1, 1_201);
    let settings = HistorySettings {
        bytes: SMALL,
        logs_after: None,
    };
    world.machine.keep_history(settings, UnixTime(2_000));
    assert_eq!(world.read("").1, 1_501);
}

#[test]
fn a_history_that_replays_every_command_is_complete_since_its_first_grant() {
    let mut world = World::new(SMALL);
    world.at(7);
    world.run(["replayed"]);
    assert_eq!(world.read("").1, 7);
}

#[test]
fn the_log_can_begin_after_the_history() {
    let mut world = World::new(SMALL);
    let after = Some(world.machine.op());
    world.keep(SMALL, after);
    world.run(["new"]);
    assert_eq!(world.keep(SMALL, after).grants.len(), 1);
}

#[test]
fn a_snapshot_leaves_no_waiter_of_the_old_state_behind() {
    let mut world = World::new(SMALL);
    let session = world.open();
    world.acquire(session, "a");
    world.acquire(session, "a");
    assert_eq!(world.grants().queued.len(), 1);
    world.machine.replace_state(Machine::default());
    assert!(world.grants().queued.is_empty());
}

#[test]
fn the_history_of_jobs_has_the_last_ended_record_of_each_and_nothing_else() {
    let mut world = World::new(SMALL);
    let session = world.open();
    let mut tokens = Vec::new();
    for lock in ["a/.once/1", "a/.once/2", "a/.once/3", "b/.once/1", "spaced"] {
        let (acquired, token) = world.acquire(session, lock);
        let retention = Retention::new(Duration::from_mins(1)).expect("a retention");
        let id = world.id(session);
        world.apply(&Command::Retain {
            id,
            acquired,
            retention,
        });
        world.release(session, acquired);
        tokens.push(token.expect("it is free"));
    }
    // The last success of `a` is not the last of its records to end.
    for index in [0, 2, 1, 3, 4] {
        let (token, left) = (tokens[index], Retention::ZERO);
        world.apply(&Command::Elapse { token, left });
    }
    world.run(["a", "c/.once/failed"]);
    let (grants, _) = world.read_filtered("", HistoryFilter::Jobs);
    let names: Vec<_> = grants.iter().map(|it| it.name.as_str()).collect();
    assert_eq!(names, ["a/.once/3", "a/.once/2", "b/.once/1"]);
}

#[test]
fn the_history_of_jobs_has_the_last_reported_run_and_the_last_lost_grant_of_each_name() {
    let mut world = World::new(SMALL);
    for (is_job, code) in [(true, 1), (true, 2), (false, 3)] {
        let session = world.open();
        world.acquire(session, "a");
        let seen = world.machine.session(session).expect("it is open").next_seq;
        world.apply(&Command::Expire { session, seen });
        let session = world.open();
        let (acquired, _) = world.acquire(session, "a");
        let id = world.id(session);
        let outcome = RunOutcome::ExitCode(code);
        let note = Some(RunNote { outcome, is_job });
        world.apply(&Command::Release { id, acquired, note });
    }
    let (grants, _) = world.read_filtered("", HistoryFilter::Jobs);
    let ends: Vec<_> = grants.iter().map(|it| (it.end, it.outcome)).collect();
    let run = (GrantEnd::Released, Some(RunOutcome::ExitCode(2)));
    assert_eq!(ends, [run, (GrantEnd::Expired, None)]);
}
