//! Queues the clerk's log for Python's `logging`.

use std::fmt::{Debug, Write as _};
use std::os::fd::RawFd;

use pyo3::prelude::*;
use tracing::field::Field;
use tracing::span::{self, Attributes, Id};
use tracing::{Event, Level, Metadata, Subscriber};

use crate::failure::reworded;
use crate::process::{Process, Record};

struct Forward;

impl Subscriber for Forward {
    fn enabled(&self, metadata: &Metadata<'_>) -> bool {
        metadata.is_event()
            && *metadata.level() <= Level::INFO
            && metadata.target().starts_with("lockservice")
    }

    fn event(&self, event: &Event<'_>) {
        let mut message = String::new();
        let mut fields = String::new();
        event.record(&mut |field: &Field, value: &dyn Debug| {
            let _ = match field.name() {
                "message" => write!(message, "{}", reworded(&format!("{value:?}"))),
                name @ ("reason" | "error") => {
                    write!(fields, " {name}={}", reworded(&format!("{value:?}")))
                }
                name => write!(fields, " {name}={value:?}"),
            };
        });
        if let Some(process) = Process::running() {
            let level = event.metadata().level().as_str();
            process.logs.post((level, message + &fields));
        }
    }

    fn new_span(&self, _: &Attributes<'_>) -> Id {
        Id::from_u64(1)
    }

    fn record(&self, _: &Id, _: &span::Record<'_>) {}
    fn record_follows_from(&self, _: &Id, _: &Id) {}
    fn enter(&self, _: &Id) {}
    fn exit(&self, _: &Id) {}
}

/// This library has its own copy of `tracing`, so no other extension module is affected.
pub(crate) fn subscribe() {
    // Setting the subscriber fails harmlessly if the module is imported a second time.
    let _ = tracing::subscriber::set_global_default(Forward);
}

/// Returns the file descriptor that signals records. Starts the runtime.
#[pyfunction]
pub(crate) fn log_fileno(py: Python<'_>) -> PyResult<RawFd> {
    Ok(Process::current(py)?.logs.fileno())
}

#[pyfunction]
pub(crate) fn take_logs() -> Vec<Record> {
    Process::running().map_or_else(Vec::new, |it| it.logs.take())
}
