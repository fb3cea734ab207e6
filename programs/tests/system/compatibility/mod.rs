//! What each release has stored opens whole, and what 0.17.0 offers keeps working.
//!
//! `record.py` made the fixtures in each release's directory by running that release. They never
//! change: if a test here fails, the build has broken a promise of `docs/compatibility.md`.

mod clients;
mod files;
mod interface;
mod release;
mod restore;
mod site;
