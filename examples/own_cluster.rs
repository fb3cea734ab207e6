//! Three members of a cluster in one process. All of them restart, and a lock is still held.
//!
//! ```text
//! cargo run --locked --example own_cluster
//! ```
//!
//! An application needs the feature `quorum`, and runs one member on each of its machines.

use std::error::Error;
use std::path::Path;

use lockservice::{BindError, Clerk, ServeError, Server, Servers};
use tokio::task::JoinSet;
use tokio_util::sync::CancellationToken;

#[tokio::main(flavor = "current_thread")]
async fn main() -> Result<(), Box<dyn Error>> {
    let directory = tempfile::tempdir()?;
    let address = |name| format!("unix:{}", directory.path().join(name).display());
    // For TCP, each address is `HOST:PORT`.
    let servers = Servers::of(["a", "b", "c"].map(address))?;

    for (run, is_free) in [("first start", true), ("after a restart", false)] {
        let stop = CancellationToken::new();
        let members = start(&servers, directory.path(), &stop).await?;

        let clerk = Clerk::connect(servers.clone()).await?;
        let locked = clerk.lock("jobs/nightly").await?;
        println!("{run}: lock() returns {locked}");
        assert_eq!(locked, is_free);
        clerk.close().await;

        stop.cancel();
        for stopped in members.join_all().await {
            stopped?;
        }
    }
    Ok(())
}

/// Runs each member in a task. The members form the cluster at their first start only.
async fn start(
    servers: &Servers,
    directory: &Path,
    stop: &CancellationToken,
) -> Result<JoinSet<Result<(), ServeError>>, BindError> {
    let mut members = JoinSet::new();
    for (index, address) in servers.addresses().iter().enumerate() {
        let member = Server::member(directory.join(format!("data{index}")), address.clone());
        let server = member.servers(servers).bootstrap(true).bind().await?;
        members.spawn(server.run(stop.clone().cancelled_owned()));
    }
    Ok(members)
}
