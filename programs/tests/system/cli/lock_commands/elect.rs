//! One leader at a time.

use std::time::Duration;

use futures::future::join_all;
use lockservice::testkit::{Cluster, Pair, PairOptions, Proxy};
use lockservice::{ServerId, Servers, Token};
use rustix::process::Signal;
use tokio::time::sleep;

use super::waiters::{queue, wait_for_waiters};
use crate::support::fixture::Fixture;
use crate::support::lockc::Lockc;
use crate::support::program::Program;

/// Waits until the program is elected, and returns its token.
async fn elected(candidate: &mut Program) -> u64 {
    let line = candidate.line().await;
    let token = line.strip_prefix("leader ").expect(&line);
    token.parse().expect("a token")
}

#[tokio::test]
async fn a_leader_that_resigns_is_followed_by_the_next_with_a_higher_token() {
    for signal in [Signal::INT, Signal::TERM] {
        let fixture = Fixture::new().await;
        let clerk = fixture.clerk().await;
        let mut first = fixture.start("elect boss");
        let token = elected(&mut first).await;
        let mut second = fixture.start("elect boss");
        wait_for_waiters(&clerk, "boss", 1).await;
        first.send(signal);
        let ended = first.ended().await;
        assert_eq!((ended.code, ended.stderr.as_str()), (Some(0), ""));
        assert!(elected(&mut second).await > token);
    }
}

#[tokio::test]
async fn a_leader_is_shown_by_who_runs_which_command_where() {
    let fixture = Fixture::new().await;
    let mut leader = fixture.start("elect boss");
    let token = elected(&mut leader).await;
    let told = fixture.output("show boss --json").await.json();
    let name = told["holders"][0]["session_name"].as_str();
    let name = name.unwrap_or_else(|| panic!("{told}"));
    let command = format!(", pid {}, `lockc elect`", leader.pid().as_raw_nonzero());
    assert!(name.contains('@') && name.ends_with(&command), "{name}");
    let shown = fixture.output("show boss").await.stdout;
    let first = shown.lines().next().unwrap_or_default();
    let expected = format!("boss is held by {name}, for ");
    assert!(first.starts_with(&expected), "{first}");
    assert!(
        first.ends_with(&format!(", token {token}; nobody waits")),
        "{first}"
    );
}

#[tokio::test]
async fn a_candidate_that_is_stopped_leaves_with_1() {
    let fixture = Fixture::new().await;
    let clerk = fixture.clerk().await;
    let held = clerk.acquire("boss").await.expect("it is free");
    let candidate = fixture.start("elect boss");
    wait_for_waiters(&clerk, "boss", 1).await;
    candidate.send(Signal::TERM);
    let ended = candidate.ended().await;
    assert_eq!((ended.code, ended.stdout.as_str()), (Some(1), ""));
    wait_for_waiters(&clerk, "boss", 0).await;
    held.release().await.expect("it is held");
}

#[tokio::test]
async fn a_leader_that_no_server_answers_any_more_ends_with_75() {
    let mut fixture = Fixture::new().await;
    let mut leader = fixture.start("elect boss --lease 3s");
    elected(&mut leader).await;
    for server in ServerId::BOTH {
        fixture.pair.stop(server);
    }
    let ended = leader.ended().await;
    assert_eq!(ended.code, Some(75));
    assert_eq!(ended.stderr.lines().count(), 1, "{}", ended.stderr);
    assert!(
        ended.stderr.contains("the leadership was lost"),
        "{}",
        ended.stderr
    );
}

async fn proxies_to(servers: &Servers) -> Vec<Proxy> {
    let start = async |server| Proxy::start(server).await.expect("a free port");
    join_all(servers.addresses().iter().cloned().map(start)).await
}

/// Starts a candidate that reaches the servers only through `proxies`.
fn behind(proxies: &[Proxy], name: &str) -> Program {
    let addresses: Vec<_> = proxies.iter().map(|it| it.addr().to_string()).collect();
    let args = [
        "elect",
        name,
        "--lease=5s",
        "--timeout=5s",
        "--no-discovery",
    ];
    Lockc::at(addresses.join(",")).args(args).start()
}

#[tokio::test]
#[ignore = "takes long: `.ci/run exhaustive` runs it"]
async fn a_leader_that_is_cut_off_has_exited_when_its_successor_is_elected() {
    let (pair, cluster) = tokio::join!(Pair::start(PairOptions::threads()), Cluster::start(3));
    let cut_off = async |servers: &Servers, name, signal: Option<Signal>, code, why| {
        let proxies = proxies_to(servers).await;
        let mut leader = behind(&proxies, name);
        elected(&mut leader).await;
        let mut successor = Lockc::at(servers).args(["elect", name]).start();
        proxies.iter().for_each(Proxy::blackhole);
        signal.inspect(|signal| leader.send(*signal));
        elected(&mut successor).await;
        let status = leader.child.try_wait().expect("it is ours");
        assert!(status.is_some(), "there are two leaders of `{name}`");
        let ended = leader.ended().await;
        assert_eq!(ended.code, Some(code), "{ended:?}");
        assert!(ended.stderr.contains(why), "{ended:?}");
    };
    let both = [pair.servers(), cluster.servers()].map(async |servers| {
        tokio::join!(
            cut_off(servers, "leads", None, 75, "not renewed in time"),
            cut_off(servers, "resigns", Some(Signal::TERM), 0, "cannot release"),
        )
    });
    join_all(both).await;
}

