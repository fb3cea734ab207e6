//! Locks over HTTP, on real servers.

mod api;
mod clients;
mod examples;
mod failover;
mod openapi;
mod queue;
