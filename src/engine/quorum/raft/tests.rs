//! Tests of how openraft is used, and of its log store, state machine and network.

mod follower;
mod network;
mod store;
