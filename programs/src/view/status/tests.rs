use std::time::Duration;

use serde_json::{Value, json};

use super::*;
use lockservice::clerk::{AccessStatus, DifferentLimits, LimitUsage, Obstacle, StateLimits};
use lockservice::transport::Addr;
use lockservice::types::{ClusterId, Digest, OpNumber, ServerId, View};

fn status(server: ServerId, role: RoleName) -> ServerStatus {
    let mut status = ServerStatus::starting(server);
    status.role = role;
    status.view = Some(View {
        number: 3,
        primary: ServerId::A,
    });
    status.op = OpNumber(41);
    status.digest = Digest(0xab);
    status.in_sync = true;
    status.cluster = Some(ClusterId(0xc1));
    status.clients = 2;
    status.locks = 1;
    status.uptime = Duration::from_millis(62_500);
    status.state_bytes = 2_560;
    status.cpu_time = Duration::from_millis(1_500);
    status.busy_poll = Duration::from_micros(64);
    "0.1.0".clone_into(&mut status.version);
    status
}

fn report(server: ServerId, status: Result<ServerStatus, AttemptError>) -> ServerReport {
    ServerReport::new(server, Addr::Tcp(format!("host-{server}:5100")), status)
}

pub(crate) fn pair(change: impl FnOnce(&mut ServerStatus, &mut ServerStatus)) -> Vec<ServerReport> {
    let mut primary = status(ServerId::A, RoleName::Primary);
    let mut backup = status(ServerId::B, RoleName::Backup);
    change(&mut primary, &mut backup);
    vec![
        report(ServerId::A, Ok(primary)),
        report(ServerId::B, Ok(backup)),
    ]
}

fn half() -> Vec<ServerReport> {
    vec![
        report(ServerId::A, Err(AttemptError::NoAnswer)),
        report(ServerId::B, Ok(status(ServerId::B, RoleName::Standalone))),
    ]
}

#[test]
fn a_pair_is_whole_with_a_primary_and_a_backup_in_one_view_and_no_doubt() {
    let is_whole = |change: fn(&mut ServerStatus, &mut ServerStatus)| is_whole(&pair(change));
    assert!(is_whole(|_, _| {}));
    assert!(is_whole(|primary, backup| std::mem::swap(
        &mut primary.role,
        &mut backup.role
    )));
    assert!(!is_whole(|primary, _| primary.in_sync = false));
    assert!(!is_whole(|_, backup| backup.in_sync = false));
    assert!(!is_whole(
        |_, backup| backup.view = backup.view.map(|view| view.next(ServerId::B))
    ));
    assert!(!is_whole(|_, backup| backup.role = RoleName::Primary));
    assert!(!is_whole(|primary, _| primary.role = RoleName::Standalone));
    assert!(!super::is_whole(&half()));
}

#[test]
fn a_whole_pair_is_at_risk_if_no_isolation_address_answers_one_of_its_servers() {
    let addresses = |answers: &[bool]| {
        let address = |answers: &bool| {
            let json = json!({"address": "router:9", "problem": (!answers).then_some("timeout")});
            serde_json::from_value(json).expect("an address")
        };
        answers.iter().map(address).collect()
    };
    for (at_a, at_b, expected) in [
        (&[][..], &[][..], "it survives the loss of either server"),
        (&[false, true], &[true], "it survives the loss of either"),
        (
            &[true],
            &[false, false],
            "answers B, so the loss of A's host",
        ),
        (&[false], &[], "answers A, so the loss of B's host"),
        (&[false], &[false], "the loss of either server's host"),
    ] {
        let status = ClusterStatus::new(&pair(|a, b| {
            a.isolation_addresses = addresses(at_a);
            b.isolation_addresses = addresses(at_b);
        }));
        let verdict = status.verdict();
        assert!(verdict.starts_with("The pair is whole"), "{verdict}");
        assert!(verdict.contains(expected), "{verdict}");
        assert!(status.is_whole() && status.serves() && status.reason.is_none());
    }
}

