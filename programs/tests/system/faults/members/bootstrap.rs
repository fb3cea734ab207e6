//! How a cluster forms.

use std::collections::BTreeSet;
use std::sync::Arc;

use assert_cmd::Command;
use futures::future::join_all;
use lockservice::internals::administration::Survey;
use lockservice::testkit::{Proxy, Reserved, wait_until};
use lockservice::{Network, Servers, SystemNetwork};
use lockservice_test_support::launch::{Launch, wait_for_log};

use super::cluster::{Cluster, TIMEOUT};

async fn bootstrap(cluster: &mut Cluster, member: usize, servers: &[usize]) {
    let servers = cluster.servers_of(servers);
    cluster
        .start_as(member, &["--bootstrap", "--servers", &servers])
        .await;
}

#[tokio::test]
async fn bootstrap_needs_all_servers_and_wiped_ones_form_no_second_cluster() {
    let mut cluster = Cluster::new();
    let assert_two_are_new = |cluster: &Cluster| {
        let servers = cluster.servers_of(&[0, 1]);
        cluster.refused(
            &["--servers", &servers, "members", "list"],
            1,
            "members init",
        );
    };
    for member in [0, 1] {
        bootstrap(&mut cluster, member, &[0, 1, 2]).await;
        cluster.logs(member, "waiting to bootstrap").await;
    }
    assert_two_are_new(&cluster);
    bootstrap(&mut cluster, 2, &[2, 1, 0]).await;
    cluster.wait_until_whole();
    cluster.lockc(&["lock", "a"]).assert().code(0);

    cluster.kill_all();
    for member in [0, 1] {
        cluster.remove_data(member);
        bootstrap(&mut cluster, member, &[0, 1, 2]).await;
        cluster.logs(member, "waiting to bootstrap").await;
    }
    bootstrap(&mut cluster, 2, &[0, 1, 2]).await;
    for member in [0, 1] {
        cluster.logs(member, "already belongs to cluster").await;
    }
    assert_two_are_new(&cluster);
}

#[tokio::test]
async fn a_list_of_two_or_four_starts_a_member_and_no_new_server() {
    let mut cluster = Cluster::begun().await;
    cluster.lockc(&["lock", "a"]).assert().code(0);
    cluster.kill_all();
    for (member, listed) in [(0, &[0, 1][..]), (1, &[0, 1, 2, 3]), (2, &[0, 1, 2])] {
        bootstrap(&mut cluster, member, listed).await;
    }
    cluster.wait_until_whole();
    cluster.lockc(&["lock", "a"]).assert().code(1);

    let servers = format!("--servers={}", cluster.servers_of(&[0, 1, 2, 3]));
    let run = async |cluster: &Cluster, command: &[&str], member| {
        let data = format!("--data-dir={}", cluster.data_dir(member).display());
        let listen = format!("--listen={}", cluster.address(member));
        let lockd = Launch::lockd(command).args(["--bootstrap", &servers, &data, &listen]);
        lockd.run(cluster.path()).await
    };
    assert_eq!(run(&cluster, &["check", "member"], 0).await.0, Some(0));
    for has_identity in [false, true] {
        if has_identity {
            // Nobody adds this server, so it belongs to no cluster.
            bootstrap(&mut cluster, 3, &[1, 2, 3]).await;
            cluster.kill(3);
        }
        for command in [&["check", "member"][..], &["member"]] {
            let (code, said) = run(&cluster, command, 3).await;
            assert!(code == Some(2) && said.contains("found 4"), "{said}");
            assert_eq!(cluster.data_dir(3).join("identity").exists(), has_identity);
        }
    }
}

#[tokio::test]
async fn concurrent_inits_with_differently_ordered_lists_form_one_cluster() {
    let mut cluster = Cluster::new();
    cluster.start_all().await;
    let network: Arc<dyn Network> = Arc::new(SystemNetwork::default());
    // Each init has seen three empty servers before any init goes on to form the cluster.
    let mut surveys = vec![];
    for order in [[0, 1, 2], [1, 2, 0], [2, 0, 1]] {
        let servers: Servers = cluster.servers_of(&order).parse().expect("a list");
        let survey = Survey::of(&network, servers.addresses(), TIMEOUT).await;
        surveys.push(survey.expect("all respond"));
    }
    let formed = join_all(surveys.into_iter().map(Survey::form)).await;
    let ids: BTreeSet<_> = formed
        .into_iter()
        .map(|it| it.expect("it succeeds").0)
        .collect();
    assert_eq!(ids.len(), 1);
    cluster.wait_until_whole();
}

