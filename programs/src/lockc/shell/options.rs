//! Separates the name in a shell command from its options.
//!
//! A name may contain blanks and hyphens, as `backup --full` and `make -n` do. So only the long
//! options that `lockc` has for locks count as options, and each extends to the next one. Those
//! that the shell lacks are errors: as part of a name, they would silently take another lock.

use std::num::NonZeroU32;

use lockservice::types::{LockValue, ValueError};

pub(super) const VALUE: &str = "--value";
pub(super) const SHARED: &str = "--shared";
pub(super) const WEIGHT: &str = "--weight";

/// The words that end a name. An addition would change what existing scripts lock.
const OPTIONS: [&str; 13] = [
    VALUE,
    SHARED,
    WEIGHT,
    "--at-least",
    "--conflict-exit-code",
    "--every",
    "--grace",
    "--json",
    "--lease",
    "--nonblock",
    "--permits",
    "--timeout",
    "--wait",
];

/// The options of a command.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(in crate::lockc) struct Options {
    pub(super) value: Option<LockValue>,
    pub(super) is_shared: bool,
    pub(super) weight: Option<NonZeroU32>,
}

/// Why the options of a command are refused.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub(in crate::lockc) enum OptionError {
    #[error(
        "in the shell, this command has no option `{0}`: see `help`; if it is part of the name, \
         write `--` before the name"
    )]
    Unsupported(&'static str),
    #[error(transparent)]
    Value(#[from] ValueError),
    #[error("{0}")]
    Usage(&'static str),
}

/// Returns the name or prefix at the start of `text`, and the options after it.
pub(super) fn parse<'a>(
    text: &'a str,
    allowed: &[&str],
) -> Result<(&'a str, Options), OptionError> {
    let mut options = Options::default();
    let (name, mut rest) = until_option(text);
    if let Some(("--", literal)) = text.split_once(char::is_whitespace)
        && !rest.is_empty()
    {
        return Ok((literal.trim_start(), options));
    }
    while let Some(option) = option_at(rest) {
        let after = &rest[option.len()..];
        let argument;
        (argument, rest) = match after.strip_prefix('=') {
            Some(attached) => until_later_option(attached),
            None => until_option(after),
        };
        if !allowed.contains(&option) {
            return Err(OptionError::Unsupported(option));
        }
        if name.is_empty() {
            return Err(OptionError::Usage("the name must come before the options"));
        }
        options.set(option, argument, after.starts_with('='))?;
    }
    Ok((name, options))
}

impl Options {
    fn set(&mut self, option: &str, text: &str, is_attached: bool) -> Result<(), OptionError> {
        use OptionError::Usage;
        let is_repeated = match option {
            VALUE if text.is_empty() && !is_attached => {
                return Err(Usage("`--value` needs a text; `--value=` is the empty one"));
            }
            VALUE => self.value.replace(LockValue::new(text)?).is_some(),
            WEIGHT => {
                let weight = text.parse();
                let weight = weight.map_err(|_| Usage("`--weight` must be a number from 1 on"))?;
                self.weight.replace(weight).is_some()
            }
            _ if text.is_empty() => std::mem::replace(&mut self.is_shared, true),
            _ => return Err(Usage("`--shared` takes no argument")),
        };
        if is_repeated {
            return Err(Usage("an option must not be repeated"));
        }
        Ok(())
    }
}

/// The option that `text` begins with, as a word or before `=`.
fn option_at(text: &str) -> Option<&'static str> {
    let word = text
        .split(|it: char| it.is_whitespace() || it == '=')
        .next();
    OPTIONS.into_iter().find(|option| word == Some(option))
}

/// Splits `text` before its first option.
fn until_option(text: &str) -> (&str, &str) {
    match option_at(text) {
        Some(_) => ("", text),
        None => until_later_option(text),
    }
}

/// Splits `text` before the first option that follows a blank.
fn until_later_option(text: &str) -> (&str, &str) {
    let blanks = text.match_indices(char::is_whitespace);
    let mut starts = blanks.map(|(at, blank)| at + blank.len());
    let found = starts.find(|at| option_at(&text[*at..]).is_some());
    let (before, rest) = text.split_at(found.unwrap_or(text.len()));
    (before.trim(), rest)
}