#[test]
fn the_json_of_a_server_names_all_that_is_known_of_it() {
    let json = ClusterStatus::new(&pair(|_, _| {}))
        .json()
        .expect("it encodes");
    let json: Value = serde_json::from_str(&json).expect("it is JSON");
    assert_eq!(json["whole"], true);
    assert_eq!(
        json["servers"][1],
        json!({
            "server": "B", "address": "host-B:5100", "reachable": true,
            "cluster": "00000000000000c1", "role": "backup",
            "alone": false, "view": 3, "view_primary": "A", "op": 41, "acked": null,
            "in_sync": true, "unconfirmed": false, "clients": 2, "locks": 1, "unowned_locks": 0,
            "waiters": 0, "state_bytes": 2_560,
            "state_limit_bytes": null, "memory_limit_bytes": null, "digest": "00000000000000ab",
            "uptime_seconds": 62, "cpu_seconds": 1.5, "busy_poll_us": 64, "version": "0.1.0",
        })
    );
}

#[test]
fn a_server_that_does_not_answer_is_shown_with_the_reason() {
    let status = ClusterStatus::new(&half());
    let json: Value = serde_json::from_str(&status.json().expect("it encodes")).expect("JSON");
    assert_eq!(
        json["servers"][0],
        json!({
            "server": "A", "address": "host-A:5100", "reachable": false, "error": "no answer",
        })
    );
    assert_eq!(json["whole"], false);
    assert_eq!(json["servers"][1]["role"], "primary");
    assert_eq!(json["servers"][1]["alone"], true);
    assert!(status.table(None).contains("A is unreachable: no answer"));
}

#[test]
fn what_keeps_the_servers_apart_is_told() {
    let pair = pair(|primary, backup| {
        primary.in_sync = false;
        backup.in_sync = false;
        let ours = Duration::from_secs(1);
        let theirs = Duration::from_secs(2);
        primary.obstacle = Some(Obstacle::PeerTimeout { ours, theirs });
    });
    let status = ClusterStatus::new(&pair);
    let table = status.table(None);
    assert!(
        table.contains("A cannot pair with B: the peer timeouts differ, 1s here and 2s there"),
        "{table}"
    );
    let json: Value = serde_json::from_str(&status.json().expect("it encodes")).expect("JSON");
    let [a, b] = [0, 1].map(|server| &json["servers"][server]["obstacle"]);
    assert!(
        a.as_str()
            .is_some_and(|text| text.contains("--peer-timeout")),
        "{json}"
    );
    assert!(b.is_null(), "{json}");
}

#[test]
fn limits_that_differ_are_told_once_with_both_values() {
    let alike = StateLimits {
        clients: 100,
        locks: 1_000,
        memory: None,
    };
    let small = StateLimits {
        locks: 10,
        memory: Some(64 * 1024 * 1024),
        ..alike
    };
    let limits = |ours, theirs| Some(DifferentLimits { ours, theirs });
    let mut reports = pair(|primary, backup| {
        primary.different_limits = limits(alike, small);
        backup.different_limits = limits(small, alike);
    });
    let told = "--max-locks is 1000 at A and 10 at B, --max-memory is none at A and 64MiB at B";
    let status = ClusterStatus::new(&reports);
    let table = status.table(None);
    assert_eq!(table.matches(told).count(), 1, "{table}");
    assert!(!table.contains("--max-clients"), "{table}");
    let json: Value = serde_json::from_str(&status.json().expect("it encodes")).expect("JSON");
    assert_eq!(json["different_limits"], told);

    reports[0].status = Err(AttemptError::NoAnswer);
    let table = ClusterStatus::new(&reports).table(None);
    let told = "--max-locks is 10 at B and 1000 at A";
    assert!(table.contains(told), "{table}");

    let status = ClusterStatus::new(&pair(|_, _| {}));
    assert!(!status.table(None).contains("limits"));
    let json: Value = serde_json::from_str(&status.json().expect("it encodes")).expect("JSON");
    assert_eq!(json.get("different_limits"), None);
}

#[test]
fn servers_with_different_access_policies_are_told() {
    let access = |policy| Some(AccessStatus::new(None, Digest(policy)));
    for (policies, differ) in [
        ([access(1), access(1)], false),
        ([access(1), access(2)], true),
        ([access(1), None], true),
        ([None, None], false),
    ] {
        let [first, second] = policies;
        let status = ClusterStatus::new(&pair(|primary, backup| {
            primary.access.clone_from(&first);
            backup.access.clone_from(&second);
        }));
        let told = status
            .table(None)
            .contains("The access policies of the servers differ");
        assert_eq!(told, differ, "{first:?} {second:?}");
    }
}

