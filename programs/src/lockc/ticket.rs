//! `lockc acquire`, `renew` and `release`: a lock that outlives the process that acquired it.
//!
//! A ticket is a secret, so it travels only by stdout and `LOCK_TICKET`. The parser of the command
//! line never sees it, as that repeats values in its errors and its help.

use std::ffi::OsString;
use std::time::Duration;
use std::{env, io};

use clap::Args;
use rustix::fs::{fstat, stat};
use serde_json::json;
use tokio::time::Instant;

use super::lazy_client::{Failure, LazyClient};
use super::print;
use super::request::{QueueTime, RequestError, RequestOptions};
use crate::exit::{Exit, complain};
use crate::options;
use crate::output::answer::{self, Unwritten};
use crate::signals::StopSignals;
use lockservice::clerk::{AcquireError, AnyRequest, Clerk, Error, TicketError};
use lockservice::types::{LockName, ParseTicketError, Ticket, Token};

const VARIABLE: &str = "LOCK_TICKET";

/// The options of `lockc acquire`.
#[derive(Debug, Args)]
pub(super) struct AcquireOptions {
    /// Lock name: 1 to 1,024 bytes of UTF-8
    #[arg(required_unless_present = "any")]
    name: Option<LockName>,
    /// Take any one of these locks, in place of NAME; --json says which
    ///
    /// It takes the first that is free, or else waits for all of them.
    #[arg(
        long,
        value_name = "NAME",
        num_args = 1..,
        conflicts_with_all = ["name", "shared", "permits"]
    )]
    any: Vec<LockName>,
    #[command(flatten)]
    pub(super) request: RequestOptions,
    /// How long the lock stays held without `lockc renew`: 100ms to 1h
    #[arg(
        long,
        value_name = "DURATION",
        default_value = "10m",
        value_parser = options::lease,
        allow_hyphen_values = true
    )]
    lease: humantime::Duration,
    /// Print JSON
    ///
    /// The fields are `ticket`, `token` (the fencing token), `name` and `lease_seconds`.
    #[arg(long)]
    json: bool,
}

impl AcquireOptions {
    /// The candidate locks, of which the command takes one.
    fn names(&self) -> &[LockName] {
        match self.name.as_slice() {
            [] => &self.any,
            name => name,
        }
    }
}

/// A ticket, and the fencing token and the name of its lock.
type Grant = (Ticket, Token, LockName);

/// The options of `lockc renew` and `lockc release`.
#[derive(Debug, Args)]
pub(super) struct TicketOptions {
    /// Taken only to be refused without being repeated.
    #[arg(hide = true)]
    arguments: Vec<OsString>,
}

/// Why there is no ticket to act for.
#[derive(Debug, thiserror::Error)]
enum NoTicket {
    #[error(
        "found an argument, but expected the ticket in {VARIABLE}, where no process list shows it"
    )]
    Argument,
    #[error("{VARIABLE} is empty or not set: expected the ticket that `lockc acquire` has printed")]
    Unset,
    #[error("{VARIABLE} is not a ticket: {0}")]
    Invalid(#[from] ParseTicketError),
}

