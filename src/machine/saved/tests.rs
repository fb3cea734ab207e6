use std::collections::BTreeSet;

use super::*;
use crate::machine::Outcome;
use crate::service::{AcquireOptions, Acquired, CallId, Pause, Records, Search, Verb};

const DATE: UnixTime = UnixTime(1_000_000);
const CLUSTER: ClusterId = ClusterId(7);
const WAIT: Duration = Duration::from_secs(10);

fn name(text: &str) -> LockName {
    text.parse().unwrap()
}

fn open(machine: &mut Machine, lease_seconds: u64, inside: Option<SessionId>) -> CallId {
    let client = ClientId::from_u128(machine.op().0.into());
    let terms = SessionTerms {
        lease: Lease::new(Duration::from_secs(lease_seconds)).unwrap(),
        name: None,
        inside,
        address: None,
    };
    let terms = Some(terms.into());
    let Outcome::Opened(session) = machine.apply(&Command::OpenSession { client, terms }, ISSUER)
    else {
        panic!("no session");
    };
    CallId {
        client,
        session,
        seq: Seq(0),
        first_incomplete: Seq(0),
    }
}

/// Lets a new session with this lease take the lock, or wait for it.
fn acquire(machine: &mut Machine, lock: &str, lease_seconds: u64) -> (CallId, Outcome) {
    let id = open(machine, lease_seconds, None);
    let options = AcquireOptions {
        mode: LockMode::Exclusive,
        waits: true,
    };
    let name = name(lock);
    let outcome = machine.apply(&Command::Acquire { id, name, options }, ISSUER);
    (id, outcome)
}

fn retain(machine: &mut Machine, first: CallId, seconds: u64) {
    let retain = Command::Retain {
        id: CallId {
            seq: Seq(1),
            ..first
        },
        acquired: first.seq,
        retention: Retention::new(Duration::from_secs(seconds)).unwrap(),
    };
    assert_eq!(machine.apply(&retain, ISSUER), Outcome::Call(true));
}

fn saved(machine: Machine) -> SavedState {
    let countdowns = Countdowns {
        others: DATE,
        ..Countdowns::default()
    };
    SavedState::of(machine, DATE, countdowns)
}

fn restored(state: SavedState, age: u64) -> Machine {
    state.into_machine(CLUSTER, UnixTime(DATE.0 + age), WAIT, &[])
}

/// For how many seconds a lock is still retained.
fn left(machine: &Machine, lock: &str) -> Option<u64> {
    let shown = machine.show(&name(lock));
    let holder = shown.holders().next()?;
    assert!(holder.is_left, "{holder:?}");
    Some(holder.retained_for.unwrap().as_secs())
}

fn next_token(machine: &mut Machine) -> u64 {
    match acquire(machine, "fenced", 10).1 {
        Outcome::Acquired(Acquired::Granted(token)) => token.0,
        other => panic!("{other:?}"),
    }
}

#[test]
fn no_session_comes_back_and_only_a_lease_beyond_the_wait_retains_its_lock() {
    let mut machine = Machine::new(OpNumber(100));
    let (short, _) = acquire(&mut machine, "short", 10);
    acquire(&mut machine, "short", 3_600);
    acquire(&mut machine, "ticket", 11);
    let (outer, _) = acquire(&mut machine, "outer", 10);
    open(&mut machine, 60, Some(outer.session));
    let (longer, _) = acquire(&mut machine, "longer", 60);
    retain(&mut machine, longer, 1_000);
    let (shorter, _) = acquire(&mut machine, "shorter", 60);
    retain(&mut machine, shorter, 20);
    let lock = Command::Call {
        id: CallId {
            seq: Seq(1),
            ..short
        },
        verb: Verb::Lock,
        name: name("pause"),
    };
    machine.apply(&lock, ISSUER);

    let machine = restored(saved(machine), 101);
    assert_eq!((machine.clients(), machine.waiters()), (0, 0));
    assert_eq!(machine.cluster(), CLUSTER);
    assert_eq!(
        ["short", "ticket", "outer", "longer", "shorter"].map(|it| left(&machine, it)),
        [None, Some(11), Some(60), Some(900), Some(60)]
    );
    assert!(machine.show(&name("pause")).is_unowned);
}

#[test]
fn a_waiter_for_a_retention_that_has_ended_retains_nothing() {
    let mut machine = Machine::new(OpNumber(100));
    let (holder, _) = acquire(&mut machine, "job", 10);
    retain(&mut machine, holder, 5);
    let CallId {
        client, session, ..
    } = holder;
    machine.apply(
        &Command::CloseSession {
            client,
            session,
            notes: None,
        },
        ISSUER,
    );
    acquire(&mut machine, "job", 3_600);
    assert_eq!(restored(saved(machine), 100).locks(), 0);
}

#[test]
fn a_record_ends_when_it_would_have_ended_and_never_earlier() {
    const WEEKS: u64 = 14 * 86_400;
    let lifetime = |seconds| Lifetime::new(Duration::from_secs(seconds)).unwrap();
    let records = [
        ("a/.once/minute", lifetime(60)),
        ("a/.once/weeks", lifetime(WEEKS)),
        ("a/.once/forever", Lifetime::FOREVER),
    ];
    let forever = Some(Lifetime::FOREVER.duration().as_secs());
    for (age, expected) in [
        (0, [Some(60), Some(WEEKS), forever]),
        (60, [Some(1), Some(WEEKS - 59), forever]),
        (61, [None, Some(WEEKS - 60), forever]),
        (u64::from(u32::MAX), [None, None, forever]),
    ] {
        let mut state = SavedState::new(DATE, Token(0));
        for (record, lifetime) in records {
            let holder = SavedHolder::of_record(name(record), UnixTime(5), lifetime);
            state.add_retained(holder).unwrap();
        }
        let machine = restored(state, age);
        assert_eq!(records.map(|(it, _)| left(&machine, it)), expected);
        let shown = machine.show(&name("a/.once/forever"));
        assert_eq!(shown.entries[0].since, Some(UnixTime(5)));
    }
}

