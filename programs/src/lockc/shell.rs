//! `lockc shell`: reads commands, one per line, and answers each with one line, in order.

mod command;
mod executor;
mod input;
mod options;
mod refused;
#[cfg(test)]
mod tests;
mod watches;

use std::fmt;
use std::io;

use tokio::io::AsyncBufRead;

pub(super) use self::executor::Executor;

use self::command::ShellCommand;
use self::input::Lines;
use crate::escape::escaped;
use crate::output::Unwritten;

/// Why a shell ends before its input does.
#[derive(Debug, thiserror::Error)]
pub(super) enum ShellError {
    #[error("cannot read commands: {0}")]
    Input(io::Error),
    #[error("cannot write answers: {0}")]
    Output(Unwritten),
    /// A command has changed something, as `what` says, and its answer could not be written.
    #[error("{what}, but the answer could not be written: {error}")]
    Unheard { what: String, error: Unwritten },
}

/// Answers each line of `input` with a line for `write`, until the input ends.
pub(super) async fn run<A: fmt::Display, E: fmt::Display>(
    input: impl AsyncBufRead + Unpin,
    mut write: impl AsyncFnMut(String) -> Result<(), Unwritten>,
    mut execute: impl AsyncFnMut(ShellCommand) -> Result<A, E>,
) -> Result<(), ShellError> {
    let mut lines = Lines::begin(input).await.map_err(ShellError::Input)?;
    while let Some(line) = lines.next().await.map_err(ShellError::Input)? {
        if line.as_deref() == Ok("") {
            continue;
        }
        let mut change = None;
        let answer = match line.map(|line| line.parse::<ShellCommand>()) {
            Ok(Ok(command)) => {
                change = command.change();
                match execute(command).await {
                    Ok(answer) => format!("{answer}\n"),
                    Err(error) => refusal(&error),
                }
            }
            Ok(Err(error)) => refusal(&error),
            Err(error) => refusal(&error),
        };
        let changed = change.filter(|_| answer == "true\n");
        write(answer).await.map_err(|error| match changed {
            Some(what) => ShellError::Unheard { what, error },
            None => ShellError::Output(error),
        })?;
    }
    Ok(())
}

fn refusal(error: &dyn fmt::Display) -> String {
    format!("error: {}\n", escaped(&error.to_string()))
}
