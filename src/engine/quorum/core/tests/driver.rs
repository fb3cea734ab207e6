//! Tests of the core's other inputs and effects: roles, snapshots, settings and reports.

use std::assert_matches;
use std::num::NonZeroU32;

use super::world::{id, settings};
use super::*;
use crate::config::{MAX_PAYLOAD_BYTES, Quotas};
use crate::engine::quorum::entry::Membership;
use crate::service::Quota;
use crate::types::{ClientId, IdentityHash, Retention, Seq, Token};

#[test]
fn a_member_leads_from_its_first_entry_until_it_is_deposed() {
    let mut world = World::begun_by(A);
    world.elect(B);
    assert!(!world.core(B).is_leading());
    world.settle();
    assert!(world.core(B).is_leading());
    world.depose(B);
    assert!(!world.core(B).is_leading());
}

#[test]
fn a_restored_member_has_the_state_and_the_term_of_the_snapshot() {
    let machine = holding_x().core(A).machine().clone();
    let mut core = Core::<()>::new(settings(B));
    let term = Term(7);
    core.restore(machine, term);
    assert!(core.machine().is_held(&name("x")));
    let elected = core.step(Now::default(), Input::Elected { term }, &mut Vec::new());
    assert!(elected.is_ok() && core.is_leading());
}

#[test]
fn a_member_without_its_state_neither_leads_nor_proposes_a_genesis() {
    let mut world = holding_x();
    let core = world.core(A);
    let effects = &mut Vec::new();
    core.discard(effects);
    assert!(!core.is_leading());
    effects.retain(|it| !matches!(it, Effect::Dispose(_)));
    let term = Term(7);
    core.step(Now::default(), Input::Elected { term }, effects)
        .expect("no fault");
    assert_eq!((core.next_wake(), effects.len()), (None, 0));
}

#[test]
fn the_first_leader_proposes_its_genesis() {
    let mut world = World::new();
    let cluster = ClusterId(77);
    let base = OpNumber(1);
    world.core(A).set_genesis(Genesis { cluster, base });
    world.elect(A);
    world.settle();
    assert_eq!(world.cluster_of(C), Some(cluster));
}

#[test]
fn the_tokens_of_a_new_cluster_follow_the_clock() {
    assert!(World::begun_by(A).core(B).machine().tokens_follow_clock());
}

#[test]
fn the_tokens_of_a_stored_state_follow_the_clock_even_if_the_first_batch_is_rejected() {
    for is_rejected in [false, true] {
        let mut world = World::new();
        world.elect(A);
        let cluster = ClusterId(77);
        let base = OpNumber(1);
        world.append(&Entry::Genesis { cluster, base });
        world.commit();
        assert!(!world.core(B).machine().tokens_follow_clock());
        if is_rejected {
            world.reject_last(A);
            world.open_leased(A, LEASE);
        }
        world.settle();
        assert!(world.core(B).machine().tokens_follow_clock());
    }
}

#[test]
fn the_leaders_clock_is_replicated_before_a_grant_also_if_it_is_set_back() {
    let mut world = World::begun_by(A);
    // Each step has the leader's wall clock, whether the call is a grant, the expected clock of the
    // machine, and the expected number of ops.
    let steps = [
        (100, false, 0, 1),
        (100, true, 100, 2),
        (100, true, 100, 1),
        (50, true, 50, 2),
        (50, true, 50, 1),
    ];
    for (seq, (time, grants, clock, ops)) in (1..).zip(steps) {
        let before = world.core(B).machine().op();
        world.core(A).set_wall_clock(UnixTime(time));
        if grants {
            world.acquire(A, seq, &seq.to_string());
        } else {
            world.request(A, World::call(seq, Verb::Unlock, "x"));
        }
        world.settle();
        for member in [A, B] {
            let machine = world.core(member).machine();
            let found = (machine.clock(), machine.op().0 - before.0);
            assert_eq!(found, (UnixTime(clock), ops), "call {seq}");
        }
    }
}

#[test]
fn the_leader_refuses_by_the_quotas_that_it_is_told() {
    let mut world = World::begun_by(A);
    let quotas = Quotas {
        sessions: Some(NonZeroU32::MIN),
        ..Quotas::default()
    };
    let table = [(IdentityHash::of("app"), quotas)].into_iter().collect();
    world.core(A).set_quotas(table);
    let [_, second] = [(); 2].map(|()| {
        let client = ClientId::from_u128(2).seen_as(Some("app"));
        let terms = None;
        let open = world.request(A, Request::OpenSession { client, terms });
        world.settle();
        world.answer(open)
    });
    let quota = Resource::Quota(Quota::Sessions(NonZeroU32::MIN));
    assert_eq!(second, Some(Err(Refusal::Overloaded(quota))));
}

#[test]
fn a_rejection_of_an_earlier_term_is_ignored() {
    let reject_in_term_1 = |world: &mut World| {
        for round in (0..4).map(Round) {
            let term = Term(1);
            world.step(A, Input::Rejected { term, round });
        }
    };
    let mut world = World::new();
    world.elect(B);
    world.elect(A);
    world.commit();
    reject_in_term_1(&mut world);
    assert_eq!(world.core(A).next_wake(), None, "no second genesis is due");

    let mut world = World::begun_by(B);
    world.elect(A);
    world.settle();
    let call = world.lock(A, 1, "x");
    reject_in_term_1(&mut world);
    world.settle();
    assert_eq!(world.answer(call), Some(Ok(Answer::Call(true))));
}

