//! A holder is stopped for longer than its lease, after it checked its lock and before it writes.
//! Another holder takes over, and the late write is refused by its fencing token.
//!
//! ```text
//! cargo run --locked --example paused_holder
//! ```
//!
//! The servers and the second holder run in this process. The first holder is another process of
//! the same program, and is really stopped (`SIGSTOP`). Both write a file behind a [`FileGate`].

use std::error::Error;
use std::path::Path;
use std::time::Duration;
use std::{env, fs};

use lockservice::fencing::{FileGate, GateError};
use lockservice::testkit::{Pair, PairOptions, Process};
use lockservice::{Clerk, Servers, Token};
use rustix::process::{Pid, Signal, WaitId, WaitIdOptions, getpid, kill_process, waitid};

/// The lease is short, so that the example ends soon.
const LEASE: Duration = Duration::from_secs(3);

#[tokio::main(flavor = "current_thread")]
async fn main() -> Result<(), Box<dyn Error>> {
    let args: Vec<_> = env::args().skip(1).collect();
    match args.iter().map(String::as_str).collect::<Vec<_>>()[..] {
        [] => second_holder().await,
        ["first", servers, directory] => first_holder(servers.parse()?, directory.as_ref()).await,
        // `cargo test` runs this example with arguments of its own.
        _ => Ok(()),
    }
}

/// Writes the report through the gate, with the writer's token. Both holders do this.
fn write(directory: &Path, token: Token, text: &str) -> Result<(), GateError> {
    let gate = FileGate::new(directory.join("report.fence"));
    gate.write(token, || fs::write(directory.join("report"), text))
}

/// Acquires the lock, and stops itself just before it writes.
async fn first_holder(servers: Servers, directory: &Path) -> Result<(), Box<dyn Error>> {
    let clerk = Clerk::builder(servers).lease(LEASE).connect().await?;
    let guard = clerk.acquire("report").await?;
    let token = guard.token();

    // The holder checks its lock, and finds it held. Then its machine is suspended, its memory is
    // swapped out, or somebody types `kill -STOP`. A stopped process cannot renew its lease.
    println!(
        "first:  with token {token}, the lock is {:?}",
        guard.state()
    );
    kill_process(getpid(), Signal::STOP)?;

    // The holder resumes, and does not know that it was paused. A second check would not help,
    // because the process can be paused after any check.
    match write(directory, token, "by the first") {
        Err(GateError::Stale(stale)) => println!("first:  writes, and is refused: {stale}"),
        other => return Err(format!("it was not refused: {other:?}").into()),
    }
    println!(
        "first:  with token {token}, the lock is {:?}",
        guard.state()
    );
    Ok(())
}

/// Starts a pair and the first holder, takes over when the first holder's lease ends, and wakes it.
async fn second_holder() -> Result<(), Box<dyn Error>> {
    // In production, the pair is two processes: `lockd primary` and `lockd backup`.
    let pair = Pair::start(PairOptions::threads()).await;
    let clerk = Clerk::connect(pair.servers().clone()).await?;
    let directory = tempfile::tempdir()?;
    let path = directory.path();

    let program = env::current_exe()?;
    let servers = pair.servers().to_string();
    let args = ["first".as_ref(), servers.as_ref(), path.as_os_str()];
    let mut first = Process::start("the first holder", &program, args, path.join("first.log"))?;
    wait_until_it_stops(&first)?;
    let told = first.log();
    print!("{told}");
    println!("        and is stopped");

    let guard = clerk.acquire("report").await?;
    let token = guard.token();
    println!(
        "second: with token {token}, the lock is {:?}",
        guard.state()
    );
    write(path, token, "by the second")?;
    println!("second: writes");

    first.wake();
    let ended = first.wait(Duration::from_secs(30)).await;
    print!("{}", &first.log()[told.len()..]);
    let report = fs::read_to_string(path.join("report"))?;
    println!("the report was written {report}");
    guard.release().await?;
    if !ended.success() {
        return Err("the first holder failed".into());
    }
    Ok(())
}

/// Waits until the process has stopped itself, or has ended by an error.
fn wait_until_it_stops(process: &Process) -> Result<(), Box<dyn Error>> {
    let pid = Pid::from_raw(process.id().try_into()?).ok_or("no process")?;
    let options = WaitIdOptions::STOPPED | WaitIdOptions::EXITED | WaitIdOptions::NOWAIT;
    waitid(WaitId::Pid(pid), options)?;
    Ok(())
}
