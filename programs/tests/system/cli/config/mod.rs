//! `lockd --config` and `lockd check`, as operators run them.

mod check;
mod file;
mod place;
mod reload;
