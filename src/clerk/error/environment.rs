//! The error for an invalid environment variable.

use std::fmt::Display;

/// Why [`ClerkBuilder::from_env`](crate::ClerkBuilder::from_env) cannot use a variable.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{variable}: {problem}")]
pub struct EnvError {
    variable: &'static str,
    problem: String,
}

impl EnvError {
    pub(in crate::clerk) fn new(variable: &'static str, problem: impl Display) -> Self {
        let problem = problem.to_string();
        Self { variable, problem }
    }

    /// The name of the variable that is invalid or missing.
    #[must_use]
    pub const fn variable(&self) -> &'static str {
        self.variable
    }
}
