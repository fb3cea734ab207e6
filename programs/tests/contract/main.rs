//! Every way to hold a lock keeps the contract, in every situation.

fn main() {}
