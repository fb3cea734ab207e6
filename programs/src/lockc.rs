//! `lockc`, the command-line client.
//!
//! It does not log, so stderr has only its own messages.

mod access;
pub(super) mod args;
mod backup;
mod bench;
mod cert;
mod complete;
mod health;
mod jobs;
mod latency;
mod lazy_client;
mod listing;
mod locks;
mod members;
mod nesting;
mod once_per;
mod outage;
mod request;
mod run;
mod schedule;
mod session_name;
mod shell;
mod successes;
mod survey;
#[cfg(test)]
mod tests;
mod ticket;
mod tokens;
mod top;
mod torture;
mod waiting;
mod zone;

use std::process::ExitCode;
use std::time::Duration;

use clap::CommandFactory as _;
use tokio::io::BufReader;

use self::args::{Cli, Command};
use self::lazy_client::{Failure, LazyClient, nobody_listens_hint};
use self::shell::{Executor, ShellError};
use self::survey::{Wait, survey};
use super::cluster::{ClientTlsOptions, Cluster};
use super::environment::parse_with_settings;
use super::escape::escaped;
use super::exit::{self, Exit, block_on, complain};
use super::lockd;
use super::manual;
use super::output::answer::{self, Unwritten};
use super::signals::StopSignals;
use super::units;
use super::view::status::ClusterStatus;
use super::view::table::terminal_width;
use lockservice::clerk::ServerReport;
use lockservice::internals::config::CALL_TIMEOUT;
use lockservice::internals::service::Verb;
use lockservice::types::LockName;

/// Notes how this program was started. Call it before `main`, when Rust has changed nothing yet.
pub fn before_main() {
    run::note_ignored_signals();
}

/// Runs `lockc` with the command line of this process.
pub fn main() -> ExitCode {
    if let Some(code) = run::subprocess_main() {
        return code;
    }
    exit::main("lockc", parse_with_settings, |(cli, settings)| {
        for warning in units::warnings(&settings) {
            complain("lockc", &format_args!("warning: {warning}"));
        }
        block_on("lockc", run(cli))
    })
}

async fn run(cli: Cli) -> Exit {
    // A command that contacts no server ignores the TLS options, so that invalid certificates do
    // not make it fail.
    let tls = if cli.command.asks_servers() {
        cli.tls
    } else {
        ClientTlsOptions::default()
    };
    let cluster = match Cluster::new(cli.cluster.servers, &tls, cli.client) {
        Ok(cluster) => cluster,
        Err(error) => {
            complain("lockc", &error);
            return Exit::Usage;
        }
    };
    let timeout = cli.timeout.unwrap_or(CALL_TIMEOUT);
    let client = LazyClient::new(cluster, timeout);
    match cli.command {
        Command::Lock { name } => once(client, Verb::Lock, name).await,
        Command::Unlock { name } => once(client.operator(), Verb::Unlock, name).await,
        Command::Shell => shell(client).await,
        Command::Ls(options) => locks::ls(client.reader(), &options).await,
        Command::Show(options) => locks::show(client.reader(), &options).await,
        Command::Why(options) => locks::why(client.reader(), &options).await,
        Command::History(options) => locks::history(client.reader(), &options).await,
        Command::Jobs(options) => jobs::run(client, options, cli.timeout.is_some()).await,
        Command::Backup(options) => backup::run(client.reader(), &options).await,
        Command::Break(options) => locks::break_lock(client.operator(), &options).await,
        Command::Watch(options) => locks::watch(client, &options).await,
        Command::Observe(options) => locks::observe(&client, &options).await,
        Command::Elect(options) => locks::elect(client, &options).await,
        Command::Status { json } => {
            let wait = cli.timeout.map_or(Wait::Briefly, |_| Wait::WholeTimeout);
            status(client, wait, json).await
        }
        Command::Health(options) => health::health(&client.cluster, &tls, timeout, options).await,
        Command::Top(options) => top::top(client, &options).await,
        Command::Members(options) => members::run(client.cluster, client.timeout, options).await,
        Command::RaiseTokens { above } => tokens::raise(client.reader(), above).await,
        Command::Access(options) => access::run(options).await,
        Command::Whoami => access::whoami(client).await,
        Command::Cert(options) => cert::run(&client.cluster.servers, options).await,
        Command::Bench(options) => bench::run(&client.cluster, timeout, &options).await,
        Command::Torture(options) => torture::run(&client.cluster, client.timeout, options).await,
        Command::Run(mut options) => {
            options.request.has_timeout = cli.timeout.is_some();
            run::run(&client.cluster, timeout, options).await
        }
        Command::Acquire(mut options) => {
            options.request.has_timeout = cli.timeout.is_some();
            ticket::acquire(&client, &options).await
        }
        Command::Renew(options) => ticket::renew(client, &options).await,
        Command::Release(options) => ticket::release(client, &options).await,
        Command::Completions { shell } => {
            exit_after(complete::print_script(Cli::command(), shell), Exit::Yes)
        }
        Command::Complete(options) => {
            complete::complete(Cli::command(), client.cluster, options).await
        }
        Command::Man { directory } => {
            let programs = [Cli::command(), lockd::args::Cli::command()];
            exit_after(manual::write(programs, &directory), Exit::Yes)
        }
    }
}