#[tokio::test]
#[ignore = "takes long: `.ci/run exhaustive` runs it"]
async fn a_cluster_of_one_serves_and_grows_to_three() {
    let mut cluster = Cluster::new();
    bootstrap(&mut cluster, 0, &[0]).await;
    cluster.logs(0, "tolerates no failure").await;
    let only = cluster.address(0);
    cluster
        .lockc(&["--servers", &only, "lock", "a"])
        .assert()
        .code(0);
    cluster.kill(0);
    bootstrap(&mut cluster, 0, &[0]).await;
    assert_eq!(cluster.leader(), 0);
    cluster.lockc(&["health", &only]).assert().code(0);
    let is_whole = async || {
        let status = cluster.lockc(&["--servers", &only, "status"]).output();
        let status = status.expect("lockc runs").stdout;
        String::from_utf8_lossy(&status).contains("is whole, but tolerates no failure")
    };
    wait_until("a cluster of one is whole", TIMEOUT, is_whole).await;
    for member in [1, 2] {
        // On another machine, the same command line bootstraps no second cluster.
        bootstrap(&mut cluster, member, &[0]).await;
        cluster.logs(member, "does not list this server").await;
        let add = [
            "--servers",
            &only,
            "members",
            "add",
            &cluster.address(member),
        ];
        cluster.lockc(&add).assert().code(0);
    }
    cluster.logs(0, "more members than --servers lists").await;
    cluster.wait_until_whole();
    cluster.kill(0);
    cluster.remove_data(0);
    bootstrap(&mut cluster, 0, &[0]).await;
    cluster.logs(0, "has a member at this address").await;
    cluster.lockc(&["lock", "a"]).assert().code(1);
}

#[tokio::test]
async fn a_cluster_of_one_is_not_initialized_through_a_load_balancer() {
    let mut cluster = Cluster::new();
    cluster.start(0).await;
    let own = cluster.address(0);
    let balancer = Proxy::start(own.parse().expect("an address"))
        .await
        .expect("it is free");
    let init = ["--servers", &balancer.addr().to_string(), "members", "init"];
    cluster.refused(&init, 1, "must list every member");
    cluster
        .lockc(&["--servers", &own, "members", "init"])
        .assert()
        .code(0);
}

#[tokio::test]
#[ignore = "takes long: `.ci/run exhaustive` runs it"]
async fn the_removed_first_server_of_a_grown_cluster_forms_no_second_cluster() {
    let mut cluster = Cluster::new();
    bootstrap(&mut cluster, 0, &[0]).await;
    cluster.logs(0, "tolerates no failure").await;
    let add = |cluster: &Cluster, member| {
        let add = ["members", "add", &cluster.address(member)];
        cluster.lockc(&add).assert().code(0);
    };
    for member in [1, 2] {
        cluster.start(member).await;
        add(&cluster, member);
    }
    cluster.wait_until_whole();
    cluster.lockc(&["lock", "db"]).assert().code(0);
    let remove = ["members", "remove", &cluster.member_at(0)];
    cluster.lockc(&remove).assert().code(0);
    // The other members remember the removed server across a restart.
    cluster.kill_all();
    cluster.remove_data(0);
    for member in [1, 2] {
        cluster.start(member).await;
    }
    bootstrap(&mut cluster, 0, &[0]).await;
    let has_decided = async || {
        let log = cluster.log(0);
        log.contains("not bootstrapping") || log.contains("bootstrapped")
    };
    wait_until("it has decided", TIMEOUT, has_decided).await;
    let advice = format!("`lockc members add {}`", cluster.address(0));
    let log = cluster.log(0);
    assert!(
        !log.contains("bootstrapped") && log.contains(&advice),
        "{log}"
    );
    add(&cluster, 0);
    cluster.wait_until_whole();
    cluster.lockc_at(0, &["lock", "db"]).assert().code(1);
}

#[tokio::test]
async fn a_member_that_listens_outside_its_bootstrap_list_says_so() {
    let place = tempfile::tempdir().expect("a directory");
    let ports = [(); 2].map(|()| Reserved::tcp().expect("a free port"));
    let [own, other] = ports.each_ref().map(|it| it.addr().to_string());
    let named = own.replace("127.0.0.1", "localhost");
    let lockd = env!("CARGO_BIN_EXE_lockd");
    for (number, (listed, advertise, is_warned)) in [
        (&other, None, true),
        (&other, Some(&other), true),
        (&own, None, false),
        (&named, Some(&named), false),
    ]
    .into_iter()
    .enumerate()
    {
        let data = place.path().join(number.to_string());
        let mut args = vec![
            "member",
            "--bootstrap",
            "--listen",
            &own,
            "--servers",
            listed,
        ];
        args.extend(["--data-dir", data.to_str().expect("text")]);
        args.extend(advertise.iter().flat_map(|it| ["--advertise", it]));
        let check = Command::new(lockd)
            .env_clear()
            .arg("check")
            .args(&args)
            .assert();
        let checked = String::from_utf8_lossy(&check.get_output().stdout);
        let member = Launch::lockd(args).spawn(place.path());
        wait_for_log(&member, "with its data in").await;
        let warning = format!("listens on {own}, which --servers does not list");
        for said in [&*checked, &member.log()] {
            assert_eq!(said.contains(&warning), is_warned, "{number}: {said}");
        }
    }
}
