//! What each release wrote and offered keeps working.
//!
//! `record.py` made the fixtures in each release's directory by running that release. They never
//! change: if a test here fails, the build has broken a promise of `docs/compatibility.md`.

mod clients;
mod features;
mod files;
mod interface;
mod release;
mod site;
