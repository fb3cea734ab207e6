//! Parses the commands of `lockc shell`.

#[cfg(test)]
mod tests;

use std::num::NonZeroU32;
use std::str::FromStr;

use super::options::{self, OptionError, Options, SHARED, VALUE, WEIGHT};
use crate::lockc::locks::{Reason, ReasonError};
use crate::lockc::{broken, change};
use crate::text::abridged;
use crate::view::locks::prefix;
use lockservice::internals::record;
use lockservice::internals::service::Verb;
use lockservice::types::{LockName, LockValue, NameError, Token};

/// A command, from one line of input.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(in crate::lockc) enum ShellCommand {
    /// Lock or unlock an unowned lock.
    Call(Verb, LockName),
    /// Acquire a lock or a permit, and wait for its turn.
    Acquire(Acquisition),
    /// Acquire a lock or a permit without waiting.
    Try(Acquisition),
    /// Wait to be elected.
    Elect(Acquisition),
    /// Replace the value of an acquired lock.
    Update(LockName, LockValue),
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

/// What to acquire.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(in crate::lockc) struct Acquisition {
    pub(super) name: LockName,
    /// How many permits there are, if it is for a permit.
    pub(super) permits: Option<NonZeroU32>,
    pub(super) options: Options,
}

/// The most columns of a word that an error repeats: enough to find it.
const LONGEST_ECHO: usize = 60;

/// The answer to `help`: one line, like every answer.
pub(super) const HELP: &str = "acquire NAME [--shared] [--value TEXT] | try NAME [--shared] \
    [--value TEXT] | permit N NAME [--weight N] [--value TEXT] | try-permit N NAME [--weight N] \
    [--value TEXT] | elect NAME [--value TEXT] | update NAME --value TEXT | release NAME | lock \
    NAME | unlock NAME | ls [PREFIX] | show NAME | why NAME | watch [PREFIX] | break NAME \
    [--record] TOKEN REASON | help; each is answered in one line";

/// Why a line is not a valid [`ShellCommand`].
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
    #[error(
        "this is the record of a job's success: to let the job run again, write break NAME \
         --record TOKEN REASON"
    )]
    Record,
    #[error(transparent)]
    Reason(#[from] ReasonError),
    #[error(transparent)]
    Option(#[from] OptionError),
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

    /// The name is the rest of the line up to its options, because names may contain blanks; except
    /// for `break`, where more follows.
    fn from_str(line: &str) -> Result<Self, ShellCommandError> {
        let (word, rest) = split(line.trim());
        let text = || options::parse(rest, &[]).map(|(text, _)| text);
        let name = || Ok::<_, ShellCommandError>(LockName::new(text()?)?);
        // A held lock must be releasable whatever its name is. So if the options cannot be parsed,
        // `unlock` and `release` take the whole rest of the line as the name.
        let held = || LockName::new(text().unwrap_or(rest));
        match word {
            "lock" => Ok(Self::Call(Verb::Lock, name()?)),
            "unlock" => Ok(Self::Call(Verb::Unlock, held()?)),
            "acquire" => acquisition(rest, &[VALUE, SHARED]).map(Self::Acquire),
            "try" => acquisition(rest, &[VALUE, SHARED]).map(Self::Try),
            "permit" => permit(rest).map(Self::Acquire),
            "try-permit" => permit(rest).map(Self::Try),
            "elect" => acquisition(rest, &[VALUE]).map(Self::Elect),
            "update" => update(rest),
            "release" => Ok(Self::Release(held()?)),
            "help" if rest.is_empty() => Ok(Self::Help),
            "show" => Ok(Self::Show(name()?)),
            "ls" => Ok(Self::Ls(prefix(text()?)?)),
            "watch" => Ok(Self::Watch(prefix(text()?)?)),
            "why" => Ok(Self::Why(name()?)),
            "break" => breaking(rest),
            _ => Err(ShellCommandError::UnknownCommand(word.to_owned())),
        }
    }
}

fn acquisition(rest: &str, allowed: &[&str]) -> Result<Acquisition, ShellCommandError> {
    let (name, options) = options::parse(rest, allowed)?;
    Ok(Acquisition {
        name: LockName::new(name)?,
        permits: None,
        options,
    })
}

fn permit(rest: &str) -> Result<Acquisition, ShellCommandError> {
    let (most, rest) = split(rest);
    let most = most.parse().map_err(|_| ShellCommandError::Permits {
        text: most.to_owned(),
    })?;
    Ok(Acquisition {
        permits: Some(most),
        ..acquisition(rest, &[VALUE, WEIGHT])?
    })
}

fn update(rest: &str) -> Result<ShellCommand, ShellCommandError> {
    let Acquisition { name, options, .. } = acquisition(rest, &[VALUE])?;
    let missing = OptionError::Usage("expected update NAME --value TEXT");
    Ok(ShellCommand::Update(name, options.value.ok_or(missing)?))
}

fn breaking(rest: &str) -> Result<ShellCommand, ShellCommandError> {
    let (name, rest) = split(rest);
    let name = LockName::new(name)?;
    let (token, reason) = match split(rest) {
        ("--record", rest) => split(rest),
        _ if record::split(&name).is_some() => return Err(ShellCommandError::Record),
        words => words,
    };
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
