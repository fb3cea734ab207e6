//! Checks of the repository's text: its prose, its patches, and the structure of its source.
//!
//! They say nothing about the product, so `cargo test` leaves them out. `.ci/run lint` runs them.

mod architecture;
mod jobs;
mod mutants;
mod prose;
