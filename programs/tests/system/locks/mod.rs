//! What locks promise, whatever the servers do.

mod json;
mod order;
mod owned;
mod settings;
mod torture;
