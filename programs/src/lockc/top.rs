//! `lockc top`: a live view of servers and contended locks.

use std::cmp::Reverse;
use std::future::pending;
use std::io::{self, IsTerminal as _, Read as _};
use std::time::Duration;

use clap::Args;
use rustix::termios::{LocalModes, OptionalActions, Termios, tcgetattr, tcgetwinsize, tcsetattr};
use tokio::task::spawn_blocking;
use tokio::time::sleep;

use super::lazy_client::{Failure, LazyClient};
use super::locks::listing_table;
use super::reports;
use crate::exit::{Exit, complain};
use crate::options;
use crate::output::answer::{self, Unwritten};
use crate::signals::StopSignals;
use crate::view::status::ClusterStatus;
use crate::view::table::terminal_width;

/// Among how many locks to look for the busiest.
const MAX_LOCKS: usize = 10_000;

/// How many locks to show if the terminal does not say how many fit.
const USUAL_LOCKS: usize = 20;

/// The options of `lockc top`.
#[derive(Debug, Args)]
pub(super) struct TopOptions {
    /// Refresh interval
    #[arg(
        long,
        value_name = "DURATION",
        default_value = "2s",
        value_parser = options::duration,
        allow_hyphen_values = true
    )]
    every: Duration,
}

/// Shows until it is interrupted, `q` is typed, or the reader of its output has gone.
pub(super) async fn top(mut client: LazyClient, options: &TopOptions) -> Exit {
    let mut signals = match StopSignals::catch_with_hang_up() {
        Ok(signals) => signals,
        Err(error) => {
            complain("lockc", &format!("cannot catch signals: {error}"));
            return Exit::Internal;
        }
    };
    let terminal = Terminal::begin();
    let exit = tokio::select! {
        biased;
        _ = signals.next() => Exit::Yes,
        () = terminal.quit() => Exit::Yes,
        unwritten = show(&mut client, options.every, &terminal) => {
            unwritten.end("lockc", Exit::Yes)
        }
        () = answer::reader_gone() => Exit::Yes,
    };
    // Nobody reads a complaint about that.
    let _ = terminal.end().await;
    client.close().await;
    exit
}

async fn show(client: &mut LazyClient, every: Duration, terminal: &Terminal) -> Unwritten {
    loop {
        let text = describe(client, terminal.rows()).await;
        if let Err(unwritten) = terminal.draw(&text).await {
            return unwritten;
        }
        sleep(every).await;
    }
}

/// Describes the servers and their busiest locks, in as many lines as there are `rows`.
async fn describe(client: &mut LazyClient, rows: Option<usize>) -> String {
    let width = terminal_width();
    let status = ClusterStatus::new(&reports(&client.cluster, client.timeout).await);
    let servers = status.table(width);
    if !status.is_answered() {
        return servers;
    }
    let found = client.inspect(async |clerk| {
        let mut found = Vec::new();
        clerk.find_locks("", MAX_LOCKS, &mut found).await?;
        Ok(found)
    });
    let locks = match found.await {
        Ok(mut locks) => {
            let note = if locks.len() >= MAX_LOCKS {
                format!("Only the first {} locks were searched.", locks.len())
            } else {
                String::new()
            };
            locks.sort_by_key(|lock| Reverse(lock.waiters));
            // The table has a title, and so has the screen.
            let room = rows.map(|rows| rows.saturating_sub(servers.lines().count() + 3));
            locks.truncate(room.unwrap_or(USUAL_LOCKS));
            format!("{note}\n{}", listing_table(&locks, width))
        }
        Err(failure) => explain(&failure),
    };
    format!("{servers}\n{locks}")
}

fn explain(failure: &Failure) -> String {
    format!("\nThe locks are not shown: {failure}")
}

/// The terminal of this program, if it has one. Otherwise each text follows the last.
struct Terminal {
    is_screen: bool,
    /// How keys were read before.
    before: Option<Termios>,
}

impl Terminal {
    /// Has the terminal tell each key at once.
    fn begin() -> Self {
        let is_screen = io::stdout().is_terminal();
        let before = is_screen.then(|| tcgetattr(io::stdin()).ok()).flatten();
        if let Some(before) = &before {
            let mut keys = before.clone();
            keys.local_modes &= !(LocalModes::ICANON | LocalModes::ECHO);
            // Without it, `q` needs Enter.
            let _ = tcsetattr(io::stdin(), OptionalActions::Now, &keys);
        }
        Self { is_screen, before }
    }

    /// Waits until `q` is typed.
    async fn quit(&self) {
        if self.before.is_none() {
            return pending().await;
        }
        let read = spawn_blocking(|| {
            let keys = io::stdin().lock().bytes();
            keys.map_while(Result::ok).any(|key| key == b'q')
        });
        if !matches!(read.await, Ok(true)) {
            pending::<()>().await;
        }
    }

    /// How many lines fit.
    fn rows(&self) -> Option<usize> {
        let size = self
            .is_screen
            .then(|| tcgetwinsize(io::stdout()).ok())
            .flatten();
        size.map(|size| size.ws_row.into()).filter(|rows| *rows > 0)
    }

    /// Shows `text` in place of the last one.
    async fn draw(&self, text: &str) -> Result<(), Unwritten> {
        if !self.is_screen {
            return answer::write(format!("{text}\n\n")).await;
        }
        // The other screen of the terminal, without a cursor; what was below the text goes.
        let lines = text.replace('\n', "\x1b[K\n");
        answer::write(format!("\x1b[?1049h\x1b[?25l\x1b[H{lines}\x1b[K\x1b[J")).await
    }

    /// Leaves the terminal as it was.
    async fn end(self) -> Result<(), Unwritten> {
        if let Some(before) = &self.before {
            let _ = tcsetattr(io::stdin(), OptionalActions::Now, before);
        }
        if self.is_screen {
            answer::write("\x1b[?25h\x1b[?1049l".to_owned()).await?;
        }
        Ok(())
    }
}
