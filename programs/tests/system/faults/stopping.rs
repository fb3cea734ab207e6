//! A server is asked to stop while clients wait at it.

use lockservice::{Clerk, Servers};

use crate::support::group::Group;

#[tokio::test]
#[ignore = "takes long: `.ci/run exhaustive` runs it"]
async fn a_server_stops_without_waiting_for_the_polls_of_its_holders() {
    for mut group in [Group::pair(), Group::cluster()] {
        group.start_all().await;
        let mut guards = Vec::new();
        for (server, address) in group.servers().addresses().iter().enumerate() {
            let only = Servers::of(vec![address.clone()]).expect("an address");
            let clerk = Clerk::builder(only).discovery(false).connect().await;
            let clerk = clerk.expect("answered");
            guards.push(clerk.acquire(server.to_string()).await.expect("granted"));
            // The clerk sends its long poll before this call, so the poll is on its way by the
            // reply.
            clerk.unlock("x").await.expect("answered");
        }
        // The followers stop first, because they relay polls. The leader then has no server to hand
        // over to.
        let mut reports = group.clerk().await.status().await;
        reports.sort_by_key(|it| it.status.as_ref().expect("it runs").role.leads());
        for server in reports.iter().map(|it| it.server.index()) {
            group.terminate(server).await;
            let log = group.log(server);
            assert!(!log.contains("stopped with calls unanswered"), "{log}");
        }
    }
}
