//! `lockc top`: a live view of servers and contended locks.

mod screen;

use std::future::pending;
use std::io::{self, IsTerminal as _, Read as _};
use std::time::Duration;

use clap::Args;
use rustix::termios::{LocalModes, OptionalActions, Termios, tcgetattr, tcgetwinsize, tcsetattr};
use tokio::task::spawn_blocking;
use tokio::time::sleep;

use self::screen::{Size, report, screen};
use super::lazy_client::LazyClient;
use super::reports;
use crate::contention::Contention;
use crate::exit::{Exit, complain};
use crate::options;
use crate::output::answer::{self, Unwritten};
use crate::signals::StopSignals;
use crate::view::status::ClusterStatus;
use lockservice::server::SomeLocks;

/// Among how many locks to look for the busiest.
const MAX_LOCKS: usize = 10_000;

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
        let text = describe(client, terminal.size()).await;
        if let Err(unwritten) = terminal.draw(&text).await {
            return unwritten;
        }
        sleep(every).await;
    }
}

/// Describes the servers and their busiest locks, for a terminal of this size if there is one.
async fn describe(client: &mut LazyClient, size: Option<Size>) -> String {
    let status = ClusterStatus::new(&reports(&client.cluster, client.timeout).await);
    let search = client.inspect(async |clerk| {
        let list = || async {
            let mut locks = Vec::new();
            clerk.find_locks("", MAX_LOCKS, &mut locks).await?;
            let is_truncated = locks.len() >= MAX_LOCKS;
            Ok(SomeLocks {
                locks,
                is_truncated,
            })
        };
        Contention::search(list, |name| clerk.show(name)).await
    });
    let found = if status.is_answered() {
        search.await.map_err(|failure| failure.to_string())
    } else {
        Err("no server answers".to_owned())
    };
    match size {
        Some(size) => screen(&status, found, size),
        None => report(&status, found),
    }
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

    fn size(&self) -> Option<Size> {
        self.is_screen.then(|| match tcgetwinsize(io::stdout()) {
            Ok(size) if size.ws_row > 0 && size.ws_col > 0 => Size {
                rows: size.ws_row.into(),
                columns: size.ws_col.into(),
            },
            _ => Size::USUAL,
        })
    }

    /// Shows `text` in place of the last one.
    async fn draw(&self, text: &str) -> Result<(), Unwritten> {
        if !self.is_screen {
            return answer::write(format!("{text}\n\n")).await;
        }
        // The alternate screen, without a cursor. Erasing after a full line would take its last
        // character, so it comes first.
        answer::write(format!("\x1b[?1049h\x1b[?25l\x1b[H\x1b[J{text}")).await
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
