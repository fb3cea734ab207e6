//! Tests of whole members, and what the tests of their parts share.

mod catch_up;
mod data_health;
mod deposed;
pub(super) mod fixtures;
mod handover;
mod identity;
mod install;
mod moves;
