//! What locks promise, whatever the servers do.

mod order;
mod owned;
mod settings;
mod torture;
