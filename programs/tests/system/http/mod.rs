//! Locks over HTTP, on real servers.

pub(crate) mod api;
mod clients;
mod examples;
mod failover;
mod grants;
mod jobs;
mod kept;
mod nginx;
mod observe;
mod openapi;
mod prefer;
mod queue;
mod requests;
mod single_lock;
mod values;
mod writes;
