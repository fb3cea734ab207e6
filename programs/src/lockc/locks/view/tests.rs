use serde_json::{Value, json};

use super::*;
use crate::view::locks::{Listing, LockView};
use lockservice::internals::inspect::{free, lock, permits, shared, unowned};
use lockservice::types::SessionName;

const CLIENT_1: &str = "00000001";
const CLIENT_2: &str = "00000002";

fn words(line: &str) -> Vec<&str> {
    line.split_whitespace().collect()
}

#[test]
fn the_json_of_a_lock_tells_holders_and_the_queue_in_its_order() {
    let json = LockView::whole(&lock("a", &[(1, 10)], &[3, 2]));
    let json: Value = serde_json::to_value(&json).expect("it encodes");
    assert_eq!(json["name"], "a");
    assert_eq!(json["state"], "owned");
    assert_eq!(
        json["holders"],
        json!([{
            "client": CLIENT_1, "session": 1, "mode": "exclusive", "token": 10, "since": 10
        }])
    );
    assert_eq!(json["waiters"], 2);
    assert_eq!(json["queue"][0]["session"], 3);
    assert_eq!(
        json["queue"][1],
        json!({ "client": CLIENT_2, "session": 2, "mode": "exclusive" })
    );
}

#[test]
fn the_json_of_a_listing_leaves_the_queues_out() {
    let locks = [lock("a", &[(1, 10)], &[2]), unowned("b", &[])];
    let json = serde_json::to_value(Listing::new(&locks)).expect("it encodes");
    assert_eq!(json["locks"][0].get("queue"), None);
    assert_eq!(
        json["locks"][1],
        json!({ "name": "b", "state": "plain", "holders": [], "waiters": 0 })
    );
}

#[test]
fn the_json_of_a_permit_tells_how_many_there_are() {
    let json = LockView::new(&permits("a", 3, &[(1, 10)], &[]));
    let json: Value = serde_json::to_value(&json).expect("it encodes");
    assert_eq!(
        json["holders"],
        json!([{
            "client": CLIENT_1, "session": 1, "mode": "permits", "permits": 3,
            "token": 10, "since": 10
        }])
    );
}

#[test]
fn a_pool_is_shown_with_the_permits_in_use() {
    let mut pool = permits("a", 4, &[(1, 10), (2, 11)], &[3]);
    pool.entries[1].weight = 3;
    assert_eq!(
        headline(&pool, UnixTime(130).time()),
        "a is held by 2 holders; 4 of 4 permits in use; 1 waits"
    );
    let table = listing_table(&[pool], None);
    let rows: Vec<_> = table.lines().map(words).collect();
    assert_eq!(rows[0][5..], ["WEIGHT"]);
    assert_eq!(rows[2], ["a", "00000002/2", "4/4", "used", "11", "1", "3"]);
}

#[test]
fn a_listing_has_a_row_for_each_holder() {
    let locks = [
        shared("a\tb", &[(1, 10), (2, 11)], &[3]),
        unowned("b", &[1, 2]),
    ];
    let table = listing_table(&locks, None);
    let rows: Vec<_> = table.lines().map(words).collect();
    assert_eq!(rows[0], ["NAME", "HOLDER", "MODE", "TOKEN", "WAITERS"]);
    assert_eq!(rows[1], [r"a\tb", "00000001/1", "shared", "10", "1"]);
    assert_eq!(rows[2], [r"a\tb", "00000002/2", "shared", "11", "1"]);
    assert_eq!(rows[3], ["b", "nobody", "-", "-", "2"]);
    assert_eq!(rows.len(), 4);
}

#[test]
fn a_lock_is_shown_with_its_places() {
    let now = UnixTime(75).time();
    assert_eq!(show_text(&free("a"), now, None), "a is free");
    assert_eq!(
        show_text(&unowned("a", &[]), now, None),
        "a is held, but by nobody; nobody waits"
    );
    let mut lock = lock("a", &[(1, 10)], &[3, 2]);
    lock.waiters = 7;
    let text = show_text(&lock, now, None);
    let lines: Vec<_> = text.lines().collect();
    assert_eq!(
        lines[0],
        "a is held by 00000001/1, for 65 seconds, token 10; 7 wait"
    );
    assert_eq!(
        words(lines[3])[..5],
        ["holds", "00000001/1", "-", "exclusive", "10"]
    );
    assert!(
        lines[3].ends_with(" 1m 5s ago, 1970-01-01 00:00:10 UTC"),
        "{text}"
    );
    assert_eq!(
        words(lines[5]),
        ["waits,", "2", "00000002/2", "-", "exclusive", "-", "-"]
    );
    assert_eq!(lines[6], "and 5 more wait");
}

