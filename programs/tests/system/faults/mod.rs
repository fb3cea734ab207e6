//! Servers and connections that fail while clients go on.

mod breaking;
mod failures;
mod members;
mod scenarios;
