//! The mistakes around a restore that leave one list of servers with several clusters.

use std::collections::BTreeSet;

use lockservice_test_support::testbed::poll;
use rustix::process::Signal;
use serde_json::Value;

use super::site::{CLUSTER, Site};
use crate::support::preload;

const HELD_BACK: &str = "it was restored, and";

/// A cluster under TLS and a policy that has the lock `pause`, and a backup. Each server that
/// starts from now on lists all three.
async fn saved() -> Site {
    let mut site = Site::start_secure(CLUSTER).await;
    site.sh("lockc lock pause; lockc backup saved.json");
    site.options = format!("{} --servers {}", site.options, site.list());
    site
}

/// Restores a stopped server without a list of the others.
fn restore(site: &Site, server: usize) {
    let address = &site.addresses[server];
    site.sh(&format!(
        "rm -r data{server}; LOCK_SERVERS={address} lockd restore saved.json --wait 100ms \
         --data-dir data{server} --listen {address} --tls-cert tls/{0}.pem \
         --tls-key tls/{0}-key.pem",
        site.host(server)
    ));
}

/// The status of the server itself.
fn status_of(site: &Site, server: usize) -> Value {
    let address = &site.addresses[server];
    let ask = format!("lockc --servers {address} --no-discovery status --json || true");
    site.json(&ask)["servers"][0].take()
}

fn is_held_back(status: &Value) -> bool {
    let reason = status["reason"].as_str();
    reason.is_some_and(|it| it.contains(HELD_BACK))
}

fn until_held_back(site: &Site, server: usize, why: &str) {
    poll(
        "the server is held back",
        || status_of(site, server),
        |it| is_held_back(it) && it["reason"].to_string().contains(why),
    );
}

fn check_line(site: &Site, server: usize) -> String {
    let line = site.restore_line(server, "");
    line.replace("lockd restore", "lockd check member")
}

#[tokio::test]
async fn of_servers_that_were_all_restored_and_start_at_once_at_most_one_serves() {
    let mut site = saved().await;
    site.kill_all();
    (0..3).for_each(|server| restore(&site, server));
    for server in 0..3 {
        let lockd = site.launch(server);
        site.spawn(server, lockd);
    }
    let decided = |server| {
        let has_decided = |it: &Value| is_held_back(it) || it["role"] == "leader";
        poll("it decides", || status_of(&site, server), has_decided)
    };
    let serving: Vec<_> = (0..3).filter(|it| !is_held_back(&decided(*it))).collect();
    assert!(serving.len() <= 1, "{serving:?}");

    let kept = serving.first().copied().unwrap_or(0);
    let others = || (0..3).filter(move |it| *it != kept);
    for other in others() {
        site.logs(other, HELD_BACK).await;
        let check = check_line(&site, other);
        site.exits(&check, 2, &["restore"]).await;
    }
    // One of the others would serve, if it were the last one.
    others().for_each(|it| site.signal(it, Signal::STOP));
    others().for_each(|it| site.kill(it));
    site.exits("lockc lock pause", 1, &[]).await;
    for other in others() {
        site.sh(&format!("rm -r data{other}"));
        site.join(other).await;
    }
    site.until_whole().await;
}

#[tokio::test]
async fn a_server_that_was_restored_beside_a_majority_never_serves_and_clients_skip_it() {
    let mut site = saved().await;
    site.kill(0);
    site.sh("lockc lock later; mv data0 broken");
    let line = site.restore_line(0, "saved.json --wait 1h");
    let advice = ["needs no restore", "Replace a server"];
    site.exits(&line, 69, &advice).await;

    site.sh("mv broken data0");
    restore(&site, 0);
    site.exits(&check_line(&site, 0), 2, &advice).await;
    site.start_one(0).await;
    until_held_back(&site, 0, "needs no restore");
    site.logs(0, "needs no restore").await;
    site.exits("lockc lock later", 1, &[]).await;

    // The others are unreachable while they restart.
    site.kill(1);
    site.kill(2);
    site.exits("lockc --timeout 3s lock later", 69, &[]).await;
    site.kill(0);
    let start = line.replace("lockd restore", "lockd member");
    let start = start.replace("saved.json --wait 1h", "");
    site.exits(&start, 69, &["a cluster that serves"]).await;
    site.start_one(1).await;
    site.start_one(2).await;
    site.exits("lockc lock later", 1, &[]).await;
    site.exits(&line, 69, &advice).await;
}

