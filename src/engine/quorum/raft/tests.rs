//! Tests of what openraft is given: the log store, the state machine, and the network.

mod network;
mod store;
