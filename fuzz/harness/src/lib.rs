//! The fuzz targets. Each takes an input, and panics if it shows a bug.
//!
//! cargo-fuzz calls them, and the tests of the programs replay the corpus.

#![expect(clippy::missing_panics_doc, reason = "a panic is how a target reports")]

mod backup;
mod conversation;
mod false_server;
mod frames;
mod message;
mod policy;
mod preface;
mod request;
mod text;
mod tls;

pub use self::backup::backup;
pub use self::conversation::conversation;
pub use self::frames::frames;
pub use self::message::{Known, message};
pub use self::policy::policy;
pub use self::preface::preface;
pub use self::text::{addresses, names};
pub use self::tls::tls_server;

/// Runs `future` on a paused clock, which advances whenever all tasks are idle.
fn block_on<T>(future: impl Future<Output = T>) -> T {
    let mut builder = tokio::runtime::Builder::new_current_thread();
    let runtime = builder.enable_time().start_paused(true).build();
    runtime.expect("a runtime").block_on(future)
}
