//! Every way to hold a lock keeps the contract of `docs/contract.md`, in every situation.
//!
//! A *cell* of the table is one of the [`ways`] in one of the [`situations`], on one engine. A
//! [`driver`] holds the lock in that way, and takes the orders of the [`protocol`]. The judge is a
//! second client with the servers' listing ([`scene`]), not the driver's own word.
//!
//! Cells mostly wait for leases, so all run side by side, and share their [`servers`].
//! `README.md` says how to run them, and how to add a way.

mod child;
mod control;
mod driver;
mod manual;
mod protocol;
mod recipes;
mod scene;
mod servers;
mod situations;
mod table;
mod ways;

use std::process::ExitCode;

/// Returns a variable by which the table configures its children, or a user the table.
#[expect(clippy::disallowed_methods, reason = "libtest owns the command line")]
fn variable(name: &str) -> Option<String> {
    std::env::var(name).ok()
}

fn main() -> ExitCode {
    match variable(child::ROLE) {
        Some(role) => child::run(&role),
        None => table::run(),
    }
}
