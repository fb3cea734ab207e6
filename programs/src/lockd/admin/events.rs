//! Keeps the most recent log events, for the status page.

use std::collections::VecDeque;
use std::sync::Mutex;

use lockservice::internals::poison::locked;

/// How many events to keep: enough for several failovers.
const MAX_EVENTS: usize = 100;

static EVENTS: Mutex<VecDeque<String>> = Mutex::new(VecDeque::new());

/// Keeps a line of the log, which is a JSON object.
pub(in crate::lockd) fn note(line: Vec<u8>) {
    let Ok(line) = String::from_utf8(line) else {
        return;
    };
    let mut events = locked(&EVENTS);
    if events.len() == MAX_EVENTS {
        events.pop_front();
    }
    events.push_back(line.trim_end().to_owned());
}

/// The events as a JSON array, the last one first.
pub(super) fn json() -> String {
    let events = locked(&EVENTS);
    let events: Vec<_> = events.iter().rev().map(String::as_str).collect();
    format!("[{}]", events.join(",\n"))
}
