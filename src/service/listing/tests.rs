//! The reader of a listing, against a model of a link and of a server of each version.

use std::cell::Cell;
use std::convert::Infallible;

use tokio::time::sleep_until;

use super::*;
use crate::inspect::samples::{lock, shared, unowned};

const MS: Duration = Duration::from_millis(1);

/// Reads 1,000 pages of one lock over a link with this round trip and this time for each page.
/// Returns the most pages in flight, and the longest that one took.
async fn read(round_trip: Duration, per_page: Duration) -> (usize, Duration) {
    let (in_flight, most) = (Cell::new(0), Cell::new(0));
    let (busy_until, longest) = (Cell::new(Instant::now()), Cell::new(Duration::ZERO));
    let ask = async |request| {
        let Request::Search(search) = request else {
            panic!("{request:?}");
        };
        let asked = Instant::now();
        in_flight.update(|it| it + 1);
        most.update(|it| it.max(in_flight.get()));
        busy_until.update(|it| it.max(asked) + per_page);
        sleep_until(busy_until.get() + round_trip).await;
        in_flight.update(|it| it - 1);
        longest.update(|it| it.max(asked.elapsed()));
        let shard = search.from.shard;
        let next = (shard + 1 < search.until.min(1_000)).then(|| Cursor {
            shard: shard + 1,
            after: None,
        });
        let locks = Vec::from_iter((shard < 1_000).then(|| unowned(&shard.to_string(), &[])));
        Ok::<_, Infallible>(Answer::Found(Page { locks, next }.into()))
    };
    let mut found = 0;
    let take = |locks: Vec<_>| {
        found += locks.len();
        ControlFlow::Continue(())
    };
    let search = Search::new("", Records::All);
    assert_eq!(find_locks(&ask, search, take).await, Ok(false));
    assert_eq!(found, 1_000);
    (most.get(), longest.get())
}

#[tokio::test(start_paused = true)]
async fn the_pages_in_flight_cover_the_round_trip_and_no_more() {
    for (round_trip, expected) in [(0, 1), (1, 1), (20, 20), (100, 64)] {
        let (most, _) = read(round_trip * MS, Duration::ZERO).await;
        assert_eq!(most, expected, "{round_trip} ms");
    }
}

#[tokio::test(start_paused = true)]
async fn pages_do_not_pile_up_on_a_slow_link() {
    // A page takes 90 ms at 1 Mbit/s.
    for round_trip in [10 * MS, 150 * MS] {
        let (_, longest) = read(round_trip, 90 * MS).await;
        // Beside its own time, 100 ms are tolerated. The window rounds that up to three pages.
        assert!(longest <= round_trip + 3 * 90 * MS, "{longest:?}");
    }
}

#[tokio::test]
async fn the_pages_of_an_older_server_are_filtered_and_completed() {
    let mut record = shared("job/.once/a", &[(1, 10)], &[]);
    record.entries[0].retained_for = Some(Duration::from_mins(1));
    let mut awaited = record.clone();
    awaited.name = "job/.once/b".parse().expect("a name");
    awaited.waiters = 1;
    let holders = [(1, 10), (2, 11), (3, 12), (4, 13), (5, 14)];
    let whole = [
        shared("crowd", &holders, &[]),
        awaited,
        lock("plain", &[(1, 10)], &[]),
    ];
    let ask = async |request: Request| {
        let request = request.for_version(19);
        if let Request::Show { name } = &request {
            let lock = whole.iter().find(|it| it.name == *name);
            return Ok(Answer::Lock(lock.expect("a listed lock").clone().into()));
        }
        assert!(matches!(request, Request::List { .. }), "{request:?}");
        let mut locks = [&whole[..], &[record.clone()]].concat();
        locks[0].entries.truncate(MAX_ENTRIES_LISTED);
        Ok::<_, Infallible>(Answer::Page(Page { locks, next: None }.into()))
    };
    let search = Search {
        is_whole: true,
        ..Search::new("", Records::Without)
    };
    let mut found = Vec::new();
    let take = |locks| {
        found.extend(locks);
        ControlFlow::Continue(())
    };
    assert_eq!(find_locks(&ask, search, take).await, Ok(false));
    assert_eq!(found, whole);
}

#[test]
fn a_lock_is_shown_again_if_entries_may_be_missing() {
    let four = [(1, 10), (2, 11), (3, 12), (4, 13)];
    assert!(shared("a", &four, &[]).may_be_truncated());
    assert!(!shared("a", &four[..3], &[5]).may_be_truncated());
    assert!(!unowned("a", &[1, 2, 3, 4]).may_be_truncated());
    let mut more_wait = lock("a", &[(1, 10)], &[2, 3, 4]);
    assert!(!more_wait.may_be_truncated());
    more_wait.waiters = 4;
    assert!(more_wait.may_be_truncated());
}
