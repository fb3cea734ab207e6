//! TLS on real processes with real certificates: who is let in, who is not, and what they are told.

mod access;
mod admin;
mod certificates;
mod chains;
mod check;
mod clients;
mod cluster;
mod containers;
mod distant;
mod environment;
mod files;
mod first_steps;
mod handshakes;
mod http;
mod migration;
mod pair;
mod peers;
mod quotas;
mod raw;
mod refusal;
mod reload;
mod revocation;
mod routing;
mod secrets;
mod tokens;
mod torture;
