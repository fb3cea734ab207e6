//! PostgreSQL's advisory locks, by prepared statements.

use tokio_postgres::{Client, NoTls, Statement};

use crate::{Fallible, Load, Lock};

pub(crate) struct Advisory {
    client: Client,
    lock: Statement,
    unlock: Statement,
    key: i64,
}

/// Opens the connections. An advisory lock belongs to a connection, so each connection has one
/// task.
pub(crate) async fn connect(address: &str, load: Load) -> Fallible<Vec<Advisory>> {
    assert_eq!(load.tasks, 1);
    let url = format!("postgresql://bench@{address}/postgres");
    let mut locks = Vec::new();
    for n in 0..load.connections {
        let (client, connection) = tokio_postgres::connect(&url, NoTls).await?;
        tokio::spawn(connection);
        locks.push(Advisory {
            lock: client.prepare("SELECT pg_advisory_lock($1)").await?,
            unlock: client.prepare("SELECT pg_advisory_unlock($1)").await?,
            key: load.lock(n, 0).into(),
            client,
        });
    }
    Ok(locks)
}

impl Lock for Advisory {
    async fn acquire(&mut self) -> Fallible<()> {
        self.client.execute(&self.lock, &[&self.key]).await?;
        Ok(())
    }

    async fn release(&mut self) -> Fallible<()> {
        let row = self.client.query_one(&self.unlock, &[&self.key]).await?;
        assert!(row.get::<_, bool>(0), "the lock was held");
        Ok(())
    }
}
