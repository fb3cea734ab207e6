//! The programs as their users run them: options, exit codes, output and signals.

mod config;
mod descriptors;
mod first_steps;
mod jobs;
mod lock_commands;
mod output;
mod programs;
mod run;
mod run_portable;
mod tutorial;
mod valgrind;
