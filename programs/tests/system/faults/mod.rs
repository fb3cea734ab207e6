//! Servers and connections that fail while clients go on.

mod breaking;
#[cfg(target_os = "linux")]
mod distance;
mod expiry;
mod failures;
#[cfg(target_os = "linux")]
mod logs;
#[cfg(target_os = "linux")]
mod matrix;
mod members;
mod pauses;
mod scenarios;
mod stopping;
#[cfg(target_os = "linux")]
mod syncs;
mod unplug;
