//! Clients that wait for one advisory lock of PostgreSQL, with `lock_timeout`.
//!
//! Arguments: `ADDRESS CLIENTS LIMIT WORK WARM_UP MEASURED`, the times in milliseconds. It prints
//! the number of grants in the measured time.

use std::time::{Duration, Instant};

use tokio::task::JoinSet;
use tokio::time::sleep;
use tokio_postgres::error::SqlState;
use tokio_postgres::{Client, Error, NoTls};

use crate::Fallible;

pub(crate) fn run(address: &str, numbers: &[&str]) -> Fallible<()> {
    let numbers: Result<Vec<u32>, _> = numbers.iter().map(|it| it.parse()).collect();
    let [count, limit, work, warm_up, measured] = numbers?[..] else {
        return Err("expected ADDRESS CLIENTS LIMIT WORK WARM_UP MEASURED".into());
    };
    let [work, warm_up, measured] =
        [work, warm_up, measured].map(|it| Duration::from_millis(it.into()));
    let url = format!("postgresql://bench@{address}/postgres?options=--lock_timeout%3D{limit}");
    let mut runtime = tokio::runtime::Builder::new_current_thread();
    runtime.enable_all().build()?.block_on(async {
        let connecting: JoinSet<_> = (0..count).map(|_| connect(url.clone())).collect();
        let clients = connecting.join_all().await;
        let from = Instant::now() + warm_up;
        let mut callers = JoinSet::new();
        for client in clients {
            callers.spawn(call(client?, work, from, from + measured));
            sleep(warm_up / 2 / count).await;
        }
        let done: Result<u32, _> = callers.join_all().await.into_iter().sum();
        println!("{}", done?);
        Ok(())
    })
}

async fn connect(url: String) -> Result<Client, Error> {
    let (client, connection) = tokio_postgres::connect(&url, NoTls).await?;
    tokio::spawn(connection);
    Ok(client)
}

async fn call(client: Client, work: Duration, from: Instant, until: Instant) -> Result<u32, Error> {
    let mut done = 0;
    while Instant::now() < until {
        match client.batch_execute("SELECT pg_advisory_lock(0)").await {
            Err(error) if error.code() == Some(&SqlState::LOCK_NOT_AVAILABLE) => continue,
            locked => locked?,
        }
        done += u32::from((from..until).contains(&Instant::now()));
        sleep(work).await;
        // A statement that has timed out may still have taken the lock, which is then held twice.
        client
            .batch_execute("SELECT pg_advisory_unlock_all()")
            .await?;
    }
    Ok(done)
}