#[test]
fn a_status_is_answered_when_one_server_answers() {
    assert!(ClusterStatus::new(&half()).is_answered());
    let none = ServerId::BOTH.map(|server| report(server, Err(AttemptError::NoAnswer)));
    assert!(!ClusterStatus::new(&none).is_answered());
}

#[test]
fn the_table_has_a_column_for_each_server_and_a_verdict() {
    let table = ClusterStatus::new(&pair(|_, _| {})).table(Some(80));
    let lines: Vec<_> = table.lines().collect();
    let rows: Vec<Vec<_>> = lines[..11]
        .iter()
        .map(|line| line.split_whitespace().collect())
        .collect();
    assert_eq!(rows[0], ["SERVER", "A", "B"]);
    assert_eq!(rows[1], ["address", "host-A:5100", "host-B:5100"]);
    assert_eq!(rows[2], ["role", "primary", "backup"]);
    assert_eq!(rows[3], ["view", "3A", "3A"]);
    assert_eq!(rows[5], ["in", "sync", "yes", "yes"]);
    assert_eq!(rows[9], ["memory", "0.0", "MiB", "0.0", "MiB"]);
    assert_eq!(rows[10], ["uptime", "1m", "2s", "1m", "2s"]);
    assert!(lines[12].contains("is whole"), "{table}");
}

#[test]
fn a_list_of_any_length_has_a_column_for_each_server() {
    let mut reports = pair(|_, _| {});
    for place in 2..5 {
        let server = ServerId::at(place).expect("a place");
        reports.push(report(server, Ok(status(server, RoleName::Backup))));
    }
    let status = ClusterStatus::new(&reports);
    let table = status.table(None);
    let header: Vec<_> = table
        .lines()
        .flat_map(str::split_whitespace)
        .take(6)
        .collect();
    assert_eq!(header, ["SERVER", "A", "B", "C", "D", "E"]);
    assert!(
        table.ends_with("The cluster is whole: it survives the loss of any server."),
        "{table}"
    );
    reports[3].status = Err(AttemptError::NoAnswer);
    let table = ClusterStatus::new(&reports).table(None);
    assert!(table.contains("D is unreachable: no answer"), "{table}");
    assert!(table.contains("The cluster is NOT whole"), "{table}");
}

/// The status of a member that follows `leader`.
fn member(id: u32, leader: u32) -> MemberStatus {
    let member = json!({
        "id": id, "term": 2, "leader": leader, "last": 3, "committed": 3, "applied": 3,
        "snapshot": null, "log_bytes": 0, "snapshot_bytes": 0, "snapshot_age": null, "members": 3,
    });
    serde_json::from_value(member).expect("a member")
}

#[test]
fn two_members_of_a_cluster_are_no_pair() {
    let reports = pair(|leader, follower| {
        leader.role = RoleName::Leader;
        follower.role = RoleName::Follower;
        leader.member = Some(member(1, 1));
        follower.member = Some(member(1, 1));
    });
    let table = ClusterStatus::new(&reports).table(None);
    assert!(
        table.ends_with("Not all members were asked: `lockc members list` shows them."),
        "{table}"
    );
}

#[test]
fn a_cluster_of_one_tolerates_no_failure() {
    let mut only = status(ServerId::A, RoleName::Leader);
    only.member.insert(member(1, 1)).members = 1;
    let table = ClusterStatus::new(&[report(ServerId::A, Ok(only))]).table(None);
    assert!(table.contains("tolerates no failure"), "{table}");
}

#[test]
fn one_member_is_whole_only_if_it_is_the_whole_cluster() {
    for (members, is_whole) in [(1, true), (2, false), (3, false)] {
        let mut leader = status(ServerId::A, RoleName::Leader);
        leader.member.insert(member(1, 1)).members = members;
        let status = ClusterStatus::new(&[report(ServerId::A, Ok(leader))]);
        assert_eq!(status.is_whole(), is_whole, "{members}");
    }
}