#[tokio::test]
async fn a_restored_server_waits_for_one_that_hangs_or_rejects_it_but_not_for_an_empty_one() {
    let mut site = saved().await;
    site.kill_all();
    restore(&site, 0);
    site.sh("rm -r data1 data2");
    site.start_one(1).await;
    site.signal(1, Signal::STOP);
    site.start_one(0).await;
    until_held_back(&site, 0, "no answer");

    let without_tls = site.lockd(2);
    site.serve(2, without_tls).await;
    site.signal(1, Signal::CONT);
    until_held_back(&site, 0, &site.addresses[2]);
    site.kill(2);
    site.exits("lockc lock pause", 1, &[]).await;

    // A server that hangs holds up only the first start.
    site.signal(1, Signal::STOP);
    site.terminate(0).await;
    site.start_one(0).await;
    let unlock = format!("lockc --servers {} unlock pause", site.addresses[0]);
    site.sh(&unlock);
}

const WAITS: &str = "Both would grant the same locks";

/// Restores the first two servers, and lets each serve alone. Returns the ids of their clusters.
async fn restored_twice() -> (Site, Vec<Value>) {
    let mut site = saved().await;
    site.kill_all();
    let mut clusters = Vec::new();
    for server in [0, 1] {
        restore(&site, server);
        site.start_one(server).await;
        let address = &site.addresses[server];
        site.sh(&format!("lockc --servers {address} lock of-{server}"));
        clusters.push(status_of(&site, server)["cluster"].take());
        site.terminate(server).await;
    }
    (site, clusters)
}

#[tokio::test]
async fn of_two_restored_servers_that_start_together_one_waits() {
    let (mut site, _) = restored_twice().await;
    // A host that hangs keeps the first one asking while the second one starts.
    site.start_one(2).await;
    site.signal(2, Signal::STOP);
    site.start_one(1).await;
    site.start_one(0).await;
    site.logs(0, WAITS).await;
    assert!(!site.log(1).contains(WAITS), "{}", site.log(1));
}

#[tokio::test]
async fn a_restored_server_that_has_served_waits_while_a_later_restore_serves() {
    let (mut site, clusters) = restored_twice().await;
    site.start_one(1).await;
    site.exits("lockc lock of-1", 1, &[]).await;
    site.start_one(0).await;
    site.logs(0, WAITS).await;
    let log = site.log(0);
    let names = |it: &Value| log.contains(it.as_str().expect("an id"));
    assert!(
        clusters.iter().all(names) && !log.contains("empty"),
        "{log}"
    );
    site.exits("lockc lock of-1", 1, &[]).await;

    // It outwaits a restart of the other cluster, which ends none of its holders.
    site.kill(1);
    let alone = format!("lockc --servers {} --no-discovery", site.addresses[0]);
    site.exits(&format!("{alone} --timeout 4s lock of-1"), 69, &[])
        .await;
    site.sh("rm -r data1");
    site.start_one(1).await;
    site.exits("lockc lock of-0", 1, &[]).await;
    site.kill(1);
    site.terminate(0).await;
    site.start_one(0).await;
    site.exits("lockc lock of-0", 1, &[]).await;
}

/// A resolver for which `down.test` fails temporarily, and `gone.test` does not exist.
const RESOLVER: &str = r#"
#define _GNU_SOURCE
#include <dlfcn.h>
#include <netdb.h>
#include <string.h>
typedef const struct addrinfo *Hints;
int getaddrinfo(const char *host, const char *port, Hints hints, struct addrinfo **found) {
    if (host && strstr(host, "down.test")) return EAI_AGAIN;
    if (host && strstr(host, "gone.test")) return EAI_NONAME;
    __typeof__(&getaddrinfo) next = dlsym(RTLD_NEXT, "getaddrinfo");
    return next(host, port, hints, found);
}
"#;

