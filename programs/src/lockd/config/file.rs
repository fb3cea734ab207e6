//! Reads a configuration file. Its values are kept as the command line would have them.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::path::{Path, PathBuf};

use clap::{Arg, Args, Command};
use serde::Deserialize;
use toml::Spanned;

use super::settable::{Settable, SettingError};
use crate::access::{Lines, syntax_error};
use crate::environment::trimmed;
use crate::options::GLOBAL;
use lockservice::internals::user_file::{FileError, FileKind};

/// The key that names the command.
const ROLE: &str = "role";

#[derive(Debug, Args)]
pub(in crate::lockd) struct ConfigOptions {
    /// Configuration file (TOML)
    ///
    /// Each key is a long option without its dashes, and `role` is `primary`, `backup` or `member`.
    /// Options and variables take precedence.
    #[arg(
        long,
        value_name = "FILE",
        env = "LOCK_CONFIG",
        global = true,
        help_heading = GLOBAL
    )]
    config: Option<PathBuf>,
    /// What that file says.
    #[arg(skip)]
    pub(super) file: Option<ConfigFile>,
}

/// What a configuration file says.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct ConfigFile {
    /// The command: that of the command line, if it has one.
    pub(super) role: String,
    /// The value of each option, by its key.
    pub(super) values: BTreeMap<String, String>,
}

/// Why a configuration file cannot be used.
#[derive(Debug, thiserror::Error)]
pub(super) enum ConfigError {
    #[error(transparent)]
    Unreadable(#[from] FileError),
    #[error("{}:{line}: {problem}", .path.display())]
    Invalid {
        path: PathBuf,
        line: usize,
        problem: Problem,
    },
    #[error(
        "{} has no role: set `role` to \"primary\", \"backup\" or \"member\"",
        .0.display()
    )]
    NoRole(PathBuf),
    #[error("`lockd dev` has no configuration file: omit --config, and unset LOCK_CONFIG")]
    Dev,
}

/// What is wrong with a line.
#[derive(Debug, PartialEq, thiserror::Error)]
pub(super) enum Problem {
    #[error("{0}")]
    Syntax(String),
    #[error("`role` must be \"primary\", \"backup\" or \"member\"")]
    Role,
    #[error(transparent)]
    Refused(#[from] SettingError),
}

/// Where something is wrong, and what.
type Fault = (Range<usize>, Problem);

#[derive(Debug, Deserialize)]
#[serde(
    untagged,
    expecting = "expected a string, a number, a boolean or a list of strings"
)]
enum Value {
    Switch(bool),
    Integer(i64),
    Decimal(f64),
    Text(String),
    List(Vec<String>),
}

impl Value {
    fn into_text(self) -> String {
        match self {
            Self::Switch(is_on) => is_on.to_string(),
            Self::Integer(number) => number.to_string(),
            Self::Decimal(number) => number.to_string(),
            Self::Text(text) => text,
            Self::List(texts) => texts.join(","),
        }
    }
}

impl ConfigFile {
    /// Reads the file of a server. `role`: the command, if the command line has one.
    ///
    /// # Errors
    ///
    /// [`ConfigError`] if the server cannot have one of the options, or one of the values.
    pub(super) fn read(
        path: &Path,
        role: Option<&str>,
        settable: &Settable,
    ) -> Result<Self, ConfigError> {
        let path = path.to_owned();
        let text = FileKind::CONFIG.read_text(&path)?;
        match Self::parse(&text, role, settable) {
            Ok(Some(file)) => Ok(file),
            Ok(None) => Err(ConfigError::NoRole(path)),
            Err((at, problem)) => Err(ConfigError::Invalid {
                path,
                line: Lines::of(&text).number(&at),
                problem,
            }),
        }
    }

    /// Returns none if nothing says which server it is.
    pub(super) fn parse(
        text: &str,
        role: Option<&str>,
        settable: &Settable,
    ) -> Result<Option<Self>, Fault> {
        let mut table: BTreeMap<Spanned<String>, Spanned<Value>> =
            toml::from_str(text).map_err(|error| {
                let problem = Problem::Syntax(syntax_error(text, &error));
                (error.span().unwrap_or_default(), problem)
            })?;
        let mut role = role.map(str::to_owned);
        if let Some(value) = table.remove(ROLE) {
            let at = value.span();
            let own = value.into_inner().into_text().trim().to_owned();
            if settable.roles().all(|role| role != own) {
                return Err((at, Problem::Role));
            }
            role.get_or_insert(own);
        }
        let Some(role) = role else {
            return Ok(None);
        };
        let mut values = BTreeMap::new();
        for (key, value) in table {
            let at = key.span();
            let key = key.into_inner();
            let value = value.into_inner();
            // A template writes an empty list if it has no items. An empty string stays an error,
            // as it usually comes from a variable that was not set.
            let is_empty_list = matches!(&value, Value::List(items) if items.is_empty());
            if is_empty_list && settable.is_optional_list(&key) {
                continue;
            }
            let value = value.into_text();
            let checked = settable.check(&role, &key, &value);
            checked.map_err(|refusal| (at, refusal.into()))?;
            values.insert(key, value);
        }
        Ok(Some(Self { role, values }))
    }

    /// Makes the values the defaults of the options.
    pub(super) fn set_defaults(&self, command: Command) -> Command {
        let set = |arg: Arg| match arg.get_long().and_then(|long| self.values.get(long)) {
            Some(value) => {
                let value = trimmed(&arg, value).to_owned();
                arg.default_value(value).required(false)
            }
            None => arg,
        };
        command
            .mut_args(set)
            .mut_subcommands(|command| self.set_defaults(command))
    }

    /// The keys whose values differ in `other`.
    pub(super) fn differences<'a>(&'a self, other: &'a Self) -> BTreeSet<&'a str> {
        let keys = self.values.keys().chain(other.values.keys());
        let differing = keys.filter(|key| self.values.get(*key) != other.values.get(*key));
        let role = (self.role != other.role).then_some(ROLE);
        differing.map(String::as_str).chain(role).collect()
    }
}
