//! Tests of what a server keeps on disk.

mod check;
mod damage;
mod data_dir;
mod history;
mod log;
mod presence;
mod properties;
mod purge;
mod scrub;
mod snapshot;
mod writer;
