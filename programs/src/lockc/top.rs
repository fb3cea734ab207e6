//! `lockc top`: a live view of servers and contended locks.

mod screen;

use std::future::pending;
use std::io::{self, IsTerminal as _, Read as _};
use std::time::Duration;

use clap::Args;
use rustix::termios::{LocalModes, OptionalActions, Termios, tcgetattr, tcgetwinsize, tcsetattr};
use tokio::sync::{Notify, mpsc};
use tokio::task::spawn_blocking;
use tokio::time::{Instant, sleep, timeout};

use self::screen::{Size, report, screen};
use super::lazy_client::LazyClient;
use super::reports;
use crate::contention::Contention;
use crate::exit::{Exit, complain};
use crate::options;
use crate::output::answer::{self, Unwritten};
use crate::signals::StopSignals;
use crate::view::status::ClusterStatus;
use lockservice::internals::server::SomeLocks;
use lockservice::internals::service::{Records, Search};

/// The maximum number of locks that are searched for the busiest ones.
const MAX_LOCKS: usize = 10_000;

/// How long a frame waits for the listing, before it shows the last one. The first frame has none,
/// and waits for the whole timeout.
const LISTING_WAIT: Duration = Duration::from_millis(500);

/// How long a frame waits for servers that have all gone silent, beyond twice the time that their
/// last status took.
const STATUS_WAIT: Duration = Duration::from_secs(3);

const NOT_LISTED: &str = "waiting for a server that can list them";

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
    // A failure to restore the terminal is ignored, because nobody could read a message about it.
    let _ = terminal.end().await;
    client.close().await;
    exit
}

/// Draws the frames. The locks are listed concurrently, because a listing takes its whole timeout
/// just when the status matters most.
async fn show(client: &mut LazyClient, every: Duration, terminal: &Terminal) -> Unwritten {
    let cluster = client.cluster.clone();
    let longest = client.timeout;
    let wanted = Notify::new();
    let (tell, mut listed) = mpsc::channel(1);
    let list = async {
        loop {
            wanted.notified().await;
            // The send cannot fail, because the receiver lives as long as this future.
            let _ = tell.send(search(client).await).await;
        }
    };
    let draw = async {
        let mut status_timeout = longest;
        let mut listing_wait = longest;
        let mut found = Err(NOT_LISTED.to_owned());
        loop {
            let begun = Instant::now();
            let status = ClusterStatus::new(&reports(&cluster, status_timeout).await);
            // The timeout grows with the time that the last status took, because servers that seem
            // silent may only have become slow.
            status_timeout = longest.min(begun.elapsed().saturating_mul(2) + STATUS_WAIT);
            // A listing that arrived too late for an earlier frame is used for this frame.
            if let Ok(late) = listed.try_recv() {
                found = late;
            }
            if status.serves() {
                wanted.notify_one();
                if let Ok(Some(new)) = timeout(listing_wait, listed.recv()).await {
                    found = new;
                }
            } else {
                found = Err(NOT_LISTED.to_owned());
            }
            listing_wait = LISTING_WAIT;
            let text = match terminal.size() {
                Some(size) => screen(&status, found.clone(), size),
                None => report(&status, found.clone()),
            };
            if let Err(unwritten) = terminal.draw(&text).await {
                return unwritten;
            }
            sleep(every).await;
        }
    };
    tokio::select! {
        biased;
        unwritten = draw => unwritten,
        never = list => never,
    }
}

/// Searches for the busiest locks.
pub(super) async fn search(client: &mut LazyClient) -> Result<Contention, String> {
    let search = client.read(async |clerk| {
        let list = || async {
            let mut locks = Vec::new();
            let search = Search::new("", Records::Without);
            let is_truncated = clerk.find_locks(search, MAX_LOCKS, &mut locks).await?;
            Ok(SomeLocks {
                locks,
                is_truncated,
            })
        };
        Contention::search(list, |name| clerk.show(name)).await
    });
    search.await.map_err(|failure| failure.to_string())
}

/// The terminal of this program, if it has one. Otherwise each text follows the last.
struct Terminal {
    is_screen: bool,
    /// The terminal settings to restore at the end.
    before: Option<Termios>,
}

impl Terminal {
    /// Turns off canonical mode and echo, so that the terminal delivers each key at once.
    fn begin() -> Self {
        let is_screen = io::stdout().is_terminal();
        let before = is_screen.then(|| tcgetattr(io::stdin()).ok()).flatten();
        if let Some(before) = &before {
            let mut keys = before.clone();
            keys.local_modes &= !(LocalModes::ICANON | LocalModes::ECHO);
            // In canonical mode, the terminal would deliver `q` only after Enter.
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
        // The escape sequences switch to the alternate screen, hide the cursor and erase the
        // screen. Erasing precedes the text, because an erase after a full line would delete the
        // line's last character.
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
