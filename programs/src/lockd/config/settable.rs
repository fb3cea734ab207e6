//! The options that a configuration file may set: those of the command line.

use clap::builder::Resettable;
use clap::error::{ContextKind, ContextValue};
use clap::{Arg, ArgAction, Command};

use crate::environment::trimmed;
use crate::usage::{legible, summary};

/// The least similarity of a key that was probably meant.
const SIMILAR: f64 = 0.7;

/// Why a file may not set an option to a value.
#[derive(Debug, PartialEq, thiserror::Error)]
pub(super) enum SettingError {
    #[error("unknown option `{0}`")]
    Unknown(String),
    #[error("unknown option `{key}`; did you mean `{nearest}`?")]
    Misspelt { key: String, nearest: String },
    #[error("`{key}` is an option of a {has}, and this server is a {role}")]
    OtherRole {
        key: String,
        has: String,
        role: String,
    },
    #[error(
        "`alone` belongs on the command line: in a file it would apply to every restart, also \
         while the other server runs and cannot be reached, and both would grant the same locks"
    )]
    Alone,
    #[error("{0}")]
    Value(String),
}

/// The command line of `lockd`.
pub(super) struct Settable(Command);

impl Settable {
    pub(super) const fn new(command: Command) -> Self {
        Self(command)
    }

    /// The commands that run one server, as `lockd check` has them.
    fn commands(&self) -> impl Iterator<Item = &Command> {
        let check = self.0.find_subcommand("check");
        check.into_iter().flat_map(Command::get_subcommands)
    }

    pub(super) fn roles(&self) -> impl Iterator<Item = &str> {
        self.commands().map(Command::get_name)
    }

    /// Each option by its key, with the role that has it. None stands for all roles.
    pub(super) fn options(&self) -> impl Iterator<Item = (&str, &Arg, Option<&str>)> {
        let global = self.0.get_arguments().map(|option| (option, None));
        let others = self.commands().flat_map(|command| {
            let options = command.get_arguments();
            options.map(|option| (option, Some(command.get_name())))
        });
        let options = global.chain(others);
        let named = options.filter_map(|(option, role)| Some((option.get_long()?, option, role)));
        named.filter(|(key, ..)| *key != "config")
    }

    /// Whether the option takes any number of values, including none.
    pub(super) fn is_optional_list(&self, key: &str) -> bool {
        self.options()
            .any(|(other, option, _)| other == key && option.get_value_delimiter().is_some())
    }

    /// Checks that a server with this role may have this value.
    pub(super) fn check(&self, role: &str, key: &str, value: &str) -> Result<(), SettingError> {
        if key == "alone" {
            return Err(SettingError::Alone);
        }
        let same = self.options().filter(|(other, ..)| *other == key);
        let same: Vec<_> = same.map(|(_, option, has)| (option, has)).collect();
        let own = same
            .iter()
            .find(|(_, has)| has.is_none_or(|has| has == role));
        if let Some((option, _)) = own {
            return parse(option, key, trimmed(option, value)).map_err(SettingError::Value);
        }
        let has: Vec<_> = same.iter().filter_map(|(_, has)| *has).collect();
        if has.is_empty() {
            return Err(self.unknown(key));
        }
        Err(SettingError::OtherRole {
            key: key.to_owned(),
            has: has.join(" or "),
            role: role.to_owned(),
        })
    }

    fn unknown(&self, key: &str) -> SettingError {
        let rated = self
            .options()
            .map(|(other, ..)| (strsim::jaro(key, other), other));
        let nearest = rated.max_by(|(one, _), (other, _)| one.total_cmp(other));
        let key = key.to_owned();
        match nearest.filter(|(similarity, _)| *similarity > SIMILAR) {
            Some((_, nearest)) => SettingError::Misspelt {
                key,
                nearest: nearest.to_owned(),
            },
            None => SettingError::Unknown(key),
        }
    }
}

/// Parses a value as the command line does. Returns what is wrong.
fn parse(option: &Arg, key: &str, value: &str) -> Result<(), String> {
    let option = option.clone().env(Resettable::Reset).required(false);
    // In a configuration file, even a flag has a value, so every option is parsed as taking one.
    let command = Command::new("lockd").arg(option.action(ArgAction::Set));
    let parsed = command
        .no_binary_name(true)
        .try_get_matches_from([format!("--{key}={value}")]);
    let Err(mut error) = parsed else {
        return Ok(());
    };
    let key = ContextValue::String(key.to_owned());
    error.insert(ContextKind::InvalidArg, key);
    Err(summary(&legible(error)))
}
