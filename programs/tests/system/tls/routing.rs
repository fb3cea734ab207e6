//! The policy that `docs/performance.md` gives each of several independent clusters.

use super::cluster::Cluster;

const PAGE: &str = include_str!("../../../../docs/performance.md");

#[tokio::test]
async fn the_documented_policy_refuses_the_names_of_other_clusters() {
    let (_, rest) = PAGE.split_once("```toml").expect("a policy");
    let (policy, _) = rest.split_once("```").expect("its end");
    let mut cluster = Cluster::new();
    let access = cluster.write_policy(policy);
    cluster.start_three(&access).await;
    let ops = cluster.ca.client("ops");
    let app = cluster.ca.client("app");
    cluster
        .lockc_as(&ops, &["members", "init"])
        .assert()
        .code(0);

    for (name, code) in [("p17/a", 0), ("p18/a", 77), ("p170/a", 77), ("a", 77)] {
        let mut run = cluster.lockc_as(&app, &["run", name]);
        run.args(["--", "/bin/sh", "-c", ":"]).assert().code(code);
        cluster.lockc_as(&app, &["lock", name]).assert().code(code);
    }
    cluster.lockc_as(&app, &["show", "p18/a"]).assert().code(77);
    cluster.lockc_as(&ops, &["lock", "p17/b"]).assert().code(0);
    cluster.lockc_as(&ops, &["lock", "p18/a"]).assert().code(77);
}
