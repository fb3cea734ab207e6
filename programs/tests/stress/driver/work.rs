//! The work under a lock, which reports its end however it ends.

use std::collections::BTreeMap;
use std::panic::resume_unwind;
use std::path::PathBuf;
use std::thread;
use std::time::{Duration, Instant};

use super::{micros, report};
use crate::protocol::{CHECK_INTERVAL, Conduct, Event, RUNNING, Request};

/// The payload of a panic that the request has asked for.
pub(super) struct Requested;

pub(super) struct Work<F: Fn() -> bool> {
    id: usize,
    conduct: Conduct,
    end: Instant,
    running: PathBuf,
    is_lost: F,
    held: Option<u64>,
    has_succeeded: bool,
}

impl<F: Fn() -> bool> Work<F> {
    pub(super) fn begin(request: &Request, tokens: BTreeMap<String, String>, is_lost: F) -> Self {
        report(request.id, Event::Began(tokens));
        let length = Duration::from_millis(request.work_ms);
        let mut work = Self {
            id: request.id,
            conduct: request.conduct,
            end: Instant::now() + length,
            running: request.running.as_deref().unwrap_or(RUNNING).into(),
            is_lost,
            held: None,
            has_succeeded: false,
        };
        work.check();
        if work.conduct == Conduct::Hang {
            block(length);
        }
        work
    }

    /// Works until its end, or until it is dropped.
    pub(super) async fn run(mut self) {
        while let Some(step) = self.next_step() {
            tokio::time::sleep(step).await;
            self.check();
        }
        self.finish();
    }

    /// Works until its end or a loss. It succeeds either way, so the client must report the loss.
    pub(super) fn run_on_thread(mut self) {
        while let Some(step) = self.next_step()
            && self.check()
        {
            block(step);
        }
        self.finish();
    }

    fn next_step(&self) -> Option<Duration> {
        let rest = self.end.checked_duration_since(Instant::now())?;
        self.running.exists().then_some(rest.min(CHECK_INTERVAL))
    }

    fn check(&mut self) -> bool {
        let before = micros();
        let is_held = !(self.is_lost)();
        if is_held {
            self.held = Some(before);
        }
        is_held
    }

    fn finish(mut self) {
        if self.conduct == Conduct::Panic {
            resume_unwind(Box::new(Requested));
        }
        self.has_succeeded = true;
    }
}

impl<F: Fn() -> bool> Drop for Work<F> {
    fn drop(&mut self) {
        let told = !self.check();
        report(
            self.id,
            Event::Ended {
                held: self.held,
                told,
                succeeded: self.has_succeeded,
            },
        );
    }
}

#[expect(clippy::disallowed_methods, reason = "it is meant to block")]
fn block(time: Duration) {
    thread::sleep(time);
}
