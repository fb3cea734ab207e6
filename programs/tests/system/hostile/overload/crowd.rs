//! Twice as many clients as the servers admit.

use std::fs;

use futures::future::join_all;
use lockservice::internals::rpc::{Purpose, dial};
use lockservice::testkit::wait_until;
use lockservice::transport::{Stream, SystemNetwork};
use lockservice::{Clerk, Error, LockGuard, Unavailable};
use rustix::process::getuid;

use crate::support::group::{Group, TIMEOUT};

const ROOM: usize = 12;

async fn hold(group: &Group, number: usize) -> Result<LockGuard, Error> {
    let clerk = Clerk::connect(group.servers()).await?;
    Ok(clerk.acquire(number.to_string()).await?)
}

#[tokio::test]
#[ignore = "takes long: `.ci/run exhaustive` runs it"]
async fn newcomers_above_a_limit_get_overloaded_and_holders_keep_their_locks() {
    for limit in ["clients", "connections"] {
        for group in [Group::pair(), Group::cluster()] {
            let mut group = group.with(&[format!("--max-{limit}={ROOM}")]);
            group.start_all().await;
            let mut guards = vec![hold(&group, 0).await.expect("there is room")];
            let mut refused = 0;
            // The clients come in two waves, because a cluster admits a batch as a whole, so that
            // one wave might fit.
            for wave in [1..2 * ROOM, 2 * ROOM..4 * ROOM] {
                for arrived in join_all(wave.map(|number| hold(&group, number))).await {
                    match arrived {
                        Ok(guard) => guards.push(guard),
                        Err(error) => match error.unavailable() {
                            Some(Unavailable::Overloaded { .. }) => refused += 1,
                            _ => panic!("{limit}: {error}"),
                        },
                    }
                }
            }
            assert!(refused > 0, "{limit}");
            for guard in guards {
                guard.release().await.expect("it is still held");
            }
        }
    }
}

#[tokio::test]
#[ignore = "takes long: `.ci/run exhaustive` runs it"]
async fn an_operator_sees_and_mends_full_servers_until_the_reserved_connections_are_taken() {
    for group in [Group::pair(), Group::cluster()] {
        let mut group = group.with(&[format!("--max-connections={ROOM}")]);
        group.start_all().await;
        let guard = hold(&group, 0).await.expect("there is room");
        let mut taken = fill(&group, Purpose::Client).await;
        let run = |group: &Group, words: &[&str]| group.lockc(words).output().expect("lockc runs");
        assert_eq!(run(&group, &["lock", "x"]).status.code(), Some(69));
        let grant = format!("--token={}", guard.token());
        let breaks = ["break", "0", &grant, "--reason=full"];
        for words in [&["status"][..], &["ls"], &["show", "0"], &breaks] {
            let output = run(&group, words);
            assert!(output.status.success(), "{words:?}: {output:?}");
        }
        guard.lost().await;

        let reserved = fill(&group, Purpose::Operator).await;
        assert!(reserved.len() <= 9 * group.size(), "{}", reserved.len());
        taken.extend(reserved);
        let output = loop {
            let output = run(&group, &["status"]);
            if !output.status.success() {
                break output;
            }
            // An earlier connection was still closing, and its slot has come free since.
            taken.extend(fill(&group, Purpose::Operator).await);
        };
        let [out, err] = [&output.stdout, &output.stderr].map(|it| String::from_utf8_lossy(it));
        assert_eq!(output.status.code(), Some(69));
        assert!(err.contains("has room for another connection"), "{err}");
        assert!(out.contains("The state of the servers is unknown"), "{out}");

        group.kill(1);
        let output = run(&group, &["status"]);
        let err = String::from_utf8_lossy(&output.stderr);
        assert!(err.contains("has room for another connection"), "{err}");
    }
}

#[tokio::test]
async fn only_an_administrator_gets_a_reserved_connection() {
    for (admin, reserved) in [(false, 0), (true, 8)] {
        let group = Group::pair();
        let file = group.path().join("access.toml");
        let uid = getuid().as_raw();
        let identity = format!("[[identity]]\nname = 'me'\nuid = [{uid}]\nroles = ['all']");
        let role = format!("[role.all]\nadmin = {admin}\n'*' = ['lock', 'look']");
        fs::write(&file, format!("{identity}\n{role}\n")).expect("a file");
        let access = format!("--access={}", file.display());
        let mut group = group.with(&[access, format!("--max-connections={ROOM}")]);
        group.start_all().await;
        let mut taken = Vec::new();
        let is_full = async || {
            taken.extend(fill(&group, Purpose::Client).await);
            taken.len() == 2 * ROOM
        };
        wait_until("both servers are full", TIMEOUT, is_full).await;
        assert_eq!(fill(&group, Purpose::Operator).await.len(), 2 * reserved);
    }
}

/// Connects to each server until it is busy.
async fn fill(group: &Group, purpose: Purpose) -> Vec<Stream> {
    let network = SystemNetwork::default();
    let mut streams = Vec::new();
    for address in group.servers().addresses() {
        while let Ok(stream) = dial(&network, address, purpose).await {
            streams.push(stream);
            assert!(streams.len() <= 3 * ROOM, "no limit applies");
        }
    }
    streams
}

#[tokio::test]
async fn a_clerk_that_took_the_last_session_can_acquire_and_an_operator_sees_that() {
    for group in [Group::pair(), Group::cluster()] {
        let mut group = group.with(&["--max-clients=1".to_owned()]);
        group.start_all().await;
        // The clerk does not hedge, because a hedged request could take the only session for a
        // moment.
        let clerk = Clerk::builder(group.servers()).hedge_delay(std::time::Duration::MAX);
        let clerk = clerk.connect().await.expect("there is room");
        let guard = clerk.acquire("x").await.expect("it trades its session");
        for words in [&["ls"][..], &["show", "x"]] {
            group.lockc(words).assert().success();
        }
        guard.release().await.expect("it is held");
    }
}
