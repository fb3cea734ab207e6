//! What release 0.1.0 wrote and offered keeps working.
//!
//! `record.py` made the fixtures in `0.1.0/` by running that release. They never change: if a test
//! here fails, the build has broken a promise of `docs/compatibility.md`.

mod features;
mod files;
mod interface;
mod site;
