//! `lockd --config` and `lockd check`, as operators run them.

mod check;
mod file;
mod input;
mod isolation;
mod place;
mod policy;
mod reload;
