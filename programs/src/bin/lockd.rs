//! The server. See `lockd --help`.

use std::process::ExitCode;

/// jemalloc returns the memory of departed clients to the system, even while the server is idle.
#[cfg(feature = "jemalloc")]
#[global_allocator]
static ALLOCATOR: tikv_jemallocator::Jemalloc = tikv_jemallocator::Jemalloc;

fn main() -> ExitCode {
    lockservice_programs::lockd::main()
}
