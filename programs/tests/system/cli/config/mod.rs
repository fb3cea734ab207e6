//! `lockd --config` and `lockd check`, as operators run them.

mod check;
mod file;
mod input;
mod place;
mod reload;
