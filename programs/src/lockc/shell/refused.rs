//! The errors of shell commands.

use crate::lockc::lazy_client::Failure;

/// The most prefixes that a shell watches. It keeps all locks of each.
pub(super) const MAX_WATCHES: usize = 64;

/// Why a command was not executed.
#[derive(Debug, thiserror::Error)]
pub(in crate::lockc) enum Refused {
    #[error("this shell does not own the lock; nothing has changed")]
    NotOwned,
    #[error("this shell watches {MAX_WATCHES} prefixes already; nothing was inspected")]
    TooManyWatches,
    #[error(transparent)]
    Failed(#[from] Failure),
    #[error("cannot encode the answer: {0}")]
    Json(#[from] serde_json::Error),
}
