use super::*;
use crate::types::{Digest, OpNumber, ServerId, View};

fn pair() -> [ServerStatus; 2] {
    let primary = ServerStatus {
        role: RoleName::Primary,
        view: Some(View::first(ServerId::A)),
        op: OpNumber(7),
        digest: Digest(1),
        acked: Some(OpNumber(7)),
        in_sync: true,
        clients: 2,
        locks: 3,
        unowned_locks: 3,
        state_bytes: 2_560,
        ..ServerStatus::starting(ServerId::A)
    };
    let backup = ServerStatus {
        server: Some(ServerId::B),
        role: RoleName::Backup,
        acked: None,
        ..primary.clone()
    };
    [primary, backup]
}

#[track_caller]
fn caught(change: impl Fn(&mut ServerStatus)) {
    for server in 0..2 {
        let mut servers = pair();
        change(&mut servers[server]);
        assert!(check(&servers).is_err(), "{servers:?}");
    }
}

#[test]
fn a_whole_pair_agrees_and_so_does_a_single_server() {
    check(&pair()).expect("they agree");
    check(&pair()[..1]).expect("it is alone");
    check(&[]).expect("nobody disagrees");
}

#[test]
fn different_states_at_the_same_op_are_caught() {
    caught(|server| server.digest = Digest(2));
    caught(|server| server.locks += 1);
    caught(|server| server.clients += 1);
}

#[test]
fn two_views_or_two_primaries_are_caught() {
    caught(|server| server.view = Some(View::first(ServerId::B)));
    caught(|server| server.role = RoleName::Standalone);
    let [primary, mut backup] = pair();
    backup.role = RoleName::Primary;
    check(&[primary, backup.clone()]).expect_err("a violation");
    backup.role = RoleName::Backup;
    check(&[backup.clone(), backup]).expect_err("none is the primary");
}

#[test]
fn a_cluster_of_any_size_has_one_primary_and_agreeing_backups() {
    let [primary, backup] = pair();
    let third = ServerStatus {
        server: Some(ServerId::at(2).expect("an id")),
        ..backup.clone()
    };
    check(&[backup.clone(), primary.clone(), third.clone()]).expect("they agree");
    let mut behind = third.clone();
    behind.op = OpNumber(6);
    check(&[primary.clone(), backup.clone(), behind]).expect_err("a violation");
    let mut another = third;
    another.role = RoleName::Primary;
    check(&[primary, backup, another]).expect_err("a violation");
}

#[test]
fn a_cluster_has_one_leader() {
    let [mut leader, mut follower] = pair();
    leader.role = RoleName::Leader;
    follower.role = RoleName::Follower;
    check(&[follower.clone(), leader.clone(), follower.clone()]).expect("they agree");
    check(&[leader.clone(), leader, follower]).expect_err("a violation");
}

#[test]
fn a_backup_that_is_behind_its_acknowledgement_or_ahead_is_caught() {
    let [mut primary, mut backup] = pair();
    backup.op = OpNumber(6);
    check(&[primary.clone(), backup.clone()]).expect_err("a violation");
    primary.acked = Some(OpNumber(6));
    check(&[primary.clone(), backup.clone()]).expect("an op is under way");
    backup.op = OpNumber(8);
    check(&[primary, backup]).expect_err("a violation");
}

#[test]
fn a_starting_server_is_not_checked() {
    let [primary, mut backup] = pair();
    backup.role = RoleName::Starting;
    backup.view = None;
    backup.digest = Digest(0);
    check(&[primary, backup]).expect("it has no state");
}
