//! The command-line client. See `lockc --help`.

use std::process::ExitCode;

#[allow(unsafe_code, reason = "it needs nothing that Rust sets up for `main`")]
#[ctor::ctor(unsafe)]
fn before_main() {
    lockservice_programs::lockc::before_main();
}

fn main() -> ExitCode {
    lockservice_programs::lockc::main()
}