#[tokio::test]
#[cfg_attr(not(target_os = "linux"), ignore = "needs LD_PRELOAD")]
async fn a_name_that_cannot_be_looked_up_holds_a_restore_up_unless_it_does_not_exist() {
    let mut site = Site::start(&CLUSTER[..1]).await;
    site.sh("lockc lock pause; lockc backup saved.json");
    site.kill(0);
    site.sh("rm -r data0");
    let library = preload::compile(&site, RESOLVER);
    let own = site.addresses[0].clone();
    let line = site.restore_line(0, "saved.json --wait 100ms");
    let restore = |others| format!("LD_PRELOAD={library} {line} --servers {own},{others}");
    let down = "a.down.test:1,b.down.test:1";
    let said = [
        "a.down.test:1 (",
        "b.down.test:1 (",
        "remove it from `servers`",
    ];
    site.exits(&restore(down), 69, &said).await;
    site.exits(&restore("gone.test:1"), 0, &[]).await;

    let lockd = site.lockd(0).env("LD_PRELOAD", &library);
    let lockd = lockd.args(["--servers", &format!("{own},{down}")]);
    site.serve(0, lockd).await;
    site.logs(0, said[2]).await;
    assert!(!site.log(0).contains("election"), "{}", site.log(0));
    site.kill(0);
    site.start_one(0).await;
    site.exits("lockc lock pause", 1, &[]).await;
}

#[tokio::test]
async fn a_server_that_was_restored_with_another_address_takes_members_under_a_policy() {
    let mut site = saved().await;
    site.kill_all();
    let elsewhere = site.elsewhere(0);
    site.sh(&format!(
        "rm -r data?; unset LOCK_TLS_CA LOCK_TLS_CERT LOCK_TLS_KEY
         LOCK_SERVERS={elsewhere} lockd restore saved.json --wait 100ms --data-dir data0 \
         --listen {elsewhere}"
    ));
    site.start_one(0).await;
    site.join(1).await;
    site.join(2).await;
    site.until_whole().await;
    let members = site.sh("lockc members list");
    assert!(!members.contains(&elsewhere), "{members}");
}

#[tokio::test]
async fn clients_skip_one_old_member_that_returns_but_refuse_a_majority() {
    let mut site = saved().await;
    site.kill_all();
    restore(&site, 2);
    site.start_one(2).await;
    let mut holder = site.background("exec lockc run work -- sh -c 'echo held; cat'");
    holder.line().await;

    site.start_one(0).await;
    site.logs(0, "belongs to another cluster").await;
    for _ in 0..3 {
        site.exits("lockc run -n work -- true", 1, &[]).await;
    }
    let backup = site.json("lockc backup -");
    assert_eq!(backup["cluster"], status_of(&site, 2)["cluster"]);
    let log = site.log(0);
    assert!(log.contains("stop this server"), "{log}");
    for said in [log, site.sh("lockc status 2>&1 || true")] {
        let misleads = said.contains("members init") || said.contains("members remove");
        assert!(!misleads, "{said}");
    }
    holder.close_stdin();
    assert_eq!(holder.ended().await.code, Some(0));

    site.start_one(1).await;
    let serves = |it: &Value| it["role"] != "starting";
    poll("the old cluster serves", || status_of(&site, 0), serves);
    site.exits("lockc lock a", 2, &["mixes two clusters"]).await;
    let ids: BTreeSet<_> = (0..3)
        .map(|it| status_of(&site, it)["cluster"].to_string())
        .collect();
    assert_eq!(ids.len(), 2);
}

#[tokio::test]
async fn a_mistyped_list_is_refused_while_the_right_cluster_has_no_leader() {
    let mut right = Site::start(CLUSTER).await;
    let wrong = Site::start(&CLUSTER[..1]).await;
    right.kill(1);
    right.kill(2);
    right.logs(0, "there is no leader").await;
    for list in [[&right, &wrong], [&wrong, &right]] {
        let list = list.map(|it| it.addresses[0].as_str()).join(",");
        let lock = format!("lockc --servers {list} lock a");
        right.exits(&lock, 2, &["mixes two clusters"]).await;
    }
}
