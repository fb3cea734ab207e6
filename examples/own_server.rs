//! Both servers of a pair in one process. One is asked to stop, and hands over to the other.
//!
//! ```text
//! cargo run --locked --example own_server
//! ```
//!
//! A program that runs only one of the servers does the same with one `ServerId`.

use std::error::Error;

use lockservice::{Clerk, Limits, ServeError, Server, ServerId, Servers};
use tokio::sync::oneshot;
use tokio::task::JoinHandle;

/// A running server: the sender that stops it, and the task that returns its result.
type Running = (oneshot::Sender<()>, JoinHandle<Result<(), ServeError>>);

#[tokio::main(flavor = "current_thread")]
async fn main() -> Result<(), Box<dyn Error>> {
    let directory = tempfile::tempdir()?;
    let address = |name| format!("unix:{}", directory.path().join(name).display());
    // For TCP, each address is `HOST:PORT`.
    let servers = Servers::new(address("a"), address("b"))?;
    let a = start(&servers, ServerId::A).await?;
    let b = start(&servers, ServerId::B).await?;

    let clerk = Clerk::connect(servers).await?;
    let guard = clerk.acquire("jobs/nightly").await?;
    println!("the lock is held with token {}", guard.token());

    stop(a).await?;
    println!("server A has stopped, and the lock is {:?}", guard.state());
    guard.release().await?;
    clerk.close().await;
    stop(b).await
}

/// Binds a server's address, and serves in a task.
async fn start(servers: &Servers, me: ServerId) -> Result<Running, Box<dyn Error>> {
    let mut limits = Limits::default();
    limits.locks = 10_000;
    // Any other setting that differs from its default goes on this builder too.
    let server = Server::builder(servers.clone(), me).limits(limits);
    let server = server.bind().await?;
    let (stop, stopped) = oneshot::channel();
    let serving = tokio::spawn(server.run(async {
        // An error means that the sender was dropped. The server stops then too, because nobody
        // could stop it later.
        let _ = stopped.await;
    }));
    Ok((stop, serving))
}

/// Asks a server to stop; it hands over to its peer, and answers what is in flight.
async fn stop((stop, serving): Running) -> Result<(), Box<dyn Error>> {
    // Sending fails if the server has already stopped. The server's task then returns the reason.
    let _ = stop.send(());
    serving.await??;
    Ok(())
}
