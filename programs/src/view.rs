//! The output that `lockc` and the HTTP listeners of `lockd` have in common.
//!
//! The names of JSON fields are a contract: add to them, and never change one.

pub(crate) mod history;
pub(crate) mod jobs;
pub(crate) mod locks;
pub(crate) mod status;
pub(crate) mod table;