async fn once(mut client: LazyClient, verb: Verb, name: LockName) -> Exit {
    let answer = client.call(verb, &name).await;
    conclude(client, answer, async |outcome| {
        let change = outcome.then(|| change(verb, &name));
        print_outcome(*outcome, change).await
    })
    .await
}

/// Prints an answer or an error, and closes the client.
async fn conclude<T>(
    client: LazyClient,
    answer: Result<T, Failure>,
    print: impl AsyncFnOnce(&T) -> Exit,
) -> Exit {
    let exit = match answer {
        Ok(answer) => print(&answer).await,
        Err(failure) => failure.report(),
    };
    client.close().await;
    exit
}

/// Describes the change by a call that returned true.
fn change(verb: Verb, name: &LockName) -> String {
    let name = escaped(name.as_str());
    match verb {
        Verb::Lock => format!("the lock `{name}` is now held"),
        Verb::Unlock => format!("the lock `{name}` is now free"),
    }
}

/// Describes the change by a lock that was broken.
fn broken(name: &LockName) -> String {
    let name = escaped(name.as_str());
    format!("the lock `{name}` was taken from its holder")
}

/// Prints a result. `change` describes what it has changed, if anything.
async fn print_outcome(outcome: bool, change: Option<String>) -> Exit {
    let exit = if outcome { Exit::Yes } else { Exit::No };
    match (print(&outcome.to_string()).await, change) {
        (Ok(()), _) => exit,
        (Err(unwritten), Some(change)) => unwritten.end_after("lockc", &change),
        (Err(unwritten), None) => unwritten.end("lockc", exit),
    }
}

/// Executes commands until the input ends, the reader of the answers has gone, or a signal comes.
/// Then releases all locks that the shell has acquired.
async fn shell(client: LazyClient) -> Exit {
    let mut signals = match StopSignals::catch_with_hang_up() {
        Ok(signals) => signals,
        Err(error) => {
            complain("lockc", &format!("cannot catch signals: {error}"));
            return Exit::Internal;
        }
    };
    let mut executor = Executor::new(client);
    let input = BufReader::new(tokio::io::stdin());
    let execute = async |command| executor.execute(command).await;
    let exit = tokio::select! {
        biased;
        signal = signals.next() => signal.into(),
        ended = shell::run(input, answer::write, execute) => match ended {
            Ok(()) => executor.exit(),
            Err(ShellError::Output(unwritten)) => unwritten.end("lockc", executor.exit()),
            Err(ShellError::Unheard { what, error }) => error.end_after("lockc", &what),
            Err(error @ ShellError::Input(_)) => {
                complain("lockc", &error);
                Exit::Internal
            }
        },
        () = answer::reader_gone() => Exit::Yes,
    };
    executor.close().await;
    exit
}

async fn status(client: LazyClient, wait: Wait, json: bool) -> Exit {
    let reports = survey(&client.cluster, client.timeout, wait).await;
    let status = ClusterStatus::new(&reports);
    let exit = if status.is_answered() {
        Exit::Yes
    } else {
        let timeout = humantime::format_duration(client.timeout);
        let servers = &client.cluster.servers;
        let early = format!("every attempt failed before the timeout of {timeout}");
        let message = if status.is_nobody_there() {
            let hint = nobody_listens_hint(servers.addresses());
            format!("no server of {servers} answered: {early}; {hint}")
        } else if status.has_full_server() {
            format!("no server of {servers} has room for another connection")
        } else if status.is_tls_refused() {
            format!(
                "TLS failed with every server of {servers}; check --tls-cert, --tls-key and \
                 --tls-ca"
            )
        } else if status.has_silent_server() {
            format!("no server of {servers} answered within {timeout}")
        } else {
            format!("no server of {servers} answered: {early}")
        };
        complain("lockc", &message);
        Exit::Unavailable
    };
    let printed = print_either(json, || status.json(), || status.table(terminal_width()));
    exit_after(printed.await, exit)
}

/// Returns the status of the servers, for a command that a hung server must not delay.
async fn reports(cluster: &Cluster, timeout: Duration) -> Vec<ServerReport> {
    survey(cluster, timeout, Wait::Briefly).await
}

/// Prints JSON for machines, or text for people.
async fn print_either(
    is_json: bool,
    json: impl FnOnce() -> serde_json::Result<String>,
    text: impl FnOnce() -> String,
) -> Result<(), Unwritten> {
    print(&if is_json { json()? } else { text() }).await
}

async fn print(answer: &str) -> Result<(), Unwritten> {
    answer::write(format!("{answer}\n")).await
}

/// Returns the exit code after an answer: `exit`, unless the answer could not be written.
fn exit_after(written: Result<(), Unwritten>, exit: Exit) -> Exit {
    match written {
        Ok(()) => exit,
        Err(unwritten) => unwritten.end("lockc", exit),
    }
}
