//! Frees a state that a server has given up, and other [`Garbage`].
//!
//! That takes seconds for millions of locks. A driver that did it would answer nobody meanwhile,
//! not even the probe by which its peer learns of a handover.

use std::thread;

use super::garbage::Garbage;

/// A smaller state is freed at once. 64 MiB: that takes some tens of milliseconds.
const LARGE_BYTES: u64 = 64 << 20;

/// Drops `garbage` and then calls `done`, on a thread of its own if it is large. Nothing joins that
/// thread, so it delays no exit either.
pub(super) fn dispose(garbage: Garbage, done: impl FnOnce() + Send + 'static) {
    free(garbage.bytes(), garbage, done);
}

fn free(bytes: u64, state: impl Send + 'static, done: impl FnOnce() + Send + 'static) {
    let work = move || {
        drop(state);
        done();
    };
    if bytes < LARGE_BYTES {
        return work();
    }
    // If no thread can be started, the closure is dropped here, and the state with it.
    let _ = thread::Builder::new()
        .name("dispose".to_owned())
        .spawn(work);
}

#[cfg(test)]
mod tests {
    use std::sync::mpsc::{SyncSender, sync_channel};
    use std::thread::ThreadId;

    use super::*;

    struct State(SyncSender<(&'static str, ThreadId)>);

    impl Drop for State {
        fn drop(&mut self) {
            let _ = self.0.send(("freed", thread::current().id()));
        }
    }

    #[test]
    fn a_state_is_freed_before_that_is_reported_and_a_large_one_on_another_thread() {
        for (bytes, is_here) in [((64 << 20) - 1, true), (64 << 20, false)] {
            let (sender, events) = sync_channel(2);
            free(bytes, State(sender.clone()), move || {
                let _ = sender.send(("done", thread::current().id()));
            });
            let here = thread::current().id();
            let events: Vec<_> = events.iter().map(|(it, by)| (it, by == here)).collect();
            assert_eq!(events, [("freed", is_here), ("done", is_here)]);
        }
    }
}
