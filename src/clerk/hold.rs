//! The ways to hold a lock.
//!
//! Each way to own a lock makes its requests through [`acquire`], and gets a [`guard`]. So all of
//! them renew, lose and release their locks alike. Only an [`unowned`] lock has no guard.

// `Clerk` has methods in each of these modules. Rustdoc lists the methods in the order of the
// modules.
pub(super) mod request;

pub(super) mod all;
pub(super) mod any;

mod with_lock;

pub(super) mod mutex;

mod unowned;

pub(crate) mod once;
pub(super) mod ticket;

mod acquire;
pub(super) mod caller;
pub(super) mod guard;
#[cfg(doctest)]
mod must_use;
mod span;