#[test]
fn a_client_that_reaches_only_the_leader_is_told_what_the_leader_sees() {
    let mut leader = status(ServerId::A, RoleName::Leader);
    leader.member = Some(member(1, 1));
    let peer = |id: u32, address, problem: Option<&str>| {
        json!({
            "member": id, "address": address, "is_reachable": problem.is_none(), "problem": problem,
        })
    };
    let peers = json!([
        peer(2, "host-B:5100", None),
        peer(3, "host-C:5100", None),
        peer(4, "host-D:5100", Some("is unreachable: \u{1b}")),
    ]);
    leader.peers = serde_json::from_value(peers).expect("peers");
    let others = [1, 2].map(|place| ServerId::at(place).expect("a place"));
    let mut reports = vec![report(ServerId::A, Ok(leader))];
    reports.extend(others.map(|server| report(server, Err(AttemptError::NoAnswer))));
    let status = ClusterStatus::new(&reports);
    assert!(status.serves());
    assert_eq!(
        status.sentences(),
        [
            "B is unreachable: no answer; the leader reaches it",
            "C is unreachable: no answer; the leader reaches it",
            "According to the leader, 00000004 at host-D:5100 is unreachable: \\u{1b}",
            "The cluster serves, according to the members that reply. The others are unreachable \
             from here.",
        ]
    );
}

/// A cluster of the members 1 to `count`, in which 1 leads, and none of `cuts` connects.
fn cluster(count: u32, cuts: &[(u32, u32)]) -> Vec<ServerReport> {
    let member_report = |(server, id): (ServerId, u32)| {
        let role = [RoleName::Follower, RoleName::Leader][usize::from(id == 1)];
        let mut status = status(server, role);
        status.member.insert(member(id, 1)).members = count.into();
        let peers = (1..=count).filter(|peer| *peer != id).map(|peer| {
            let problem = cuts
                .contains(&(id, peer))
                .then_some("is unreachable: \u{1b}");
            json!({
                "member": peer, "address": format!("member-{peer}:5100"),
                "is_reachable": problem.is_none(), "problem": problem,
            })
        });
        status.peers = serde_json::from_value(peers.collect()).expect("peers");
        report(server, Ok(status))
    };
    let servers = (0..).map_while(|place| ServerId::at(place).ok());
    servers.zip(1..=count).map(member_report).collect()
}

/// The sentences before the verdict.
fn problems(reports: &[ServerReport]) -> Vec<String> {
    let mut sentences = ClusterStatus::new(reports).sentences();
    let verdict = sentences.pop().expect("a verdict");
    assert!(verdict.contains("NOT whole"), "{verdict}");
    sentences
}

/// A cluster of three with a state of 800 bytes, 8 locks and 8 sessions, and these limits on them.
fn limited(limits: [(Option<u64>, u64, u64); 3]) -> Vec<ServerReport> {
    let mut reports = cluster(3, &[]);
    for (report, (memory, locks, clients)) in reports.iter_mut().zip(limits) {
        let status = report.status.as_mut().expect("it has replied");
        status.state_bytes = 800;
        status.state_limit = memory;
        let usage = status.usage.insert(LimitUsage::default());
        (usage.locks, usage.clients) = (8, 8);
        status.limits = Some(StateLimits {
            clients,
            locks,
            memory,
        });
    }
    reports
}

#[test]
fn a_member_that_is_too_small_for_the_state_is_named() {
    let large = (None, 100, 100);
    let cases = [
        ((Some(799), 100, 100), "--max-memory"),
        ((None, 7, 100), "--max-locks"),
        ((None, 100, 7), "--max-clients"),
    ];
    for (small, option) in cases {
        for (limits, name) in [([small, large, large], "A"), ([large, large, small], "C")] {
            let status = ClusterStatus::new(&limited(limits));
            let reason = status.reason.as_ref().expect("it is not whole");
            let told = format!("{name} is too small for the state");
            assert!(
                reason.contains(&told) && reason.contains(option),
                "{reason}"
            );
            assert_eq!(status.table(None).matches("is too small").count(), 1);
        }
    }
    assert!(!is_whole(&limited([(Some(690), 100, 100); 3])));
}

#[test]
fn a_cluster_that_is_only_full_or_has_different_limits_is_whole() {
    let full = ClusterStatus::new(&limited([(Some(700), 7, 7); 3]));
    assert!(full.is_whole() && full.different_limits.is_none());

    let large = (None, 100, 100);
    let status = ClusterStatus::new(&limited([large, large, (Some(800), 8, 100)]));
    assert!(status.is_whole());
    let told = "--max-locks is 100 at A and 8 at C, --max-memory is none at A and 800B at C";
    assert_eq!(status.different_limits.as_deref(), Some(told));
    assert!(status.table(None).contains("those of the leader apply"));
}

