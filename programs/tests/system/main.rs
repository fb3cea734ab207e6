//! The tests that run the programs. They are one binary, as cargo runs one binary after the other,
//! and these tests wait most of the time.

#![cfg_attr(
    not(target_os = "linux"),
    allow(dead_code, reason = "helpers of tests for Linux")
)]

mod admin;
mod cli;
mod compatibility;
mod faults;
mod hostile;
mod http;
mod locks;
#[cfg(target_os = "linux")] // Each server needs a loopback address of its own.
mod operate;
#[path = "../../../tests/scenarios/suite/mod.rs"]
mod suite;
mod support;
#[cfg(target_os = "linux")] // Each server needs a loopback address of its own.
mod tls;
