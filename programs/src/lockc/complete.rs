//! Completes command lines, for shells.
//!
//! The scripts for bash, zsh and fish are small. For each word they run `lockc __complete`, which
//! knows the options and asks the servers for the names of locks. For `lockc run` it says where the
//! command begins, and the shell completes that command itself. Other shells have the static
//! scripts of clap, which know no names.

mod names;
mod quoting;
mod word_kind;

use std::time::Duration;

use clap::{Args, Command};
use clap_complete::Shell;

use self::names::{members, names};
use self::quoting::Typed;
use self::word_kind::{Candidate, WordKind, classify};
use crate::cluster::Cluster;
use crate::exit::Exit;
use crate::options::{duration, print_completions, servers};
use crate::output::answer::{self, Unwritten};

/// The options of `lockc __complete`.
#[derive(Debug, Args)]
pub(super) struct CompleteOptions {
    /// The words are quoted, as on the line, and the completion replaces this end of the last one
    #[arg(long, value_name = "END", allow_hyphen_values = true)]
    quoted: Option<String>,
    /// How long to wait for the names of locks
    #[arg(long, env = "LOCK_COMPLETION_TIMEOUT", default_value = "1s", value_parser = duration)]
    within: Duration,
    /// The words after `lockc`, up to the cursor
    #[arg(last = true)]
    words: Vec<String>,
}

/// Prints the completion script of `lockc` for `shell`.
pub(super) fn print_script(lockc: Command, shell: Shell) -> Result<(), Unwritten> {
    let script = match shell {
        Shell::Bash => include_str!("complete/lockc.bash"),
        Shell::Zsh => include_str!("complete/lockc.zsh"),
        Shell::Fish => include_str!("complete/lockc.fish"),
        _ => return print_completions(lockc, shell),
    };
    answer::write_now(script.as_bytes())
}

/// Prints the completions of the last word: a line with the kind of word, then a line for each
/// candidate, with a tab and its help if it has one.
pub(super) async fn complete(lockc: Command, default: Cluster, options: CompleteOptions) -> Exit {
    let mut words = options.words;
    let end = words.pop().unwrap_or_default();
    let typed = match &options.quoted {
        None => Typed::plain(end),
        Some(replaced) => {
            words = words.iter().map(|word| quoting::unquoted(word)).collect();
            Typed::quoted(&end, replaced)
        }
    };
    let found = classify(lockc, &words, typed.text());
    let asked = match found.servers {
        Some(text) => servers(&text)
            .ok()
            .map(|servers| Cluster { servers, ..default }),
        None => Some(default),
    };
    let answer = match (found.kind, asked) {
        (WordKind::Command { first }, _) => format!("command {first}\n"),
        (WordKind::File, _) => "files\n".to_owned(),
        (WordKind::Words(candidates), _) => lines(&typed, candidates),
        (WordKind::LockName, Some(cluster)) => {
            let names = names(&cluster, typed.text(), options.within).await;
            lines(&typed, names.into_iter().map(Candidate::plain))
        }
        (WordKind::Job, Some(cluster)) => {
            let jobs = names::jobs(&cluster, typed.text(), options.within).await;
            lines(&typed, jobs.into_iter().map(Candidate::plain))
        }
        (WordKind::Member, Some(cluster)) => lines(&typed, members(&cluster, options.within).await),
        (WordKind::LockName | WordKind::Job | WordKind::Member, None) => lines(&typed, []),
    };
    match answer::write(answer).await {
        Ok(()) => Exit::Yes,
        Err(unwritten) => unwritten.end("lockc", Exit::Yes),
    }
}

fn lines(typed: &Typed, candidates: impl IntoIterator<Item = Candidate>) -> String {
    let mut answer = "words\n".to_owned();
    for Candidate { word, help } in candidates {
        if let Some(rest) = typed.completed(&word) {
            answer += &rest;
            if let Some(help) = help {
                answer.push('\t');
                answer += &help;
            }
            answer.push('\n');
        }
    }
    answer
}
