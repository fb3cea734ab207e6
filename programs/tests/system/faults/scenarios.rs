//! The library's failure scenarios, on a pair of `lockd` processes.

use lockservice::testkit::PairOptions;

use crate::suite::{engines::Replicas, scenarios};

scenarios!(Replicas::pair(PairOptions::processes(env!("CARGO_BIN_EXE_lockd"))).await);
