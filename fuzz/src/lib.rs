//! The fuzz targets. Each takes an input, and panics if it shows a bug.
//!
//! `tests/corpus.rs` of the main package includes this file and replays the corpus through
//! it, so nothing here may need more than that package's dev-dependencies.

mod conversation;
mod false_server;
mod frames;
mod message;
mod preface;
mod text;

pub use self::conversation::conversation;
pub use self::frames::frames;
pub use self::preface::preface;
pub use self::text::{addresses, names};

/// Runs `future` on a paused clock, which advances whenever all tasks are idle.
fn block_on<T>(future: impl Future<Output = T>) -> T {
    let mut builder = tokio::runtime::Builder::new_current_thread();
    let runtime = builder.enable_time().start_paused(true).build();
    runtime.expect("a runtime").block_on(future)
}