#[test]
fn only_a_pause_without_a_time_survives_a_restore_of_any_age() {
    for (is_endless, expected) in [
        (true, Some(Lifetime::FOREVER.duration().as_secs())),
        (false, None),
    ] {
        let pause = Pause {
            since: UnixTime(5),
            is_endless,
            reason: "why",
        };
        let mut holder = SavedHolder::of_record(name("job"), UnixTime(5), Lifetime::FOREVER);
        holder.mode = LockMode::Exclusive;
        holder.attributes.value = pause.value().parse().ok();
        let mut state = SavedState::new(DATE, Token(0));
        state.add_retained(holder).unwrap();
        assert_eq!(left(&restored(state, u32::MAX.into()), "job"), expected);
    }
}

#[test]
fn tokens_rise_above_the_state_the_clock_and_what_may_have_been_granted_since() {
    const RAISED: u64 = 2_500_000_000_000_000;
    let restored = |highest, start| {
        let state = SavedState::new(DATE, Token(highest));
        next_token(&mut state.into_machine(CLUSTER, start, WAIT, &[]))
    };
    let clock_behind = UnixTime(1);
    assert!(restored(RAISED, clock_behind) > RAISED);
    assert!(restored(Token::MAX_RAISED.0 + 9, clock_behind) > Token::MAX_RAISED.0 + 9);
    assert!(restored(0, DATE) > DATE.0 * 1_000_000);
    assert!(restored(RAISED, UnixTime(DATE.0 + 60)) > RAISED + 60_000_000);
    assert!(restored(RAISED, UnixTime(u64::MAX)) < 1 << 53);
}

#[test]
fn the_tokens_of_an_old_state_follow_the_clock_afterwards() {
    let machine = restored(saved(Machine::new(OpNumber(100))), 0);
    assert!(machine.tokens_follow_clock());
}

#[test]
fn holders_that_exclude_each_other_are_refused() {
    let mut state = SavedState::new(DATE, Token(0));
    let record = |lock| SavedHolder::of_record(name(lock), DATE, Lifetime::DAY);
    state.add_unowned(name("a")).unwrap();
    assert_eq!(
        state.add_retained(record("a")),
        Err(HolderConflict(name("a")))
    );
    state.add_retained(record("b/.once/k")).unwrap();
    state.add_retained(record("b/.once/k")).unwrap();
    assert!(state.add_unowned(name("b/.once/k")).is_err());
    let expected = SavedContents {
        records: 2,
        unowned: 1,
        retained: 0,
    };
    assert_eq!(state.contents(), expected);
    assert_eq!(state.highest_token(), Token(0));
}

/// Reads all pages. Returns the names, and the number of pages.
fn listed(machine: &Machine, records: Records) -> (BTreeSet<String>, usize) {
    let mut search = Search::new("", records);
    let mut names = BTreeSet::new();
    for pages in 1.. {
        let page = machine.list(&search);
        names.extend(page.locks.iter().map(|it| it.name.to_string()));
        match page.next {
            Some(next) => search.from = next,
            None => return (names, pages),
        }
    }
    unreachable!("a listing ends")
}

#[test]
fn a_listing_leaves_out_all_records_or_the_older_ones_unless_they_are_in_use() {
    let mut state = SavedState::new(DATE, Token(0));
    let mut add = |record: &str, imported: Option<u64>| {
        let holder = SavedHolder {
            session_name: imported.map(|at| record::import_name(UnixTime(at), None)),
            ..SavedHolder::of_record(name(record), DATE, Lifetime::DAY)
        };
        state.add_retained(holder).unwrap();
    };
    for job in 0..300 {
        add(&format!("{job}/.once/new"), Some(2));
        add(&format!("{job}/.once/old"), Some(1));
    }
    let kinds = [
        "a/.once/k",
        "a/.once/2031-04-05T01:00:00.000Z",
        "a/.once-per/5s/10",
    ];
    for record in ["a/.once/awaited", "a/.once/j"].iter().chain(&kinds) {
        add(record, None);
    }
    let mut machine = restored(state, 0);
    acquire(&mut machine, "a/.once/awaited", 10);
    acquire(&mut machine, "a/.once/unfinished", 10);
    let in_use = ["a/.once/awaited", "a/.once/unfinished"].map(str::to_owned);
    assert_eq!(
        listed(&machine, Records::Without),
        (in_use.clone().into(), 1)
    );

    let (newest, pages) = listed(&machine, Records::Newest);
    let of_jobs = (0..300).map(|job| format!("{job}/.once/new"));
    let needed: BTreeSet<_> = of_jobs
        .chain(in_use)
        .chain(kinds.map(str::to_owned))
        .collect();
    assert!(pages > 1 && newest.is_superset(&needed), "{pages}");

    let of_a = machine.list(&Search::new("a/", Records::Newest)).locks;
    assert_eq!(of_a.len(), 5, "{of_a:?}");
    assert_eq!(listed(&machine, Records::All).0.len(), 606);
}
