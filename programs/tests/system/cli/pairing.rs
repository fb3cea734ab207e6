//! How two servers form a pair, and what the programs say if the two do not match.

use rustix::process::Signal;
use serde_json::Value;

use super::test_dir::{TIMEOUT, TestDir};
use crate::support::lockc::Lockc;

#[tokio::test]
async fn the_locks_survive_when_the_primary_is_killed_and_the_pair_becomes_whole_again() {
    let place = TestDir::new();
    let primary = place.listening(&["primary"]).await;
    let _backup = place.listening(&["backup"]).await;
    place.lockc(&["lock", "x"]).assert().code(0);

    primary.send(Signal::KILL);
    assert_eq!(primary.exit_code().await, None);
    place
        .lockc(&["lock", "x"])
        .assert()
        .code(1)
        .stdout("false\n");
    place
        .lockc(&["lock", "y"])
        .assert()
        .code(0)
        .stdout("true\n");

    let _primary = place.listening(&["primary"]).await;
    place.wait_until_whole();
    assert_eq!(place.status()["servers"][1]["role"], "primary");
    place.lockc(&["lock", "x"]).assert().code(1);
}

#[tokio::test]
async fn servers_with_different_peer_timeouts_serve_nobody_until_that_is_corrected() {
    let place = TestDir::new();
    let mut primary = place.listening(&["primary"]).await;
    let mut backup = place.listening(&["backup", "--peer-timeout", "2s"]).await;
    for lockd in [&mut primary, &mut backup] {
        let line = lockd.line_with("cannot pair").await;
        assert!(line.contains("the peer timeouts differ"), "{line}");
    }
    place.wait_for_status("both say why", |status| {
        let reason = |server: usize| status["servers"][server]["obstacle"].as_str();
        let says = |server| reason(server).is_some_and(|why| why.contains("--peer-timeout"));
        says(0) && says(1)
    });
    let locked = place.lockc(&["--timeout", "1s", "lock", "x"]).output();
    let locked = locked.expect("lockc runs");
    assert_eq!(locked.status.code(), Some(69), "{locked:?}");
    let status = place.status();
    assert_eq!(status["whole"], false, "{status}");
    for server in [0, 1] {
        assert_eq!(status["servers"][server]["role"], "starting", "{status}");
    }

    backup.send(Signal::TERM);
    assert_eq!(backup.exit_code().await, Some(0));
    let _backup = place.listening(&["backup"]).await;
    place.wait_until_whole();
}

#[tokio::test]
async fn the_smaller_limits_of_two_servers_apply_and_both_say_so() {
    let place = TestDir::new();
    let mut primary = place.listening(&["primary"]).await;
    let mut backup = place.listening(&["backup", "--max-locks", "2"]).await;
    for (lockd, differ) in [
        (&mut primary, "--max-locks is 4000000 here and 2 there"),
        (&mut backup, "--max-locks is 2 here and 4000000 there"),
    ] {
        let line = lockd.line_with("limits of the two servers differ").await;
        assert!(line.contains("WARN") && line.contains(differ), "{line}");
    }
    place.wait_until_whole();
    for lock in ["x", "y"] {
        place.lockc(&["lock", lock]).assert().code(0);
    }
    assert_eq!(place.status()["servers"][0]["role"], "primary");
    let refused = place.lockc(&["--timeout", "1s", "lock", "z"]).output();
    let refused = refused.expect("lockc runs");
    let says = String::from_utf8_lossy(&refused.stderr);
    assert!(!refused.status.success(), "{refused:?}");
    assert!(says.contains("locks"), "{says}");
}

#[tokio::test]
async fn a_list_of_servers_of_two_pairs_is_refused_by_name_and_grants_nothing() {
    let places = [TestDir::new(), TestDir::new()];
    let mut running = Vec::new();
    for place in &places {
        running.push(place.listening(&["primary"]).await);
        running.push(place.listening(&["backup"]).await);
        place.wait_until_whole();
    }
    let [one, other] = places.each_ref().map(|place| place.path().display());
    let first = format!("unix:{one}/a");
    let second = format!("unix:{other}/b");
    let mix = format!("{first},{second}");
    let lockc = |args: &[&str]| {
        let mut lockc = Lockc::at(&mix).into_assert();
        lockc.timeout(TIMEOUT);
        lockc.args(args).output().expect("lockc runs")
    };
    for args in [
        ["lock", "x"].as_slice(),
        &["unlock", "x"],
        &["run", "x", "--", "true"],
    ] {
        let refused = lockc(args);
        let error = String::from_utf8_lossy(&refused.stderr);
        assert_eq!(refused.status.code(), Some(2), "{args:?}: {refused:?}");
        assert!(error.contains("mixes two clusters"), "{args:?}: {error}");
        assert!(
            error.contains(&first) && error.contains(&second),
            "{args:?}: {error}"
        );
    }
    let json = lockc(&["status", "--json"]).stdout;
    let json: Value = serde_json::from_slice(&json).expect("it prints JSON");
    assert_eq!(json["whole"], false, "{json}");
    for server in [0, 1] {
        let cluster = places[server].status()["servers"][server]["cluster"].clone();
        let cluster = cluster.as_str().expect("it is a member of one");
        let told = json["mixed_clusters"].as_str().expect("it is told");
        assert!(told.contains(cluster), "{json}");
    }
    let text = lockc(&["status"]).stdout;
    let text = String::from_utf8_lossy(&text);
    assert!(
        text.contains("mixes two clusters") && !text.contains("whole"),
        "{text}"
    );
    for place in &places {
        place
            .lockc(&["lock", "x"])
            .assert()
            .code(0)
            .stdout("true\n");
    }
}

#[tokio::test]
async fn two_servers_started_as_the_same_one_both_say_so_once() {
    for (command, other, own, peer) in [
        ("primary", "backup", "a", "b"),
        ("backup", "primary", "b", "a"),
    ] {
        let place = TestDir::new();
        let mut first = place.listening(&[command]).await;
        let listen = format!("unix:{}/{peer}", place.path().display());
        let mut second = place.listening(&[command, "--listen", &listen]).await;
        let told = format!(
            "started as `{command}`, which --servers lists at unix:{}/{own}; \
             cannot pair with the `{other}` at unix:{}/{peer}",
            place.path().display(),
            place.path().display()
        );
        for (lockd, reason) in [
            (&mut first, "was started as the same server of the pair"),
            (&mut second, "the server connected to itself"),
        ] {
            let line = lockd.line_with("cannot pair").await;
            assert!(line.contains(&told) && line.contains(reason), "{line}");
        }
        second.send(Signal::TERM);
        let (_, rest) = second.rest().await;
        assert!(!rest.contains("cannot pair"), "{rest}");

        let _second = place.listening(&[other]).await;
        place.wait_until_whole();
        first.send(Signal::TERM);
        let (_, rest) = first.rest().await;
        assert!(!rest.contains("cannot pair"), "{rest}");
    }
}

#[tokio::test]
async fn a_server_that_waits_for_its_peer_says_where_and_why() {
    let place = TestDir::new();
    let mut primary = place.start(&["primary", "--peer-timeout", "100ms"]);
    let line = primary.line_with("waiting for the other server").await;
    let address = format!("the `backup` at unix:{}/b: ", place.path().display());
    assert!(line.contains(&address), "{line}");
    assert!(line.contains("nobody listens there"), "{line}");
    let _backup = place
        .listening(&["backup", "--peer-timeout", "100ms"])
        .await;
    primary.line_with("primary of view 1A").await;
}
