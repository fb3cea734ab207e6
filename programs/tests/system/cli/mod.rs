//! The programs as their users run them: options, exit codes, output and signals.

mod basics;
mod bench;
mod config;
mod daemon;
mod descriptors;
mod first_steps;
mod hints;
mod jobs;
mod lock_commands;
mod lockd_help;
mod output;
mod pairing;
mod run;
#[cfg(any(debug_assertions, not(target_os = "linux")))]
mod run_portable;
mod test_dir;
mod tutorial;
mod usage;
mod valgrind;
