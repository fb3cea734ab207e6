//! `lockd restore`: fills the data directory of a new cluster with a saved state.
//!
//! The old holders' leases run from their last renewal, so the wait begins once no old server
//! answers. The state is written during the wait, and a server can start only after it.

mod source;

use std::fmt::Write as _;
use std::time::{Duration, SystemTime};

use humantime::format_duration;
use tokio::time::{Instant, sleep};

use self::source::{ReadError, Source};
use super::args::{Cli, RestoreArgs, ServerOptions};
use super::{hint, prepare};
use crate::cluster::secured;
use crate::escape::{escaped, quoted};
use crate::exit::{Exit, block_on, complain};
use crate::output::answer;
use crate::progress::Progress;
use crate::units;
use lockservice::internals::administration::{ListedServers, OtherCluster};
use lockservice::internals::restore::{PendingRestore, RestorePlan, TargetError};
use lockservice::internals::server::MemberOptions;
use lockservice::server::BindError;
use lockservice::transport::Addr;
use lockservice::types::{ClusterId, LockName};

/// How often the progress of the wait is drawn.
const PROGRESS_INTERVAL: Duration = Duration::from_millis(200);

const NO_WAIT: &str = "--wait is required: give the longest lease that a client uses. The default \
                       lease is 10s for a client library and `lockc run`, 30s for an HTTP session, \
                       and 10m for a ticket. To wait less, name the locks that have a longer lease \
                       or --at-least in --pause. A data directory that is up to date needs neither";

/// Why a restore has not finished.
#[derive(Debug, thiserror::Error)]
enum RestoreError {
    #[error("{NO_WAIT}")]
    NoWait,
    #[error(transparent)]
    Source(#[from] ReadError),
    #[error("{0}{hint}", hint = hint(.0))]
    Address(#[from] BindError),
    #[error(transparent)]
    OldServer(#[from] OtherCluster),
    #[error(transparent)]
    Target(#[from] TargetError),
}

pub(super) fn run(cli: &Cli, args: &RestoreArgs) -> Exit {
    for warning in units::warnings(&cli.settings) {
        complain("lockd", &format_args!("warning: {warning}"));
    }
    block_on("lockd", async {
        execute(cli, args).await.unwrap_or_else(|error| {
            complain("lockd", &error);
            match error {
                RestoreError::OldServer(_) | RestoreError::Target(_) => Exit::Unavailable,
                _ => Exit::Usage,
            }
        })
    })
}

async fn execute(cli: &Cli, args: &RestoreArgs) -> Result<Exit, RestoreError> {
    if args.wait.is_none() && !args.dry_run {
        return Err(RestoreError::NoWait);
    }
    let source = Source::read(&args.sources)?;
    let described = answer::write(source.describe(args, SystemTime::now())).await;
    if let Err(unwritten) = described {
        return Ok(unwritten.end_after("lockd", "nothing was changed"));
    }
    let Some(wait) = args.wait.filter(|_| !args.dry_run) else {
        return Ok(Exit::Yes);
    };
    let (servers, trust) = match prepare(cli, None) {
        Ok(prepared) => prepared,
        Err(exit) => return Ok(exit),
    };
    let [ServerOptions::Member(options)] = &servers[..] else {
        unreachable!("a restore has the options of one member");
    };
    let address = options.address()?;
    let listed = ListedServers {
        addresses: [std::slice::from_ref(address), &others(options, address)].concat(),
        network: secured(options.network.clone(), trust.tls.as_ref()),
        plain: options.network.clone(),
    };

    // The target comes first, because the server that answers may be that of a finished restore.
    PendingRestore::check(&options.data_dir)?;
    listed.check(None).await?;
    let begun = Instant::now();
    let plan = RestorePlan {
        address: address.clone(),
        start: (SystemTime::now() + wait).into(),
        wait,
        pauses: args.pause.clone(),
    };
    let pending = PendingRestore::write(&options.data_dir, source.state, plan)?;
    wait_for_holders(begun, wait).await;
    // A server that has returned meanwhile may have renewed the leases.
    listed.check(None).await?;
    let cluster = pending.finish()?;

    Ok(
        match answer::write(next_steps(options, address, cluster) + &last_step(&args.pause)).await {
            Ok(()) => Exit::Yes,
            Err(unwritten) => unwritten.end_after("lockd", "the restore has finished"),
        },
    )
}

/// The listed servers, without the one at `address`.
fn others(options: &MemberOptions, address: &Addr) -> Vec<Addr> {
    let others = options.servers.iter().filter(|it| *it != address);
    others.cloned().collect()
}

async fn wait_for_holders(begun: Instant, wait: Duration) {
    let line = format!(
        "Waiting {} for the old holders to stop.\n",
        format_duration(wait)
    );
    // The restore goes on without a reader, and reports that when it has finished.
    let _ = answer::write(line).await;
    let progress = Progress::new("waiting", wait);
    while let Some(left) = wait.checked_sub(begun.elapsed()) {
        progress.show(begun.elapsed(), format!("{} s left", left.as_secs()));
        sleep(left.min(PROGRESS_INTERVAL)).await;
    }
}

fn next_steps(options: &MemberOptions, address: &Addr, cluster: ClusterId) -> String {
    let data_dir = options.data_dir.display().to_string();
    let mut text = format!(
        "Restored into {}, as the new cluster {cluster}. Next:\n\
         1. Start this server with its usual options. It serves as a cluster of one.\n   \
         With systemd: systemctl enable --now lockd\n\
         2. Start each other server with an empty data directory.\n\
         3. Add each of them:\n",
        escaped(&data_dir)
    );
    let others = others(options, address);
    let mut others: Vec<_> = others.iter().map(quoted).collect();
    if others.is_empty() {
        others.push("ADDRESS".to_owned());
    }
    for other in others {
        writeln!(text, "   lockc members add {other}").expect("a string takes it");
    }
    text
}

/// Says how to end the pauses, if there are any.
fn last_step(pauses: &[LockName]) -> String {
    let mut text = String::new();
    if !pauses.is_empty() {
        text.push_str(
            "4. Resume each name once its old holder has exited, and its record is back:\n",
        );
    }
    for name in pauses {
        writeln!(text, "   lockc jobs resume -- {}", quoted(name)).expect("a string takes it");
    }
    text
}