#[test]
fn a_server_that_receives_the_state_shows_how_much_it_has() {
    let status = ClusterStatus::new(&pair(|primary, backup| {
        primary.role = RoleName::Standalone;
        primary.sync = Some(SyncProgress::Sending { percent: 40 });
        *backup = ServerStatus::starting(ServerId::B);
        backup.sync = Some(SyncProgress::Receiving { locks: 1_234 });
    }));
    let table = status.table(None);
    let cell = |row| {
        table
            .lines()
            .find(|it| it.starts_with(row))?
            .split(' ')
            .next_back()
    };
    assert_eq!(
        [cell("role"), cell("locks")],
        [Some("syncing"), Some("1234")]
    );
    let json: Value = serde_json::from_str(&status.json().expect("it encodes")).expect("JSON");
    assert_eq!(json["servers"][0]["sync_sent_percent"], 40);
    assert_eq!(json["servers"][1]["sync_received_locks"], 1_234);
    assert_eq!(json["servers"][1]["role"], "starting");
}

#[test]
fn a_missing_link_is_named_with_both_ends() {
    assert!(ClusterStatus::new(&cluster(3, &[])).is_whole());
    assert_eq!(
        problems(&cluster(3, &[(2, 3)])),
        ["B cannot connect to C: \\u{1b}"]
    );
    assert_eq!(
        problems(&cluster(5, &[(2, 5)])[..3]),
        ["B cannot connect to 00000005 at member-5:5100: \\u{1b}"]
    );
}

#[test]
fn the_reason_names_a_missing_link_and_its_cause_once() {
    let mut reports = cluster(3, &[(2, 3)]);
    let peers = &mut reports[1].status.as_mut().expect("a status").peers;
    for peer in peers.iter_mut().filter(|it| !it.is_reachable) {
        peer.problem = Some("is unreachable: unreachable: timed out".to_owned());
    }
    let reason = ClusterStatus::new(&reports)
        .reason
        .expect("it is not whole");
    assert!(reason.starts_with("The cluster is NOT whole"), "{reason}");
    assert!(
        reason.ends_with(". B cannot connect to C: timed out."),
        "{reason}"
    );
}

#[test]
fn a_link_is_named_to_a_member_that_has_no_leader_for_lack_of_it() {
    let mut reports = cluster(3, &[(1, 3)]);
    let status = reports[2].status.as_mut().expect("a status");
    status.role = RoleName::Starting;
    status.reason = Some("there is no leader".to_owned());
    let problems = problems(&reports);
    assert!(
        problems[1].starts_with("A cannot connect to C"),
        "{problems:?}"
    );
}

#[test]
fn a_member_that_is_down_is_named_once() {
    let mut reports = cluster(5, &[(1, 5), (2, 5), (3, 5), (4, 5)]);
    assert_eq!(problems(&reports[..4]).len(), 1);
    reports[4].address = Addr::Tcp("member-5:5100".to_owned());
    reports[4].status = Err(AttemptError::NoAnswer);
    assert_eq!(problems(&reports), ["E is unreachable: no answer"]);
}

#[test]
fn a_wiped_server_is_no_reason_to_initialize_while_others_are_down() {
    let mut reports = half();
    let mut wiped = ServerStatus::starting(ServerId::B);
    wiped.member = Some(member(2, 2));
    reports[1].status = Ok(wiped);
    let table = ClusterStatus::new(&reports).table(None);
    assert!(!table.contains("members init"), "{table}");
    let table = ClusterStatus::new(&reports[1..]).table(None);
    assert!(table.contains("members init"), "{table}");
}

#[test]
fn a_cluster_whose_majority_is_wiped_does_not_claim_to_have_its_locks() {
    let mut reports = half();
    let mut wiped = ServerStatus::starting(ServerId::B);
    wiped.member = Some(member(2, 2));
    reports[1].status = Ok(wiped);
    let mut survivor = status(ServerId::A, RoleName::Starting);
    survivor.member = Some(member(1, 1));
    reports[0].status = Ok(survivor);
    let said = ClusterStatus::new(&reports).sentences().join("\n");
    assert!(said.contains("Permanent loss of a majority"), "{said}");
    assert!(
        !said.contains("on disk") && !said.contains("members add"),
        "{said}"
    );
}

#[test]
fn a_cluster_serves_although_its_leader_is_not_listed() {
    let led_by = |leader| {
        let reports = pair(|one, other| {
            one.role = RoleName::Follower;
            other.role = RoleName::Follower;
            one.member = Some(member(1, leader));
            other.member = Some(member(2, leader));
        });
        ClusterStatus::new(&reports).table(None)
    };
    let table = led_by(3);
    assert!(table.contains("The cluster serves"), "{table}");
    let table = led_by(1);
    assert!(table.contains("does NOT serve"), "{table}");
}