#[test]
fn who_breaks_a_lock_by_another_token_is_told_who_holds_it() {
    let explain = |lock| not_broken(&lock, Token(9), UnixTime(11).time());
    assert_eq!(
        explain(lock("a", &[(1, 10)], &[])),
        "token 9 does not hold a: a is held by 00000001/1, for 1 second, token 10; nobody waits"
    );
    assert!(explain(free("a")).ends_with("a is free"));
    assert!(explain(unowned("a", &[])).ends_with("`lockc unlock` frees it"));
}

/// Held by a session with a name that acts on terminals, and an address.
fn named() -> LockInfo {
    let mut lock = lock("jobs/nightly", &[(1, 17)], &[]);
    let holder = &mut lock.entries[0];
    holder.name = SessionName::new("deploy@web-3, pid 4711, `./nightly\u{202e}`").ok();
    holder.address = Some(ClientAddress::new("10.0.0.7:5310"));
    lock
}

#[test]
fn a_holder_with_a_name_is_told_by_it_with_nothing_that_acts_on_a_terminal() {
    let now = UnixTime(17 + 12 * 60).time();
    let text = show_text(&named(), now, None);
    let first = text.lines().next();
    let expected = "jobs/nightly is held by deploy@web-3, pid 4711, `./nightly\\u{202e}`, \
                    for 12 minutes, token 17; nobody waits";
    assert_eq!(first, Some(expected), "{text}");
    assert!(text.contains(" 10.0.0.7:5310 "), "{text}");
    let table = listing_table(&[named()], None);
    assert!(
        table.contains("deploy@web-3, pid 4711, `./nightly\\u{202e}`"),
        "{table}"
    );
    let json = serde_json::to_value(LockView::new(&named())).expect("it encodes");
    let holder = &json["holders"][0];
    assert_eq!(
        holder["session_name"],
        "deploy@web-3, pid 4711, `./nightly\u{202e}`"
    );
    assert_eq!(holder["address"], "10.0.0.7:5310");
}

#[test]
fn a_lock_that_is_retained_is_told_with_the_time_when_it_is_released() {
    let mut lock = lock("a", &[(1, 10)], &[]);
    lock.entries[0].retained_for = Some(Duration::from_millis(49_500));
    let now = UnixTime(11).time();
    assert_eq!(
        headline(&lock, now),
        "a is held by 00000001/1, for 1 second, \
         at least until about 1970-01-01 00:01:00 UTC (for 49 seconds), token 10; nobody waits"
    );
    lock.entries[0].is_left = true;
    assert!(
        headline(&lock, now).contains(" second, retained until about 1970-01-01 00:01:00"),
        "{}",
        headline(&lock, now)
    );
    let json = serde_json::to_value(LockView::new(&lock)).expect("it encodes");
    let holder = &json["holders"][0];
    assert_eq!(holder["retained_seconds"], 50);
    assert_eq!(holder["is_left"], true);
}

#[test]
fn the_tables_mark_a_finished_job_whose_lock_is_retained() {
    let mut locks = [lock("a", &[(1, 10)], &[])];
    locks[0].entries[0].retained_for = Some(Duration::from_millis(49_500));
    for table in [listing_table, overview_table] {
        for is_left in [false, true] {
            locks[0].entries[0].is_left = is_left;
            let table = table(&locks, Some(80));
            assert_eq!(table.contains("RETAINED"), is_left, "{table}");
            assert_eq!(table.ends_with("49 seconds left"), is_left, "{table}");
        }
    }
}

#[test]
fn a_moment_that_is_yet_to_come_or_far_beyond_is_told_all_the_same() {
    let now = UnixTime(100).time();
    assert_eq!(since(UnixTime(101), now), "0s ago, 1970-01-01 00:01:41 UTC");
    assert_eq!(
        since(UnixTime(u64::MAX), now),
        "0s ago, 9999-12-31 23:59:59 UTC"
    );
    let now = UnixTime(1_795_659_004).time();
    assert_eq!(
        since(UnixTime(1_795_658_992), now),
        "12s ago, 2026-11-26 02:09:52 UTC"
    );
}
