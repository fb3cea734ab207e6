//! The programs `lockd` and `lockc`: their command lines, output and exit codes.
//!
//! Not meant for library users. The binaries only call [`lockd::main`] and [`lockc::main`], so
//! everything else can be tested here.

#![forbid(unsafe_code)]
#![warn(clippy::mod_module_files)]

#[cfg(not(unix))]
compile_error!("lockd and lockc need Linux or macOS; on Windows, use WSL");

#[doc(hidden)] // The module is public only for the fuzzer.
pub mod access;
mod certificates;
mod cluster;
mod contention;
mod death;
mod environment;
mod escape;
mod exit;
mod jobs;
pub mod lockc;
pub mod lockd;
mod manual;
mod options;
mod output;
mod phrases;
mod platform;
mod progress;
mod recheck;
mod records;
#[doc(hidden)] // The module is public only for the fuzzer.
pub mod saved;
mod signals;
mod text;
mod units;
mod usage;
mod view;