#[test]
fn the_table_shows_how_far_members_are_behind_the_leader_and_the_size_of_their_data() {
    let reports = |last| {
        pair(|leader, follower| {
            leader.role = RoleName::Leader;
            follower.role = RoleName::Follower;
            let [mut first, mut second] = [member(1, 1), member(2, 1)];
            first.last = Some(20);
            second.last = last;
            second.log_bytes = 3 << 20;
            second.snapshot_bytes = 2 << 20;
            leader.member = Some(first);
            follower.member = Some(second);
        })
    };
    let lags = |reports: &[ServerReport]| {
        let json = ClusterStatus::new(reports).json().expect("it encodes");
        let json: Value = serde_json::from_str(&json).expect("it is JSON");
        [0, 1].map(|server| json["servers"][server]["member"]["lag"].clone())
    };
    assert_eq!(lags(&reports(Some(13))), [json!(0), json!(7)]);
    // The follower can be ahead of the leader's reported log if it was asked a moment later.
    assert_eq!(lags(&reports(Some(21))), [json!(0), json!(0)]);
    let mut unled = reports(None);
    assert_eq!(lags(&unled), [json!(0), json!(20)], "it has nothing");
    unled[0].status = Err(AttemptError::NoAnswer);
    assert_eq!(lags(&unled)[1], Value::Null);

    let table = ClusterStatus::new(&reports(Some(13))).table(Some(80));
    let row = |name| {
        let line = table.lines().find(|line| line.starts_with(name));
        let cells = line.expect("the row is there").split_whitespace();
        cells.collect::<Vec<_>>()
    };
    assert_eq!(row("lag"), ["lag", "0", "7"]);
    assert_eq!(row("data"), ["data", "0.0", "MiB", "5.0", "MiB"]);
}

#[test]
fn the_table_has_no_locks_for_a_member_that_waits_for_a_leader_to_apply_its_log() {
    use RoleName::{Follower, Starting};
    for (role, applied, locks) in [
        (Starting, None, "-"),
        (Starting, Some(2), "-"),
        (Starting, Some(3), "1"),
        (Follower, Some(2), "1"),
    ] {
        let mut state = status(ServerId::A, role);
        state.member.insert(member(1, 2)).applied = applied;
        let table = ClusterStatus::new(&[report(ServerId::A, Ok(state))]).table(None);
        let row = table.lines().find_map(|line| line.strip_prefix("locks"));
        assert_eq!(row.map(str::trim), Some(locks), "{role:?} {applied:?}");
    }
}

#[test]
fn a_server_that_was_frozen_and_is_unconfirmed_is_told() {
    let status = ClusterStatus::new(&pair(|primary, _| primary.unconfirmed = true));
    let table = status.table(None);
    assert!(table.contains("A was frozen"), "{table}");
    assert!(!table.contains("B was frozen"), "{table}");
}

#[test]
fn the_table_fits_80_columns_however_long_the_addresses_are() {
    let mut reports = pair(|primary, _| primary.op = OpNumber(u64::MAX));
    for report in &mut reports {
        report.address = Addr::Tcp(format!("{}.example.org:5100", "lock-a.eu-west".repeat(9)));
    }
    let status = ClusterStatus::new(&reports);
    let table = status.table(Some(80));
    let widest = table.lines().map(|line| line.chars().count()).max();
    assert!(widest <= Some(80), "{table}");
    assert!(table.contains(&u64::MAX.to_string()), "{table}");
    let piped = status.table(None);
    assert!(piped.contains(&reports[0].address.to_string()), "{piped}");
}

#[test]
fn a_certificate_that_expires_soon_is_told() {
    let days = |days: u64| Some(Duration::from_secs(days * DAY));
    for (left, warning) in [
        (None, None),
        (days(22), None),
        (days(21), Some("The certificate of A expires in 21 days.")),
        (
            days(0),
            Some("The certificate of A has expired or was revoked."),
        ),
    ] {
        let status = ClusterStatus::new(&pair(|primary, _| primary.certificate = left));
        let table = status.table(None);
        assert_eq!(table.contains("certificate"), warning.is_some(), "{table}");
        assert!(table.contains(warning.unwrap_or_default()), "{table}");
    }
}

