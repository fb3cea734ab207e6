//! This program as a child of the table: a Rust driver, or the work of a script.

mod asynchronous;
mod blocking;
mod errors;
mod work;

use std::fmt::Debug;
use std::io::{self, Write as _};
use std::path::Path;
use std::process::ExitCode;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread;
use std::time::Duration;

use lockservice::{ClerkBuilder, GuardState};
use tokio::sync::mpsc;
use tracing::field::Field;
use tracing::{Event, Level, Subscriber};
use tracing_subscriber::filter::LevelFilter;
use tracing_subscriber::layer::{Context, SubscriberExt as _};
use tracing_subscriber::util::SubscriberInitExt as _;
use tracing_subscriber::{Layer, registry};

pub(crate) use self::work::{IN_BACKGROUND, IN_SUBGROUP, SOCKET};
use crate::protocol::{Order, Report};
use crate::variable;

/// The variable that makes this program a child: [`WORK`], or the name of a way.
pub(crate) const ROLE: &str = "CONTRACT_ROLE";

/// The role and the file name of a script's work.
pub(crate) const WORK: &str = "work";

/// How often a thread looks for what it waits for.
const POLL: Duration = Duration::from_millis(100);

/// More orders than a situation has in flight.
const CAPACITY: usize = 16;

/// Whether the library runs work on a thread, where no cancellation reaches it.
static IS_ON_THREAD: AtomicBool = AtomicBool::new(false);

/// Whether [`Order::Close`] has come.
static IS_CLOSING: AtomicBool = AtomicBool::new(false);

/// The end of an attempt, which is a success if `Ok`.
type Outcome = Result<(), Report>;

pub(crate) fn run(role: &str) -> ExitCode {
    if role == WORK {
        return work::run();
    }
    registry()
        .with(LevelFilter::from_level(Level::WARN))
        .with(Warnings)
        .init();
    match role.split_once('-') {
        Some(("rust", way)) => asynchronous::run(way),
        Some(("blocking", way)) => blocking::run(way),
        _ => panic!("{ROLE} must name a way, but is {role}"),
    }
    ExitCode::SUCCESS
}

fn setting(name: &str) -> String {
    variable(name).expect(name)
}

fn names() -> Vec<String> {
    setting("CONTRACT_NAMES")
        .split(' ')
        .map(Into::into)
        .collect()
}

fn name() -> String {
    names().remove(0)
}

fn lease() -> Duration {
    Duration::from_secs(setting("CONTRACT_LEASE").parse().expect("seconds"))
}

fn builder() -> ClerkBuilder {
    ClerkBuilder::from_env()
        .expect("valid settings")
        .lease(lease())
}

fn say(report: &Report) {
    // The write fails only if the cell has ended.
    let _ = writeln!(io::stdout(), "{}", report.to_string().replace('\n', " "));
}

fn answer_check(state: GuardState) {
    say(&if state == GuardState::Lost {
        Report::Idle
    } else {
        Report::Working
    });
}

/// Whether work that polls its guard goes on. Work that the library runs outlasts `close`.
fn goes_on(state: impl Fn() -> GuardState) -> bool {
    state() != GuardState::Lost
        || IS_CLOSING.load(Ordering::SeqCst) && IS_ON_THREAD.load(Ordering::SeqCst)
}

/// Says [`Report::Running`] if the library runs work on a thread. Returns whether it does.
fn report_running() -> bool {
    let is_running = IS_ON_THREAD.load(Ordering::SeqCst);
    if is_running {
        say(&Report::Running);
    }
    is_running
}

fn crash() -> ! {
    panic!("the table has ordered a crash");
}

/// Reads stdin on a thread. The process exits at its end, whatever its other threads are doing.
#[expect(
    clippy::disallowed_methods,
    reason = "a driver must not outlive its table"
)]
fn read_orders() -> mpsc::Receiver<Order> {
    let (sender, orders) = mpsc::channel(CAPACITY);
    thread::spawn(move || {
        for line in io::stdin().lines().map_while(Result::ok) {
            let _ = sender.blocking_send(Order::parse(&line));
        }
        std::process::exit(0);
    });
    orders
}

#[expect(clippy::disallowed_methods, reason = "it is meant to block")]
fn pause() {
    thread::sleep(POLL);
}

fn block() {
    say(&Report::Blocked);
    hang();
}

fn hangs() -> bool {
    variable("CONTRACT_HANGS").is_some()
}

fn hang() {
    while !Path::new(&setting("CONTRACT_UNBLOCK")).exists() {
        pause();
    }
}

/// Writes the clerk's warnings to stderr, and reports the one that a program waits for itself.
struct Warnings;

impl<S: Subscriber> Layer<S> for Warnings {
    fn on_event(&self, event: &Event<'_>, _: Context<'_, S>) {
        event.record(&mut |_: &Field, value: &dyn Debug| {
            let text = format!("{value:?}");
            eprintln!("{text}");
            if text.contains("waits for its own") {
                say(&Report::Warned);
            }
        });
    }
}

/// Sets the time limit of a request of any type, if there is one.
macro_rules! limited {
    ($request:expr, $limit:expr) => {
        match $limit {
            Some(limit) => $request.timeout(limit),
            None => $request,
        }
    };
}
use limited;

/// Sets how long a request of any type may hold its lock, if the situation limits that.
macro_rules! at_most {
    ($request:expr) => {
        match crate::variable("CONTRACT_AT_MOST") {
            Some(it) => $request.at_most(Duration::from_secs(it.parse().expect("seconds"))),
            None => $request,
        }
    };
}
use at_most;