/// The driver reads the log before it reads rejections.
#[test]
fn a_commit_may_overtake_the_rejection_of_an_earlier_batch() {
    let mut world = World::begun_by(A);
    let rejected = world.lock(A, 1, "x");
    let rejection = world.reject_last_silently(A);
    let committed = world.lock(A, 2, "y");
    world.commit();
    world.step(A, rejection);
    let next = world.lock(A, 3, "x");
    world.settle();
    assert_eq!(world.answer(rejected), Some(Err(Refusal::NotReady)));
    for call in [committed, next] {
        assert_eq!(world.answer(call), Some(Ok(Answer::Call(true))));
    }
}

/// The driver reads the log before it reads the role. The old leader knows nothing of the lease
/// that its successor counts for that grant.
#[test]
fn a_leader_answers_no_retry_from_the_entries_of_its_successor() {
    let mut world = World::begun_by(A);
    world.elect(B);
    world.settle();
    world.acquire(B, 1, "x");
    world.settle();
    let retry = world.acquire(A, 1, "x");
    assert_eq!(world.answer(retry), Some(Err(Refusal::NotReady)));
}

#[test]
fn a_change_of_members_ends_the_polls_with_a_new_view() {
    let mut world = World::begun_by(A);
    let (session, _) = world.open_leased(A, LEASE);
    let poll = world.poll(A, session);
    world.append(&Entry::Membership(Membership::default()));
    world.settle();
    assert_matches!(world.answer(poll), Some(Ok(Answer::Notifications(it))) if it.view != VIEW);
}

#[test]
fn a_break_that_takes_effect_and_a_full_table_are_reported() {
    let mut world = World::begun_by(A);
    let (breaker, _) = world.open_leased(A, LEASE);
    world.acquire(A, 1, "x");
    world.settle();
    let Acquired::Granted(token) = world.granted(1) else {
        panic!("not granted");
    };
    for (seq, lock) in [(1, "other"), (2, "x")] {
        let request = Request::Break {
            id: id(breaker, seq),
            name: name(lock),
            token,
            reason: String::new(),
            address: None,
        };
        world.request(A, request);
    }
    world.settle();
    world.limit_locks(0);
    world.lock(A, 2, "y");
    let [LeaderEvent::LockBroken { name, .. }, refusing] = &world.reports[..] else {
        panic!("{:?}", world.reports);
    };
    let resource = Resource::Locks;
    assert_eq!(name.as_str(), "x");
    assert_eq!(*refusing, LeaderEvent::Refusing { resource });
}

#[test]
fn planned_commands_share_an_entry_which_waits_for_none_of_the_same_size() {
    let mut world = World::begun_by(A);
    for (entries, first) in [(1, 1), (2, 11)] {
        for seq in first..first + 10 {
            world.request_unflushed(A, World::call(seq, Verb::Unlock, "x"));
        }
        world.flush(A);
        assert_eq!(world.uncommitted(), entries);
    }
}

#[test]
fn a_member_that_discards_its_state_keeps_neither_locks_nor_digests() {
    let mut world = holding_x();
    let core = world.core(B);
    core.discard(&mut Vec::new());
    assert_eq!(core.machine(), &Machine::default());
    assert_eq!(core.digests, RecentDigests::default());
}

#[test]
fn a_grant_is_dated_by_a_clock_that_was_just_set_back() {
    let mut world = World::begun_by(A);
    for (seq, time, lock) in [(1, 100, "x"), (2, 50, "y")] {
        world.core(A).set_wall_clock(UnixTime(time));
        world.acquire(A, seq, lock);
        world.settle();
        let shown = world.core(B).machine().show(&name(lock));
        assert_eq!(shown.entries[0].since, Some(UnixTime(time)));
    }
}

#[test]
fn a_handover_waits_for_its_last_batch_although_the_clock_is_set_back() {
    let mut world = World::begun_by(A);
    world.core(A).set_wall_clock(UnixTime(100));
    let (session, seq) = world.open_leased(A, LEASE);
    world.acquire_as(A, session, seq, "x");
    let retain = Request::Retain {
        id: id(session, seq + 1),
        acquired: Seq(seq),
        retention: Retention::new(LEASE).expect("a retention"),
    };
    world.request(A, retain);
    world.settle();

    // The clock and these commands fill a batch, so the retention is alone in the next.
    let above = Token(1);
    let bytes = Command::RaiseTokens { above }.max_encoded_bytes();
    for _ in 1..MAX_PAYLOAD_BYTES / bytes {
        world.request_unflushed(A, Request::RaiseTokens { above });
    }
    world.core(A).set_wall_clock(UnixTime(50));
    world.checkpoint(A);
    assert_eq!(world.uncommitted(), 2);
    world.commit_first();
    assert!(world.is_checkpointing(A));
    world.commit();
    assert!(!world.is_checkpointing(A));
}

#[test]
fn the_leader_warns_when_a_batch_brings_it_near_a_limit() {
    let mut world = World::begun_by(A);
    world.limit_locks(1);
    world.lock(A, 1, "x");
    world.settle();
    let warning = LeaderEvent::NearLimit {
        resource: Resource::Locks,
        percent: 100,
    };
    assert_eq!(world.reports, [warning]);
}