#[tokio::test]
#[ignore = "takes long: `.ci/run exhaustive` runs it"]
async fn a_candidate_whose_session_took_most_of_its_lease_to_open_still_leads() {
    let fixture = Fixture::new().await;
    let proxies = proxies_to(fixture.pair.servers()).await;
    proxies.iter().for_each(Proxy::blackhole);
    let mut candidate = behind(&proxies, "a");
    // By the time of this message, the candidate has begun to open its session with a lease.
    assert!(candidate.complaint().await.contains("still trying"));
    sleep(Duration::from_millis(4_200)).await;
    proxies.iter().for_each(Proxy::pass);
    elected(&mut candidate).await;
    candidate.send(Signal::TERM);
    assert_eq!(candidate.ended().await.code, Some(0));
}

#[tokio::test]
async fn a_leader_with_a_short_lease_outlives_a_primary_that_is_asked_to_end() {
    let mut fixture = Fixture::new().await;
    // The cut makes all clients call the backup, which relays their polls to the primary. The
    // primary may hold the next candidate's poll for a minute.
    fixture.pair.cut_client(ServerId::A);
    let mut leader = fixture.start("elect boss --lease 2s");
    let token = elected(&mut leader).await;
    let clerk = fixture.clerk().await;
    let next = queue(&clerk, "boss", 0).await;
    fixture.pair.terminate(ServerId::A).await;
    let lock = clerk.show("boss").await.expect("an answer");
    let held_by = lock.entries[0].token.map(Token::get);
    assert_eq!(held_by, Some(token), "{lock:?}");
    leader.send(Signal::TERM);
    let ended = leader.ended().await;
    assert_eq!((ended.code, ended.stderr.as_str()), (Some(0), ""));
    assert!(next.await.expect("no panic").token().get() > token);
}

#[tokio::test]
#[ignore = "takes long: `.ci/run exhaustive` runs it"]
async fn candidates_wait_through_an_outage_also_one_at_their_start() {
    let (mut pair, mut cluster) =
        tokio::join!(Pair::start(PairOptions::threads()), Cluster::start(3));
    tokio::join!(
        outlast(pair.servers().clone(), &mut pair, Pair::kill, Pair::run),
        outlast(
            cluster.servers().clone(),
            &mut cluster,
            Cluster::kill,
            Cluster::run
        ),
    );
}

async fn outlast<G>(
    servers: Servers,
    group: &mut G,
    kill: fn(&mut G, ServerId),
    run: fn(&mut G, ServerId),
) {
    let start = |name| {
        Lockc::at(&servers)
            .args(["elect", name, "--lease=2s", "--timeout=1s"])
            .start()
    };
    let mut leader = start("a");
    let token = elected(&mut leader).await;
    let mut early = start("a");
    let clerk = lockservice::Clerk::connect(servers.clone()).await;
    wait_for_waiters(&clerk.expect("a server answers"), "a", 1).await;
    servers.ids().for_each(|server| kill(group, server));
    let mut late = start("b");
    let notice = late.complaint().await;
    assert!(
        notice.contains("still trying: no server answered"),
        "{notice}"
    );
    assert_eq!(leader.ended().await.code, Some(75));
    // The candidates' sessions have ended by this point. The outage then also outlasts the
    // candidates' call timeout.
    sleep(Duration::from_secs(2)).await;
    servers.ids().for_each(|server| run(group, server));
    assert!(elected(&mut early).await > token);
    assert!(elected(&mut late).await > token);
}

#[tokio::test]
async fn a_permanent_error_ends_a_candidate_and_an_observer() {
    let group = crate::support::group::Group::pair();
    let policy = group.path().join("access.toml");
    let uid = rustix::process::getuid().as_raw();
    let text = format!(
        "[[identity]]\nname = 'me'\nuid = [{uid}]\nroles = ['me']\n[role.me]\n'b' = ['lock']\n"
    );
    std::fs::write(&policy, text).expect("a file");
    let mut group = group.with(&[format!("--access={}", policy.display())]);
    group.start_all().await;
    group.lockc(&["elect", "a"]).assert().code(77);
    group.lockc(&["observe", "b"]).assert().code(77);
}