#[test]
fn a_server_that_waits_for_the_other_one_says_what_to_do() {
    let mut half = half();
    let waits = |half: &[ServerReport]| {
        let table = ClusterStatus::new(half).table(None);
        table.contains("B cannot serve until it reaches A")
    };
    assert!(!waits(&half), "it serves");
    let status = half[1].status.as_mut().expect("it answers");
    status.role = RoleName::Starting;
    assert!(waits(&half));
}

#[test]
fn a_waiting_server_is_not_told_to_go_alone_while_its_peer_may_serve() {
    let mut half = half();
    let waiting = half[1].status.as_mut().expect("it answers");
    waiting.role = RoleName::Starting;
    let silent = json!([{"address": "router:9", "problem": "timeout"}]);
    waiting.isolation_addresses = serde_json::from_value(silent).expect("addresses");
    let distant = pair(|a, b| [a.role, b.role] = [RoleName::Starting; 2]);
    for (reports, advice) in [(half, "its own network"), (distant, "--peer-timeout")] {
        let table = ClusterStatus::new(&reports).table(None);
        assert!(
            table.contains(advice) && !table.contains("--alone"),
            "{table}"
        );
    }
}

#[test]
fn an_unreachable_address_is_called_no_member_unless_the_leader_misses_one() {
    for (problem, is_stranger) in [(None, true), (Some("is unreachable"), false)] {
        let mut leader = status(ServerId::A, RoleName::Leader);
        leader.member = Some(member(1, 1));
        let peers = json!([{
            "member": 2, "address": "new:5100", "is_reachable": is_stranger, "problem": problem,
        }]);
        leader.peers = serde_json::from_value(peers).expect("peers");
        let removed = report(ServerId::B, Err(AttemptError::NoAnswer));
        let table = ClusterStatus::new(&[report(ServerId::A, Ok(leader)), removed]).table(None);
        let is_told = table.contains("no member advertises this address");
        assert_eq!(is_told, is_stranger, "{table}");
    }
}

#[test]
fn an_emptied_member_is_told_to_be_removed_before_it_is_added() {
    for (address, was_member) in [("host-B:5100", true), ("other:5100", false)] {
        let mut leader = status(ServerId::A, RoleName::Leader);
        leader.member = Some(member(1, 1));
        let peers = json!([{"member": 2, "address": address, "is_reachable": false}]);
        leader.peers = serde_json::from_value(peers).expect("peers");
        let mut empty = status(ServerId::B, RoleName::Starting);
        empty.member = Some(member(9, 0));
        empty.cluster = None;
        let reports = [
            report(ServerId::A, Ok(leader)),
            report(ServerId::B, Ok(empty)),
        ];
        let table = ClusterStatus::new(&reports).table(None);
        assert!(table.contains("`lockc members add host-B:5100`"), "{table}");
        let removes = table.contains("`lockc members remove 00000002`, and then");
        assert_eq!(removes, was_member, "{table}");
    }
}

/// Returns the verdict on a cluster of `members`. Each letter stands for a listed server: `a` to
/// `e` for a member without a leader, `0` for a server without data, and `-` for a silent one.
fn verdict_without_leader(members: u64, listed: &str) -> String {
    let server = ServerId::A;
    let reports = listed.chars().map(|letter| {
        let mut state = status(server, RoleName::Starting);
        let mut member = member(letter.into(), 0);
        member.leader = None;
        member.members = members;
        if letter == '0' {
            state.cluster = None;
            member.applied = None;
        }
        state.member = Some(member);
        report(
            server,
            (letter != '-')
                .then_some(state)
                .ok_or(AttemptError::NoAnswer),
        )
    });
    ClusterStatus::new(&reports.collect::<Vec<_>>()).verdict()
}

#[test]
fn a_member_without_its_files_forbids_a_stop_and_a_backup_waits_for_a_leader() {
    let judge = |reports: &[ServerReport]| {
        let status = ClusterStatus::new(reports);
        let verdict = status.verdict();
        assert!(verdict.contains("stop no server"), "{verdict}");
        let starts_others = verdict.contains("Start the members that are down, and then run");
        assert_eq!(starts_others, !status.serves, "{verdict}");
        status.serves
    };
    let mut state = status(ServerId::B, RoleName::Follower);
    state.member = Some(member(2, 1));
    state.data_fault = Some("its log is missing".to_owned());
    state.in_sync = false;
    let mut reports = cluster(3, &[]);
    reports[1] = report(ServerId::B, Ok(state.clone()));
    assert!(judge(&reports));

    state.role = RoleName::Starting;
    state.member.insert(member(2, 1)).leader = None;
    assert!(!judge(&[report(ServerId::B, Ok(state))]));
}

