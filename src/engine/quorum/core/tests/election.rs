//! The election timer, at the default timeouts.

use std::time::Duration;

use super::super::{ElectionTimer, LeaderLink, Timeouts};
use crate::config::Timing;
use crate::engine::Now;
use crate::types::{MemberId, Term};

const LEADER: MemberId = MemberId(7);

const fn at(millis: u64) -> Now {
    Now(Duration::from_millis(millis))
}

fn timer() -> ElectionTimer {
    ElectionTimer::new(Timeouts::new(&Timing::default()))
}

/// The first milliseconds at which it grants pre-votes, and asks for them.
fn moments(timer: &ElectionTimer, link: Option<LeaderLink>) -> [u64; 2] {
    [ElectionTimer::grants_pre_vote, ElectionTimer::is_due].map(|holds| {
        let first = (0..20_000).find(|millis| holds(timer, at(*millis), link));
        first.expect("every wait ends")
    })
}

#[test]
fn elections_back_off_until_there_is_a_leader() {
    let mut timer = timer();
    assert_eq!(moments(&timer, None), [0, 500]);
    for (term, backoff) in [(1, 1), (2, 2), (2, 2), (3, 4), (4, 8), (5, 8)] {
        timer.note_election(at(0), Term(term));
        assert_eq!(moments(&timer, None), [750 * backoff, 1_000 * backoff]);
    }
    timer.note_leader(at(100), Term(5), LEADER);
    timer.note_election(at(150), Term(5));
    assert_eq!(moments(&timer, None), [850, 1_100], "a late request");
    timer.note_election(at(200), Term(6));
    assert_eq!(moments(&timer, None), [950, 1_200]);
}

#[test]
fn a_refused_dial_counts_only_after_the_last_heartbeat() {
    let mut timer = timer();
    timer.note_leader(at(100), Term(1), LEADER);
    for (refused, expected) in [(99, [850, 1_100]), (100, [0, 0])] {
        let link = LeaderLink {
            replied_at: at(0),
            refused_at: Some(at(refused)),
        };
        assert_eq!(moments(&timer, Some(link)), expected);
    }
}

#[test]
fn heartbeats_do_not_make_a_leader_reachable() {
    let mut timer = timer();
    timer.note_leader(at(5_000), Term(1), LEADER);
    timer.note_leader(at(7_900), Term(1), LEADER);
    for (replied, expected) in [(0, 8_000), (5_200, 8_200)] {
        let link = LeaderLink {
            replied_at: at(replied),
            refused_at: None,
        };
        assert!(!timer.cannot_reach_leader(at(expected - 1), Some(link)));
        assert!(timer.cannot_reach_leader(at(expected), Some(link)));
    }
}

#[test]
fn each_better_candidate_gets_one_timeout() {
    let mut timer = timer();
    assert!(timer.stands(at(500), 0));
    assert!(!timer.stands(at(2_499), 2));
    assert!(timer.stands(at(2_500), 2));
    timer.note_election(at(2_500), Term(1));
    assert!(!timer.stands(at(9_000), 1), "in every election");
}

#[test]
fn all_timeouts_follow_the_election_timeout_within_its_range() {
    for (millis, expected) in [
        (0, [100, 10, 50, 20, 150, 2_000, 300]),
        (2_000, [2_000, 200, 1_000, 400, 3_000, 6_000, 6_000]),
    ] {
        let election_timeout = Duration::from_millis(millis);
        let it = Timeouts::new(&Timing {
            election_timeout,
            ..Timing::default()
        });
        let all = [
            it.election,
            it.heartbeat,
            it.probe,
            it.redial,
            it.contact,
            it.reply,
            it.stall,
        ];
        assert_eq!(all, expected.map(Duration::from_millis));
    }
}
