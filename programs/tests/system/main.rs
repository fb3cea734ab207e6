//! The tests that run the programs. They are one binary, as cargo runs one binary after the other,
//! and these tests wait most of the time.

mod admin;
mod cli;
mod compatibility;
mod faults;
mod hostile;
mod http;
mod locks;
#[path = "../../../tests/scenarios/suite/mod.rs"]
mod suite;
mod support;
mod tls;
