//! Options and parsers that both programs use: addresses, durations, completions.

use std::time::Duration;

use clap::{Args, Command};
use clap_complete::Shell;

use super::output::answer::{self, Unwritten};
pub(super) use lockservice::internals::settings::{
    DurationError, address, duration, servers, span,
};
use lockservice::transport::Servers;
use lockservice::types::{Lease, LeaseError, Token};

/// The heading of the options that every command has.
pub(super) const GLOBAL: &str = "Global options";

/// The servers.
#[derive(Debug, Args)]
pub(super) struct ClusterOptions {
    /// Server addresses
    ///
    /// One to ten, each HOST:PORT or unix:PATH. A client needs only one: a server, a DNS name or a
    /// TCP load balancer. The servers of a pair need both of theirs, in the same order: if both
    /// start empty, the first becomes primary.
    #[arg(
        long,
        value_name = "ADDR,ADDR...",
        env = "LOCK_SERVERS",
        default_value_t,
        value_parser = servers,
        global = true,
        help_heading = GLOBAL
    )]
    pub(super) servers: Servers,
}

/// The error for a text that is not a fencing token.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
#[error("the token must be a whole number, as `lockc show` prints it")]
pub(super) struct TokenError;

/// Parses a token.
pub(super) fn token(text: &str) -> Result<Token, TokenError> {
    text.trim().parse().map_err(|_| TokenError)
}

/// Parses a duration for an option with a narrower range than that of [`duration`]. The error
/// `out_of_range` names the option's own limits.
pub(super) fn duration_or<E: From<DurationError>>(
    text: &str,
    out_of_range: E,
) -> Result<Duration, E> {
    duration(text).map_err(|error| match error {
        DurationError::OutOfRange => out_of_range,
        error => error.into(),
    })
}

/// Why a text is not a valid lease.
#[derive(Debug, PartialEq, thiserror::Error)]
pub(super) enum LeaseTextError {
    #[error(transparent)]
    Duration(#[from] DurationError),
    #[error(transparent)]
    Lease(#[from] LeaseError),
}

/// Parses a lease, which is written as a duration.
pub(super) fn lease(text: &str) -> Result<humantime::Duration, LeaseTextError> {
    let duration = duration_or(text, LeaseTextError::Lease(LeaseError))?;
    Ok(Lease::new(duration)?.duration().into())
}

/// Writes the completion script of `command` to stdout.
pub(super) fn print_completions(mut command: Command, shell: Shell) -> Result<(), Unwritten> {
    let name = command.get_name().to_owned();
    let mut script = Vec::new();
    clap_complete::generate(shell, &mut command, name, &mut script);
    answer::write_now(&script)
}

#[cfg(test)]
pub(super) mod tests {
    use clap::builder::Resettable;
    use clap::{Arg, Parser};

    /// Parses a command line, whatever the environment of the tests says.
    pub(crate) fn parse<C: Parser>(line: &str) -> Result<C, clap::Error> {
        let deaf = |arg: Arg| arg.env(Resettable::Reset);
        let command = C::command()
            .mut_args(deaf)
            .mut_subcommands(|command| command.mut_args(deaf));
        let mut matches = command.try_get_matches_from(line.split(' '))?;
        C::from_arg_matches_mut(&mut matches)
    }
}