/// Why `lockc acquire` has no ticket to show.
#[derive(Debug, thiserror::Error)]
enum NotAcquired {
    #[error(transparent)]
    Request(#[from] RequestError),
    #[error("cannot catch signals: {0}")]
    Signals(#[from] io::Error),
    #[error("not acquired: cannot write the ticket: {0}")]
    Unwritten(#[from] Unwritten),
    #[error("not acquired: cannot write the ticket: stdout is closed, or is /dev/null")]
    Discarded,
}

/// Acquires a lock, and prints its ticket. Unless it exits with 0, it leaves nothing held.
pub(super) async fn acquire(client: &LazyClient, options: &AcquireOptions) -> Exit {
    connect_and_acquire(client, options)
        .await
        .unwrap_or_else(|error| {
            complain("lockc", &error);
            match error {
                NotAcquired::Request(error) => error.exit(),
                NotAcquired::Signals(_) => Exit::Internal,
                NotAcquired::Unwritten(_) | NotAcquired::Discarded => Exit::Unwritten,
            }
        })
}

async fn connect_and_acquire(
    client: &LazyClient,
    options: &AcquireOptions,
) -> Result<Exit, NotAcquired> {
    if discards_output() {
        return Err(NotAcquired::Discarded);
    }
    let mut signals = StopSignals::catch_all()?;
    let clerk = client.builder("lockc acquire").connect_lazily();
    let clerk = clerk.map_err(|error| RequestError::Failed(error.into()))?;
    let mut untold = None;
    let exit = tokio::select! {
        biased;
        signal = signals.next() => Ok(signal.into()),
        exit = acquire_and_print(&clerk, options, &mut untold) => exit,
    };
    // The lease may be long, so the cleanup waits through a failover to release the lock, unless
    // another signal arrives.
    let clean_up = async {
        if let Some(ticket) = untold
            && let Err(error @ TicketError::Unavailable(_)) = clerk.release_ticket(&ticket).await
        {
            let message = format!("the lock may stay held until its lease ends: {error}");
            complain("lockc", &message);
        }
        clerk.close_with_tickets().await;
    };
    tokio::select! {
        biased;
        () = clean_up => {}
        _ = signals.next() => {}
    }
    exit
}

/// Whether the ticket would be lost. Rust reopens a closed stdout as `/dev/null`.
fn discards_output() -> bool {
    let files = (fstat(io::stdout()), stat("/dev/null"));
    matches!(files, (Ok(out), Ok(null)) if (out.st_dev, out.st_ino) == (null.st_dev, null.st_ino))
}

/// Acquires a lock, and prints its ticket. `untold` holds the ticket from the grant until the
/// ticket has been written.
async fn acquire_and_print(
    clerk: &Clerk,
    options: &AcquireOptions,
    untold: &mut Option<Ticket>,
) -> Result<Exit, NotAcquired> {
    let request = &options.request;
    let names = options.names();
    let begun = Instant::now();
    let attempt = async |time| attempt(clerk, options, time).await;
    let acquired = tokio::select! {
        biased;
        acquired = request.acquire(clerk, names, begun, None, attempt) => acquired?,
        () = answer::reader_gone() => return Err(Unwritten::ReaderGone.into()),
    };
    let Some(grant) = acquired else {
        return Ok(request.refuse(clerk, names, "not acquired").await);
    };
    *untold = Some(grant.0);
    request.report_grant(&grant.2, begun);
    print(&answer(&grant, options)).await?;
    *untold = None;
    Ok(Exit::Yes)
}

async fn attempt(
    clerk: &Clerk,
    options: &AcquireOptions,
    time: QueueTime,
) -> Result<Option<Grant>, AcquireError> {
    let Some(name) = &options.name else {
        return attempt_any(clerk, options, time).await;
    };
    let request = options.request.request(clerk, name);
    let lease = *options.lease;
    let granted = match time {
        QueueTime::Zero => request.try_acquire_ticket(lease).await?.acquired(),
        QueueTime::AtMost(left) => Some(request.queue_timeout(left).acquire_ticket(lease).await?),
        QueueTime::Unlimited => Some(request.acquire_ticket(lease).await?),
    };
    Ok(granted.map(|(ticket, token)| (ticket, token, name.clone())))
}

async fn attempt_any(
    clerk: &Clerk,
    options: &AcquireOptions,
    time: QueueTime,
) -> Result<Option<Grant>, AcquireError> {
    let value = options.request.value.as_deref();
    let lease = *options.lease;
    let request = clerk.request_any(&options.any);
    let request = value.into_iter().fold(request, AnyRequest::value);
    let request = match time {
        QueueTime::Zero => return Ok(request.try_acquire_ticket(lease).await?.acquired()),
        QueueTime::AtMost(left) => request.queue_timeout(left),
        QueueTime::Unlimited => request,
    };
    request.acquire_ticket(lease).await.map(Some)
}

fn answer((ticket, token, name): &Grant, options: &AcquireOptions) -> String {
    if !options.json {
        return ticket.to_string();
    }
    let lease: Duration = *options.lease;
    let seconds = match lease.subsec_nanos() {
        0 => json!(lease.as_secs()),
        _ => json!(lease.as_secs_f64()),
    };
    let name = name.as_str();
    json!({ "ticket": ticket, "token": token.0, "name": name, "lease_seconds": seconds })
        .to_string()
}

/// Restarts the lease of the ticket in the environment.
pub(super) async fn renew(client: LazyClient, options: &TicketOptions) -> Exit {
    let renew = async |clerk: &Clerk, ticket| clerk.renew_ticket(&ticket).await.map(drop);
    act(client, options, renew).await
}

/// Releases the lock of the ticket in the environment.
pub(super) async fn release(client: LazyClient, options: &TicketOptions) -> Exit {
    let release = async |clerk: &Clerk, ticket| clerk.release_ticket(&ticket).await;
    act(client, options, release).await
}

async fn act(
    mut client: LazyClient,
    options: &TicketOptions,
    request: impl AsyncFnOnce(&Clerk, Ticket) -> Result<(), TicketError>,
) -> Exit {
    let ticket = match options.ticket() {
        Ok(ticket) => ticket,
        Err(error) => {
            complain("lockc", &error);
            return Exit::Usage;
        }
    };
    let done = match client.skip_session() {
        Ok(()) => client.ask(async |clerk| request(clerk, ticket).await).await,
        Err(error) => Err(error.into()),
    };
    let exit = done.map_or_else(|failure| report(&failure), |()| Exit::Yes);
    client.close().await;
    exit
}

fn report(failure: &Failure) -> Exit {
    let exit = failure.report();
    match failure {
        Failure::Clerk(Error::Ticket(TicketError::Ended | TicketError::Broken)) => Exit::No,
        Failure::Clerk(Error::Ticket(TicketError::SeveralLocks)) => Exit::Usage,
        _ => exit,
    }
}

impl TicketOptions {
    #[expect(clippy::disallowed_methods, reason = "the parser would repeat it")]
    fn ticket(&self) -> Result<Ticket, NoTicket> {
        if !self.arguments.is_empty() {
            return Err(NoTicket::Argument);
        }
        let text = env::var_os(VARIABLE).unwrap_or_default();
        match text.to_string_lossy().trim() {
            "" => Err(NoTicket::Unset),
            text => Ok(text.parse()?),
        }
    }
}
