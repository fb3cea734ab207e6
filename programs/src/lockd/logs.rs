//! Logs to stderr, as text or JSON, and writes the audit log and the history log to files.
//!
//! Only the writer threads of [`stderr`] and of the files do I/O. If a write fails or blocks, lines
//! are dropped, and the server continues.

use std::fmt;
use std::io::{self, IsTerminal as _};
use std::panic::set_hook;
use std::path::PathBuf;
use std::sync::OnceLock;

use clap::{Args, ValueEnum};
use tracing::Level;
use tracing_subscriber::field::MakeExt as _;
use tracing_subscriber::filter::{LevelFilter, ParseError, Targets};
use tracing_subscriber::fmt::format::{Writer, debug_fn};
use tracing_subscriber::layer::SubscriberExt as _;
use tracing_subscriber::util::SubscriberInitExt as _;
use tracing_subscriber::{EnvFilter, Layer, Registry, fmt::layer, reload};

use super::admin::events;
use crate::escape::escaped;
use crate::exit::Panicked;
use crate::options;
use crate::output::{Line, file, stderr};
use crate::view::history::GrantView;
use lockservice::inspect::EndedGrant;
use lockservice::internals::server::{AUDITED, Observer};

/// The default log filter. tarpc has a span for each request at `info`, and logs broken channels at
/// `warn`, without naming them. openraft logs each step at `info`, and members that it cannot reach
/// at `warn`.
const DEFAULT_FILTER: &str = "info,tarpc=error,openraft=error";

/// The crates whose names alone make a filter.
const TARGETS: [&str; 4] = ["lockservice", "lockservice_programs", "openraft", "tarpc"];

/// The most memory for grants that wait for the history log. A client that exits ends all its
/// grants at once, and this holds some 250,000.
const MAX_QUEUED_GRANT_BYTES: u64 = 64 << 20;

/// The queued grants take at most `--max-memory` divided by this number.
const QUEUED_GRANTS_SHARE: u64 = 16;

/// The filter of the logs on stderr, which can change while the server runs.
static FILTER: OnceLock<reload::Handle<EnvFilter, Registry>> = OnceLock::new();

#[derive(Debug, Args)]
pub(super) struct LogOptions {
    /// The format of the logs on stderr
    #[arg(
        long,
        value_name = "FORMAT",
        env = "LOCK_LOG",
        default_value = "text",
        global = true,
        help_heading = options::GLOBAL
    )]
    pub(super) log: LogFormat,
    /// What to log, by module and level
    #[arg(
        long,
        value_name = "FILTER",
        env = "RUST_LOG",
        default_value = DEFAULT_FILTER,
        value_parser = filter,
        global = true,
        help_heading = options::GLOBAL
    )]
    pub(super) log_filter: String,
    /// A file for the audit log: who was denied what, who broke locks, what the servers did
    ///
    /// It has a JSON object on each line, and is opened again after it was moved.
    #[arg(
        long,
        value_name = "FILE",
        env = "LOCK_AUDIT",
        global = true,
        help_heading = options::GLOBAL
    )]
    pub(super) audit: Option<PathBuf>,
    /// A file for each ended grant, to keep the history for longer than memory does
    ///
    /// It has a JSON object on each line, as in `lockc history --json`, and is opened again after
    /// it was moved.
    #[arg(
        long,
        value_name = "FILE",
        env = "LOCK_HISTORY_LOG",
        global = true,
        help_heading = options::GLOBAL
    )]
    pub(super) history_log: Option<PathBuf>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub(super) enum LogFormat {
    /// Lines for people
    Text,
    /// One JSON object a line
    Json,
}

/// Why a text is not a valid log filter.
#[derive(Debug, thiserror::Error)]
enum FilterError {
    #[error(transparent)]
    Malformed(#[from] ParseError),
    #[error(
        "`{0}` is no level, and as a target it would mute all other logs: write error, warn, \
         info, debug, trace or off, or TARGET=LEVEL"
    )]
    UnknownWord(String),
}

/// Checks a filter. An empty one, as from an empty variable, means the default.
fn filter(text: &str) -> Result<String, FilterError> {
    let text = if text.is_empty() {
        DEFAULT_FILTER
    } else {
        text
    };
    EnvFilter::builder().parse(text)?;
    let words = text.split(',').map(str::trim);
    let mut words = words.filter(|it| !it.is_empty() && !it.contains(['=', '[']));
    let has_level = words.clone().any(|it| it.parse::<LevelFilter>().is_ok());
    let is_target = |word: &str| {
        word.split("::")
            .next()
            .is_some_and(|it| TARGETS.contains(&it))
    };
    match words.find(|it| !has_level && !is_target(it)) {
        Some(word) => Err(FilterError::UnknownWord(word.to_owned())),
        None => Ok(text.to_owned()),
    }
}

