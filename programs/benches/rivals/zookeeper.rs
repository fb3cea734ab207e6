//! ZooKeeper: an ephemeral node for a lock that nobody else wants, and the client's lock recipe for
//! a wait.

use std::io::{Read as _, Write as _};
use std::net::TcpStream;
use std::process;

use zookeeper_client::{Acls, Client, CreateMode, LockPrefix, OwnedLockClient};

use crate::{Fallible, Load, Lock};

pub(crate) struct Znode {
    client: Client,
    /// The ephemeral node, or the parent of the recipe's nodes.
    path: String,
    is_contended: bool,
    held: Option<OwnedLockClient>,
}

/// Opens the connections, all to the leader among the comma-separated `addresses`.
pub(crate) async fn connect(addresses: &str, load: Load) -> Fallible<Vec<Znode>> {
    let leader = addresses.split(',').find(|it| leads(it).unwrap_or(false));
    let leader = leader.ok_or("no server leads")?;
    // The paths are as long as the names of `lockc bench`.
    let parent = format!("/zookeeper-bench-{:031}", process::id());
    let directory = CreateMode::Persistent.with_acls(Acls::anyone_all());
    let mut locks = Vec::new();
    for connection in 0..load.connections {
        let client = Client::connect(leader).await?;
        client.mkdir(&parent, &directory).await?;
        locks.extend((0..load.tasks).map(|task| Znode {
            client: client.clone(),
            path: if load.is_contended {
                parent.clone()
            } else {
                format!("{parent}/{}", load.lock(connection, task))
            },
            is_contended: load.is_contended,
            held: None,
        }));
    }
    Ok(locks)
}

fn leads(address: &str) -> Fallible<bool> {
    let mut stream = TcpStream::connect(address)?;
    stream.write_all(b"srvr")?;
    let mut status = String::new();
    stream.read_to_string(&mut status)?;
    Ok(status.contains("Mode: leader"))
}

impl Lock for Znode {
    async fn acquire(&mut self) -> Fallible<()> {
        if self.is_contended {
            let prefix = LockPrefix::new_curator(&self.path, "lock-")?;
            let held = self.client.lock(prefix, b"", Acls::anyone_all()).await?;
            self.held = Some(held.into_owned());
        } else {
            let ephemeral = CreateMode::Ephemeral.with_acls(Acls::anyone_all());
            self.client.create(&self.path, b"", &ephemeral).await?;
        }
        Ok(())
    }

    async fn release(&mut self) -> Fallible<()> {
        if self.is_contended {
            // The recipe releases in the background, when its lock is dropped.
            self.held = None;
        } else {
            self.client.delete(&self.path, None).await?;
        }
        Ok(())
    }
}
