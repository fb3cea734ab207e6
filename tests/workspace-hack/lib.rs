//! Has no code, only dependencies.
//!
//! Cargo unifies features over the packages that a command selects, which at the root include this
//! one. Without it, `cargo test` after `cargo run` would compile Tokio and all that builds on it a
//! second time. `cargo install` and builds with `--package` do not select it.