/// Why there is no log.
#[derive(Debug, thiserror::Error)]
pub(super) enum LogError {
    #[error("cannot begin to log: {0}")]
    Thread(#[from] io::Error),
    #[error("cannot write the audit log to {}: {source}", .path.display())]
    Audit { path: PathBuf, source: io::Error },
    #[error("cannot write the history log to {}: {source}", .path.display())]
    History { path: PathBuf, source: io::Error },
    #[cfg(feature = "otel")]
    #[error(transparent)]
    Traces(#[from] super::traces::TraceError),
}

/// Starts to log. `keeps_events`: whether to keep the last events for the status page.
///
/// # Errors
///
/// If the system starts no thread, the file of a log cannot be opened, or the address of
/// the collector for traces is wrong.
pub(super) fn init(options: &LogOptions, keeps_events: bool) -> Result<(), LogError> {
    stderr::start(|lost| tracing::error!(lost, "log lines were lost: stderr did not take them"))?;
    // The layer would print its internal errors directly to stderr, bypassing the writer thread.
    let stderr = layer()
        .log_internal_errors(false)
        .with_writer(|| Lines(stderr::say));
    let stderr = match options.log {
        LogFormat::Text => stderr
            .with_ansi(io::stderr().is_terminal())
            .fmt_fields(debug_fn(write_field).delimited(" "))
            .boxed(),
        LogFormat::Json => stderr.json().flatten_event(true).boxed(),
    };
    if let Some(path) = &options.audit {
        let opened = file::AUDIT.open(path);
        opened.map_err(|source| LogError::Audit {
            path: path.clone(),
            source,
        })?;
    }
    if let Some(path) = &options.history_log {
        let opened = file::HISTORY.open(path);
        opened.map_err(|source| LogError::History {
            path: path.clone(),
            source,
        })?;
    }
    let (filter, handle) = reload::Layer::new(EnvFilter::new(&options.log_filter));
    let _ = FILTER.set(handle);
    let mut layers = vec![stderr.with_filter(filter).boxed()];
    if options.audit.is_some() {
        layers.push(for_operators(|line| file::AUDIT.append(line)));
    }
    if keeps_events {
        layers.push(for_operators(events::note));
    }
    #[cfg(feature = "otel")]
    layers.extend(super::traces::layer()?);
    // The layers are in a vector because every layer must have a filter. A layer without a filter,
    // such as `None`, would make tarpc create a span for each request, which takes a tenth of a
    // server's time. `try_init` fails only if a subscriber is already installed, and that
    // subscriber then logs instead.
    let _ = tracing_subscriber::registry().with(layers).try_init();
    set_hook(Box::new(|panic| tracing::error!("{}", Panicked(panic))));
    Ok(())
}

/// Has a server pass its ended grants to the history log. `memory` is its limit, in bytes.
pub(super) fn log_grants(server: &Observer, memory: Option<u64>) {
    let share = memory.unwrap_or(u64::MAX) / QUEUED_GRANTS_SHARE;
    let bytes = share.min(MAX_QUEUED_GRANT_BYTES);
    file::HISTORY.raise_queue_limit(usize::try_from(bytes).unwrap_or(usize::MAX));
    let _ = server
        .metrics()
        .grant_log
        .set(|grant| file::HISTORY.append(grant));
}

impl Line for EndedGrant {
    fn memory(&self) -> usize {
        size_of::<Self>()
            + self.name.as_str().len()
            + self.session_name.as_ref().map_or(0, |it| it.as_str().len())
            + self.address.as_ref().map_or(0, |it| it.as_str().len())
            + self.reason.as_ref().map_or(0, String::len)
    }

    fn format(self: Box<Self>) -> Vec<u8> {
        let mut line = serde_json::to_vec(&GrantView::new(&self)).expect("all keys are strings");
        line.push(b'\n');
        line
    }
}

/// Writes the events for the audit log and the status page, as JSON.
fn for_operators(write: fn(Vec<u8>)) -> Box<dyn Layer<Registry> + Send + Sync> {
    let lines = layer()
        .log_internal_errors(false)
        .with_writer(move || Lines(write));
    let audited = AUDITED.map(|target| (target, Level::INFO));
    let filter = Targets::new().with_targets(audited);
    lines.json().flatten_event(true).with_filter(filter).boxed()
}

/// Replaces the filter of the logs on stderr. Returns whether the filter has changed.
pub(super) fn set_filter(filter: &str) -> bool {
    let Some(current) = FILTER.get() else {
        return false;
    };
    let new = EnvFilter::new(filter);
    let is_other = current.with_current(|current| current.to_string() != new.to_string());
    is_other.is_ok_and(|is_other| is_other) && current.reload(new).is_ok()
}

/// Writes a field of an event, on one line whatever its value is.
fn write_field(
    writer: &mut Writer<'_>,
    field: &tracing::field::Field,
    value: &dyn fmt::Debug,
) -> fmt::Result {
    let text = format!("{value:?}");
    match field.name() {
        "message" => write!(writer, "{}", escaped(&text)),
        name => write!(writer, "{name}={}", escaped(&text)),
    }
}

/// Queues whole lines for the thread that writes them.
struct Lines(fn(Vec<u8>));

impl io::Write for Lines {
    fn write(&mut self, line: &[u8]) -> io::Result<usize> {
        self.0(line.to_vec());
        Ok(line.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use std::assert_matches;

    use super::*;

    #[test]
    fn an_empty_filter_is_the_default() {
        assert_eq!(filter("").expect("it parses"), DEFAULT_FILTER);
    }

    #[test]
    fn a_word_must_be_a_level_or_a_target_unless_a_level_covers_the_rest() {
        for text in ["warning", "verbose,tarpc=error", "lockd"] {
            assert_matches!(filter(text), Err(FilterError::UnknownWord(_)));
        }
        let own = module_path!();
        for text in [
            "WARN",
            "3",
            "off",
            "info,rustls",
            "rustls=info",
            "tarpc,",
            own,
        ] {
            filter(text).expect(text);
        }
        filter("lockservice::engine,openraft").expect("both are targets");
    }
}
