//! The native half of the Python package: the clerk's operations as [`Call`](call::Call)s.
//!
//! No Rust thread ever touches Python. A call runs on the runtime of this process, and signals a
//! file descriptor. Python waits for that in its own way, and then takes the result. So signals,
//! greenlets and event loops work as with any socket, and the interpreter can exit at any moment.
//!
//! `src/lockservice/_native.pyi` has the types of this module.

mod call;
mod cleanup;
mod clerk;
mod failure;
mod guard;
mod logs;
mod mailbox;
mod process;
mod request;
mod stop;
mod wait;

// `process.rs` relies on the GIL, so a free-threaded interpreter must enable it for this module.
#[pyo3::pymodule(gil_used = true)]
mod _native {
    use pyo3::prelude::*;

    #[pymodule_export]
    use crate::call::{Bell, Call};
    #[pymodule_export]
    use crate::clerk::{Clerk, Observation, Settings};
    #[pymodule_export]
    use crate::guard::Guard;
    #[pymodule_export]
    use crate::logs::{log_fileno, take_logs};
    #[pymodule_export]
    use crate::process::{Pause, note_exit, pause};

    #[pymodule_export]
    const VERSION: &str = env!("CARGO_PKG_VERSION");

    /// Initializes the log, and the statics with which `PyO3` creates objects: see `process.rs`.
    #[pymodule_init]
    fn init(module: &Bound<'_, PyModule>) -> PyResult<()> {
        crate::logs::subscribe();
        module.py().get_type::<Bell>().call0().map(drop)
    }
}
