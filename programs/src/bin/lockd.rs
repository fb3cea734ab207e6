//! The server. See `lockd --help`.

use std::process::ExitCode;

/// Returns the memory of clients that have gone to the system, also while the server is idle.
#[cfg(feature = "jemalloc")]
#[global_allocator]
static ALLOCATOR: tikv_jemallocator::Jemalloc = tikv_jemallocator::Jemalloc;

fn main() -> ExitCode {
    lockservice_programs::lockd::main()
}
