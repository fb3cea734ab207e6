//! Parses the commands of `lockc shell`.

#[cfg(test)]
mod tests;

use std::num::NonZeroU32;
use std::str::FromStr;

use crate::lockc::locks::{Reason, ReasonError};
use crate::lockc::{broken, change};
use crate::text::abridged;
use crate::view::locks::prefix;
use lockservice::service::Verb;
use lockservice::types::{LockName, NameError, Token};

/// A command, from one line of input.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(in crate::lockc) enum ShellCommand {
    /// Lock or unlock an unowned lock.
    Call(Verb, LockName),
    /// Acquire a lock, and wait for its turn.
    Acquire(LockName),
    /// Acquire a lock if nobody holds it or waits for it.
    Try(LockName),
    /// Acquire one of this many permits, and wait for its turn.
    Permit(NonZeroU32, LockName),
    /// Acquire one of this many permits without waiting.
    TryPermit(NonZeroU32, LockName),
    /// Wait to be elected.
    Elect(LockName),
    /// Release an acquired lock.
    Release(LockName),
    /// List the commands.
    Help,
    /// Show the holders and waiters of a lock.
    Show(LockName),
    /// List the held locks whose names begin with this.
    Ls(String),
    /// Wait for changes of the locks whose names begin with this.
    Watch(String),
    /// Show who waits for whom.
    Why(LockName),
    /// Take a lock from its holder.
    Break(LockName, Token, Reason),
}

/// The most columns of a word that an error repeats: enough to find it.
const LONGEST_ECHO: usize = 60;

/// The answer to `help`: one line, like every answer.
pub(super) const HELP: &str = "acquire NAME | try NAME | permit N NAME | try-permit N NAME | elect \
    NAME | release NAME | lock NAME | unlock NAME | ls [PREFIX] | show NAME | why NAME | watch \
    [PREFIX] | break NAME TOKEN REASON | help; each is answered in one line";

/// Why a line is no [`ShellCommand`].
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub(in crate::lockc) enum ShellCommandError {
    #[error("unknown command `{}`; `help` names those there are", abridged(.0, LONGEST_ECHO))]
    UnknownCommand(String),
    #[error(transparent)]
    Name(#[from] NameError),
    #[error(
        "`{}` is no token, which is a whole number, as show prints it; write break NAME TOKEN \
         REASON",
        abridged(text, LONGEST_ECHO)
    )]
    Token { text: String },
    #[error(
        "`{}` is no number of permits: write permit N NAME, with an N from 1 to {}",
        abridged(text, LONGEST_ECHO),
        u32::MAX
    )]
    Permits { text: String },
    #[error(transparent)]
    Reason(#[from] ReasonError),
    #[error("the line is not UTF-8")]
    NotUtf8,
    #[error("the line has more than {} bytes", super::MAX_LINE_BYTES)]
    TooLong,
}

impl ShellCommand {
    /// Describes the change if the answer is `true`, unless the shell undoes it at its end.
    pub(super) fn change(&self) -> Option<String> {
        match self {
            Self::Call(verb, name) => Some(change(*verb, name)),
            Self::Break(name, ..) => Some(broken(name)),
            _ => None,
        }
    }
}

impl FromStr for ShellCommand {
    type Err = ShellCommandError;

    /// The name is the rest of the line, because names may contain blanks; except for `break`,
    /// where more follows.
    fn from_str(line: &str) -> Result<Self, ShellCommandError> {
        let (word, rest) = split(line.trim());
        let name = || LockName::new(rest);
        match word {
            "lock" => Ok(Self::Call(Verb::Lock, name()?)),
            "unlock" => Ok(Self::Call(Verb::Unlock, name()?)),
            "acquire" => Ok(Self::Acquire(name()?)),
            "try" => Ok(Self::Try(name()?)),
            "permit" => permits(rest).map(|(most, name)| Self::Permit(most, name)),
            "try-permit" => permits(rest).map(|(most, name)| Self::TryPermit(most, name)),
            "elect" => Ok(Self::Elect(name()?)),
            "release" => Ok(Self::Release(name()?)),
            "help" if rest.is_empty() => Ok(Self::Help),
            "show" => Ok(Self::Show(name()?)),
            "ls" => Ok(Self::Ls(prefix(rest)?)),
            "watch" => Ok(Self::Watch(prefix(rest)?)),
            "why" => Ok(Self::Why(name()?)),
            "break" => breaking(rest),
            _ => Err(ShellCommandError::UnknownCommand(word.to_owned())),
        }
    }
}

fn permits(rest: &str) -> Result<(NonZeroU32, LockName), ShellCommandError> {
    let (most, name) = split(rest);
    let most = most.parse().map_err(|_| ShellCommandError::Permits {
        text: most.to_owned(),
    })?;
    Ok((most, LockName::new(name)?))
}

fn breaking(rest: &str) -> Result<ShellCommand, ShellCommandError> {
    let (name, rest) = split(rest);
    let (token, reason) = split(rest);
    let name = LockName::new(name)?;
    let token = token.parse().map_err(|_| ShellCommandError::Token {
        text: token.to_owned(),
    })?;
    Ok(ShellCommand::Break(name, token, reason.parse()?))
}

/// Returns the first word, and the text after the blanks behind it.
fn split(text: &str) -> (&str, &str) {
    let (word, rest) = text.split_once(char::is_whitespace).unwrap_or((text, ""));
    (word, rest.trim_start())
}
