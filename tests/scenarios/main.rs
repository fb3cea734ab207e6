//! The failures that users fear most, on real sockets, with the servers on threads of this process.
//! The long outages of [`unplugged`] run in memory, on a paused clock.

mod hung_primary;
mod suite;
mod unplugged;

mod pair {
    use lockservice::testkit::PairOptions;

    use crate::suite::{engines::Replicas, scenarios};

    scenarios!(Replicas::pair(PairOptions::threads()).await);
}

mod cluster {
    use crate::suite::{engines::Replicas, scenarios};

    scenarios!(Replicas::cluster().await);
}
