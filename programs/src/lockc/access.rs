//! `lockc access` and `lockc whoami`: show identities and rights under an access policy.

use std::fmt;
use std::path::{Path, PathBuf};

use clap::{Args, Subcommand};
use lockservice::clerk::{AttemptError, DialError, Rejection, Right, ServerReport};
use lockservice::internals::transport::AccessToken;
use lockservice::internals::types::AccessTokenHash;
use lockservice::transport::TlsError;
use lockservice::types::LockName;
use uuid::Uuid;

use super::lazy_client::LazyClient;
use super::{exit_after, print, reports};
use crate::access::PolicyFile;
use crate::certificates::{CertificateError, write_new};
use crate::escape::escaped;
use crate::exit::{Exit, complain};

#[derive(Debug, Args)]
pub(in crate::lockc) struct AccessCommand {
    #[command(subcommand)]
    command: Command,
}

#[derive(Debug, Subcommand)]
enum Command {
    /// Check whether a policy allows an operation, and print the rule
    ///
    /// Reads the local file, without a server. Exit code 0 if it is allowed, 1 if not, 2 if the
    /// file cannot be used.
    Check {
        /// The name of an identity in the file
        #[arg(long = "as", value_name = "IDENTITY")]
        identity: String,
        /// The right: lock, look or break
        #[arg(value_parser = right)]
        right: Right,
        /// The lock
        name: LockName,
        /// Access policy file
        #[arg(
            long,
            value_name = "FILE",
            env = "LOCK_ACCESS",
            default_value = "access.toml"
        )]
        access: PathBuf,
    },
    /// Print the hash of an access token, for the policy; create the token if it is missing
    Token {
        /// Token file
        file: PathBuf,
    },
}

/// An access token cannot be made or used.
#[derive(Debug, thiserror::Error)]
enum TokenError {
    #[error(transparent)]
    NotMade(#[from] CertificateError),
    #[error(transparent)]
    Unusable(#[from] TlsError),
}

/// The error for a text that does not name a right.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
#[error("expected `lock`, `look` or `break`")]
struct RightError;

fn right(text: &str) -> Result<Right, RightError> {
    let right = Right::ALL.into_iter().find(|it| it.to_string() == text);
    right.ok_or(RightError)
}

pub(in crate::lockc) async fn run(options: AccessCommand) -> Exit {
    match options.command {
        Command::Check {
            identity,
            right,
            name,
            access,
        } => check(&identity, right, &name, &access).await,
        Command::Token { file } => match token(&file) {
            Ok(hash) => exit_after(
                print(&format!("token-sha256 = [\"{hash}\"]")).await,
                Exit::Yes,
            ),
            Err(error) => {
                complain("lockc", &error);
                Exit::No
            }
        },
    }
}

fn token(path: &Path) -> Result<AccessTokenHash, TokenError> {
    if !path.exists() {
        let secret = [Uuid::new_v4(), Uuid::new_v4()].map(|it| it.simple().to_string());
        write_new(path, 0o600, &format!("{}\n", secret.concat()))?;
    }
    Ok(AccessToken::read(path)?.hash())
}

async fn check(identity: &str, right: Right, name: &LockName, access: &Path) -> Exit {
    let file = match PolicyFile::read(access) {
        Ok(file) => file,
        Err(error) => {
            complain("lockc", &error);
            return Exit::Usage;
        }
    };
    for warning in &file.warnings {
        complain("lockc", &format_args!("warning: {warning}"));
    }
    if !file.has_identity(identity) {
        let identity = escaped(identity);
        let access = access.display();
        let message = format!("{access} has no identity `{identity}`");
        complain("lockc", &message);
        return Exit::Usage;
    }
    let (answer, exit) = match file.rule(identity, right, name) {
        Some(rule) => (format!("allowed by {}:{rule}", access.display()), Exit::Yes),
        None => ("denied: no rule allows it".to_owned(), Exit::No),
    };
    exit_after(print(&answer).await, exit)
}

/// Who this client is to a server.
#[derive(PartialEq, Eq)]
enum Who<'a> {
    /// The server has no access policy.
    Anyone,
    Nobody,
    Identity(&'a str),
}

/// Prints who this client is to the servers.
pub(in crate::lockc) async fn whoami(client: LazyClient) -> Exit {
    let reports = reports(&client.cluster, client.timeout).await;
    let mut answers = reports
        .iter()
        .filter_map(|report| Some((report, who(report)?)));
    let Some((_, first)) = answers.next() else {
        let failed = |report: &ServerReport| {
            let error = report.status.as_ref().err()?;
            Some(format!("{}: {error}", report.address))
        };
        let why: Vec<_> = reports.iter().filter_map(failed).collect();
        complain("lockc", &format!("no server responded; {}", why.join("; ")));
        return Exit::Unavailable;
    };
    if let Some((report, other)) = answers.find(|(_, other)| *other != first) {
        let server = &report.address;
        complain(
            "lockc",
            &format!("the servers disagree: to {server}, this client is {other}"),
        );
    }
    let exit = match first {
        Who::Nobody => Exit::No,
        Who::Anyone | Who::Identity(_) => Exit::Yes,
    };
    exit_after(print(&first.to_string()).await, exit)
}

/// Returns who this client is to a server, or `None` if the server does not say.
fn who(report: &ServerReport) -> Option<Who<'_>> {
    match &report.status {
        Ok(status) => Some(match &status.access {
            None => Who::Anyone,
            Some(access) => access
                .identity
                .as_deref()
                .map_or(Who::Nobody, Who::Identity),
        }),
        Err(AttemptError::Dial(why)) => {
            let is_unknown = **why == DialError::Rejected(Rejection::UnknownToken);
            is_unknown.then_some(Who::Nobody)
        }
        Err(_) => None,
    }
}

impl fmt::Display for Who<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Anyone => {
                f.write_str("anyone: without an access policy, all clients may do everything")
            }
            Self::Nobody => f.write_str("nobody: the access policy does not know this client"),
            Self::Identity(name) => escaped(name).fmt(f),
        }
    }
}
