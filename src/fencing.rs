//! The checking side of fencing tokens: a resource refuses a writer that has lost its lock.
//!
//! A lock with a lease cannot protect a resource by itself. Its holder can be paused (by garbage
//! collection, a suspended machine, a slow network) after it has checked that it holds the lock,
//! but before its write arrives. Meanwhile the lease ends, another holder writes, and the late
//! write overwrites that. No clock of the holder prevents this, but a number does: each grant of
//! the lock has a higher [`Token`] than the last, each holder sends its token with every write, and
//! the resource refuses tokens below the highest that it has seen. (Martin Kleppmann, *How to do
//! distributed locking*, 2016; the *sequencers* of Chubby, Burrows 2006, section 2.4.)
//!
//! ```
//! use lockservice::fencing::{MemoryGate, Stale};
//! use lockservice::types::Token;
//!
//! let report = MemoryGate::new(String::new());
//! let (paused, next) = (Token::new(33), Token::new(34)); // of two successive holders
//!
//! report.write(paused, |text| text.push_str("begun"))?; // now it is paused beyond its lease
//! report.write(next, |text| *text = "complete".into())?;
//!
//! let late = report.write(paused, |text| *text = "half of it".into());
//! assert_eq!(late, Err(Stale { presented: paused, highest: next }));
//! assert_eq!(report.read(String::clone), "complete");
//! # Ok::<(), Stale>(())
//! ```
//!
//! `examples/paused_holder.rs` in the repository shows the same with a paused process.
//!
//! # Which gate
//!
//! | the resource | its gate |
//! |---|---|
//! | state in this process | [`MemoryGate`], which owns the value |
//! | a file, or anything else that processes on one machine write | [`FileGate`] |
//! | state that one owner stores: an actor, a log, a replicated machine | [`Fence`], the rule as a plain value, stored with that state |
//! | a database row, an object in a store | the store, see below |
//!
//! A gate is for one resource under one lock, because tokens of different locks cannot be compared.
//! Keep it for as long as an old holder may write. If you delete a resource, keep its gate, or a
//! late write creates the resource again.
//!
//! The check and the write must be one step, or the holder can be paused between them. So the gates
//! take the write as a closure, and offer no separate check.
//!
//! # Write the token before you read
//!
//! A resource admits the former holder until it has seen the new token. If both holders read 100,
//! and the former one writes 110 before the new one writes 101, both are admitted, and a write is
//! lost. So read inside a gate's `write`. In a store, first *claim* the resource: store the token,
//! and read in the same step.
//!
//! # A database row
//!
//! Keep the token in a `bigint` column of the row. In PostgreSQL, this claims the row, also if it
//! is missing or its token is `NULL`:
//!
//! ```sql
//! INSERT INTO accounts (id, token) VALUES (:id, :token)
//! ON CONFLICT (id) DO UPDATE SET token = excluded.token
//!     WHERE coalesce(accounts.token, 0) <= excluded.token
//! RETURNING balance;
//! ```
//!
//! Then write only while the row has that token:
//!
//! ```sql
//! UPDATE accounts SET balance = :balance WHERE id = :id AND token = :token RETURNING balance;
//! ```
//!
//! If either returns no row, the holder is stale. Never delete the row. MySQL only counts rows
//! whose values change, unless its client asks for the rows found, so there a holder that writes
//! the same values twice would look stale.
//!
//! # An object in a store
//!
//! Keep the token in the object's body: an `ETag` of S3 does not cover the metadata. Read the
//! object with its `ETag`, and give up if its token is higher than yours. Then write it with your
//! token, on the condition that it is unchanged (`If-Match`, or `If-None-Match: *` for the first
//! write). If the store refuses, start again with reading. To claim, write the value that you have
//! read. `docs/fencing.md` in the repository has the code.
//!
//! # What a token cannot do
//!
//! - It protects nothing from writers that avoid the gate.
//! - It stops late writers, not late readers. It undoes nothing either: a new holder finds what the
//!   last one left half done.
//! - It does not choose between two holders. Partitioned servers can both grant a lock, with
//!   different tokens. The holder with the lower token is admitted until the other one has written,
//!   and never again.
//! - It is only as good as its source. If that gives two holders the same token, or lower tokens
//!   after higher ones, the gate admits both holders, or refuses the right one.

mod file;
mod memory;
#[cfg(test)]
mod tests;

use serde::{Deserialize, Serialize};

use crate::types::Token;

pub use file::{FileGate, GateError};
pub use memory::MemoryGate;

/// Admits no token below the highest that it has seen.
///
/// Use it for state that one owner stores. Store the fence in the same step as that state.
///
/// ```
/// use lockservice::fencing::{Fence, Stale};
/// use lockservice::types::Token;
///
/// #[derive(Default)]
/// struct Account {
///     balance: i64,
///     fence: Fence,
/// }
///
/// impl Account {
///     fn apply(&mut self, token: Token, change: i64) -> Result<(), Stale> {
///         self.fence.admit(token)?;
///         self.balance += change;
///         Ok(())
///     }
/// }
///
/// let mut account = Account::default();
/// assert!(account.apply(Token::new(34), 5).is_ok());
/// assert!(account.apply(Token::new(33), 7).is_err());
/// assert_eq!(account.balance, 5);
/// ```
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Fence {
    highest: Token,
}

impl Fence {
    /// Creates the fence of a resource that has seen no token. It admits any.
    #[must_use]
    pub const fn new() -> Self {
        Self::seen(Token::new(0))
    }

    /// Restores the fence of a resource that has seen `highest`.
    #[must_use]
    pub const fn seen(highest: Token) -> Self {
        Self { highest }
    }

    /// The highest token seen so far, or 0.
    #[must_use]
    pub const fn highest(self) -> Token {
        self.highest
    }

    /// Admits `token`, and refuses lower ones from now on. The same token is admitted again,
    /// because its holder may write more than once.
    ///
    /// # Errors
    ///
    /// [`Stale`] if a higher token was seen. The fence is unchanged, and the write must not run.
    pub fn admit(&mut self, token: Token) -> Result<(), Stale> {
        if token < self.highest {
            return Err(Stale {
                presented: token,
                highest: self.highest,
            });
        }
        self.highest = token;
        Ok(())
    }
}

/// The token is below one that the resource has seen, so a later holder has written. The write did
/// not run.
///
/// A retry fails too. The lock was lost, and must be acquired again.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Serialize, Deserialize, thiserror::Error)]
#[error("token {presented} is stale: a later holder has used {highest}")]
pub struct Stale {
    /// The token of the refused writer.
    pub presented: Token,
    /// The highest token that the resource has seen.
    pub highest: Token,
}
