//! `lockc shell`: reads commands, one per line, and answers each with one line, in order.

mod command;
mod executor;
mod refused;
#[cfg(test)]
mod tests;
mod watches;

use std::fmt;
use std::io;

use tokio::io::{AsyncBufRead, AsyncBufReadExt as _, AsyncReadExt as _};

pub(super) use self::executor::Executor;

use self::command::{ShellCommand, ShellCommandError};
use crate::escape::escaped;
use crate::output::Unwritten;

/// The longest line, in bytes: room for the longest name and many blanks.
const MAX_LINE_BYTES: usize = 8 * 1024;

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
    mut input: impl AsyncBufRead + Unpin,
    mut write: impl AsyncFnMut(String) -> Result<(), Unwritten>,
    mut execute: impl AsyncFnMut(ShellCommand) -> Result<A, E>,
) -> Result<(), ShellError> {
    let mut line = Vec::new();
    while read_line(&mut input, &mut line)
        .await
        .map_err(ShellError::Input)?
    {
        let mut change = None;
        let answer = match parse(&line) {
            None => continue,
            Some(Ok(command)) => {
                change = command.change();
                match execute(command).await {
                    Ok(answer) => format!("{answer}\n"),
                    Err(error) => refusal(&error),
                }
            }
            Some(Err(error)) => refusal(&error),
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

/// Returns none for an empty line.
fn parse(line: &[u8]) -> Option<Result<ShellCommand, ShellCommandError>> {
    if line.len() > MAX_LINE_BYTES {
        return Some(Err(ShellCommandError::TooLong));
    }
    match str::from_utf8(line) {
        Ok(text) if text.trim().is_empty() => None,
        Ok(text) => Some(text.parse()),
        Err(_) => Some(Err(ShellCommandError::NotUtf8)),
    }
}

/// Reads a line, and keeps at most [`MAX_LINE_BYTES`] and one. Returns false at the end of the
/// input.
async fn read_line(
    input: &mut (impl AsyncBufRead + Unpin),
    line: &mut Vec<u8>,
) -> io::Result<bool> {
    line.clear();
    let mut rest = Vec::new();
    let most = MAX_LINE_BYTES as u64 + 1;
    let mut read = (&mut *input).take(most).read_until(b'\n', line).await?;
    let is_some = read > 0;
    let mut ended = line.ends_with(b"\n");
    while !ended && read > 0 {
        rest.clear();
        read = (&mut *input)
            .take(most)
            .read_until(b'\n', &mut rest)
            .await?;
        ended = rest.ends_with(b"\n");
    }
    Ok(is_some)
}