#[test]
fn a_cluster_is_said_not_to_serve_only_if_the_silent_members_are_no_majority() {
    for (members, listed) in [(3, "ab-"), (3, "ab"), (3, "a0-"), (3, "ab--"), (5, "abc--")] {
        let verdict = verdict_without_leader(members, listed);
        assert!(verdict.contains("does NOT serve"), "{listed}: {verdict}");
    }
    let may_serve = [
        (3, "a--"),
        (3, "a"),
        (3, "aaa"),
        (3, "a--0"),
        (3, "0--"),
        (4, "ab--"),
        (5, "ab---"),
    ];
    for (members, listed) in may_serve {
        let verdict = verdict_without_leader(members, listed);
        assert!(verdict.contains("may be serving"), "{listed}: {verdict}");
        assert!(!verdict.contains("NOT serve"), "{listed}: {verdict}");
    }
}

/// Gives each server a clock that is so many seconds ahead, and reads it within `round_trip`.
fn with_clocks(mut reports: Vec<ServerReport>, ahead: &[u64], round_trip: u64) -> ClusterStatus {
    let start = std::time::Instant::now();
    for (index, (report, ahead)) in reports.iter_mut().zip(ahead).enumerate() {
        // The servers are asked at different times.
        let after = 20 * index as u64;
        let asked = start + Duration::from_secs(after);
        let mut status = report.status.clone().expect("a status");
        status.clock = Some(Duration::from_secs(after + ahead));
        status.highest_token = Some(lockservice::Token::new(7));
        status.tokens_ahead = Some(Duration::from_mins(10));
        report.status = Ok(status.exchanged(asked, asked + Duration::from_secs(round_trip)));
    }
    ClusterStatus::new(&reports)
}

#[test]
fn a_clock_that_is_more_than_five_seconds_off_is_named_in_place_of_the_tokens() {
    let first_sentence = |ahead: &[u64], round_trip| {
        let status = with_clocks(cluster(3, &[]), ahead, round_trip);
        assert!(status.is_whole());
        let sentences = status.sentences();
        assert_eq!(sentences.len(), 2, "{sentences:?}");
        sentences[0].clone()
    };
    for (ahead, round_trip, expected) in [
        (
            &[600, 0, 0][..],
            0,
            "The clock of A is 10m ahead of that of",
        ),
        (&[600, 600, 0], 0, "The clock of C is 10m behind that of"),
        (&[0, 6, 0], 0, "The clock of B is 6s ahead of that of"),
        (&[0, 5, 0], 0, "At C, tokens have reached"),
        (&[0, 7, 0], 2, "At C, tokens have reached"),
        (&[0, 8, 0], 2, "The clock of B is 8s ahead of that of"),
    ] {
        let sentence = first_sentence(ahead, round_trip);
        assert!(sentence.starts_with(expected), "{ahead:?}: {sentence}");
    }
}

#[test]
fn a_server_that_tells_no_time_is_left_out_of_the_comparison() {
    let status = with_clocks(cluster(3, &[]), &[0, 60], 0);
    let json: Value = serde_json::from_str(&status.json().expect("it encodes")).expect("JSON");
    let offsets = [0, 1, 2].map(|it| json["servers"][it]["clock_offset_seconds"].as_f64());
    assert_eq!(offsets, [Some(-60.0), None, None]);
}

/// A frozen leader can reply last, when the replies of the others are from before their election.
#[test]
fn replies_without_a_confirmed_leader_are_asked_for_again_even_if_none_is_missing() {
    for (role, unconfirmed, is_outdated) in [
        (RoleName::Follower, false, true),
        (RoleName::Leader, true, true),
        (RoleName::Leader, false, false),
    ] {
        let mut first = status(ServerId::A, role);
        first.unconfirmed = unconfirmed;
        let second = status(ServerId::B, RoleName::Follower);
        let reports = [
            report(ServerId::A, Ok(first)),
            report(ServerId::B, Ok(second)),
        ];
        assert_eq!(crate::recheck::needs_recheck(&reports), is_outdated);
    }
}
