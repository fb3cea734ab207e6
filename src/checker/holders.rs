//! Checks owned locks: no lock has more holders at a time than each of them allows, and tokens
//! increase.
//!
//! A holder counts until it starts to release the lock, or until its own clock says that its lease
//! has ended. If a grant exceeds a limit of such holders, the servers or the clerk have a fault.
//!
//! The answers to several holders can arrive in any order. But if a grant was known before a
//! request was sent, the request's token must be higher. The same holds for a grant that was known
//! before another one which excludes it.
//!
//! Once a client asks to break a lock, its holder no longer counts. Its grant may even become known
//! later, when others may have held the lock since. Requests after the answer get a higher token.

#[cfg(test)]
mod tests;

use std::collections::HashMap;

use crate::types::{LockName, Token};

/// The holders of locks, as they see it. `H` is the caller's data about a holder.
#[derive(Debug)]
pub struct Holders<H> {
    locks: HashMap<LockName, Lock<H>>,
}

#[derive(Debug)]
struct Lock<H> {
    highest: Option<Token>,
    /// The highest token of an exclusive holder.
    highest_exclusive: Option<Token>,
    holders: Vec<Holder<H>>,
    /// The tokens of grants that were broken or may be, once for each request.
    broken: Vec<Token>,
}

#[derive(Debug)]
struct Holder<H> {
    token: Token,
    most: u32,
    weight: u32,
    has: H,
}

/// A grant that a client has received.
#[derive(Debug, Clone, Copy)]
pub struct Granted {
    /// The token of the grant.
    pub token: Token,
    /// How many sessions may hold the lock at once, including this one.
    pub most: u32,
    /// [`Holders::highest`] when the request was sent.
    pub asked_after: Option<Token>,
}

/// An impossible grant.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[doc(alias = "Violation")]
pub enum Wrong {
    /// The lock has more holders than one of them allows.
    #[error(
        "granted with token {granted} while it had {holders} holders, the first with token \
         {first}, although one of them allows at most {most}"
    )]
    TooManyHolders {
        /// The number of holders before.
        holders: usize,
        /// The lowest of their tokens.
        first: Token,
        /// The token of the new holder.
        granted: Token,
        /// The smallest limit.
        most: u32,
    },
    /// The tokens do not increase.
    #[error("granted with token {granted} after token {highest}")]
    OldToken {
        /// The highest token before.
        highest: Token,
        /// The token of the grant.
        granted: Token,
    },
}

impl<H> Holders<H> {
    /// Creates a checker without holders.
    #[must_use]
    pub fn new() -> Self {
        let locks = HashMap::new();
        Self { locks }
    }

    /// Returns the highest token of a lock so far.
    #[must_use]
    pub fn highest(&self, name: &LockName) -> Option<Token> {
        self.locks.get(name)?.highest
    }

    /// Notes the grant of a lock. `is_lost` returns whether a holder has lost its lock.
    ///
    /// # Errors
    ///
    /// [`Wrong`] if no correct service can grant this.
    pub fn granted(
        &mut self,
        name: &LockName,
        granted: Granted,
        has: H,
        is_lost: impl Fn(&H) -> bool,
    ) -> Result<(), Wrong> {
        self.granted_with_weight(name, granted, 1, has, is_lost)
    }

    /// Like `granted`, for a holder that counts `weight` times.
    ///
    /// # Errors
    ///
    /// [`Wrong`] if no correct service can grant this.
    pub fn granted_with_weight(
        &mut self,
        name: &LockName,
        granted: Granted,
        weight: u32,
        has: H,
        is_lost: impl Fn(&H) -> bool,
    ) -> Result<(), Wrong> {
        let Granted {
            token,
            most,
            asked_after,
        } = granted;
        let lock = self.locks.entry(name.clone()).or_default();
        let is_broken = lock.is_broken(token);
        let excluded = lock.note_token(token, most).filter(|_| !is_broken);
        lock.holders.retain(|holder| !is_lost(&holder.has));
        let holders = lock.unbroken().count();
        let first = lock.unbroken().map(|holder| holder.token).min();
        let is_known = lock.holders.iter().any(|holder| holder.token == token);
        lock.holders.push(Holder {
            token,
            most,
            weight,
            has,
        });
        let total: u64 = lock.unbroken().map(|it| u64::from(it.weight)).sum();
        let most = lock.unbroken().map(|holder| holder.most).min();
        let known = is_known.then_some(token);
        if let Some(highest) = asked_after.max(known).max(excluded)
            && token <= highest
        {
            let granted = token;
            return Err(Wrong::OldToken { highest, granted });
        }
        match (first, most) {
            (Some(first), Some(most)) if !is_broken && total > u64::from(most) => {
                Err(Wrong::TooManyHolders {
                    holders,
                    first,
                    granted: token,
                    most,
                })
            }
            _ => Ok(()),
        }
    }

    /// Notes that the holder with this token starts to release the lock, or has lost it.
    pub fn given_up(&mut self, name: &LockName, token: Token) {
        if let Some(lock) = self.locks.get_mut(name) {
            lock.holders.retain(|holder| holder.token != token);
        }
    }

    /// Notes that the holder with this token has released the lock, which stays held as `has` says.
    pub fn left(&mut self, name: &LockName, token: Token, has: H) {
        let holders = self.locks.get_mut(name).map(|lock| &mut lock.holders);
        let mut holders = holders.into_iter().flatten();
        if let Some(holder) = holders.find(|holder| holder.token == token) {
            holder.has = has;
        }
    }

    /// Notes a request to break the lock with this token. Its holder may have lost it from now on.
    pub fn breaks(&mut self, name: &LockName, token: Token) {
        let lock = self.locks.entry(name.clone()).or_default();
        lock.broken.push(token);
    }

    /// Notes the answer to such a request: whether the lock was still held with this token.
    pub fn broke(&mut self, name: &LockName, token: Token, was_held: bool) {
        let lock = self.locks.entry(name.clone()).or_default();
        if was_held {
            lock.highest = lock.highest.max(Some(token));
        } else if let Some(at) = lock.broken.iter().position(|it| *it == token) {
            lock.broken.swap_remove(at);
        }
    }

    /// Returns the holders of a lock, and those that have lost it since, with the caller's data
    /// about each.
    pub fn of(&self, name: &LockName) -> impl Iterator<Item = (Token, &H)> {
        let holders = self.locks.get(name).map(|lock| lock.holders.iter());
        let holders = holders.into_iter().flatten();
        holders.map(|holder| (holder.token, &holder.has))
    }
}

impl<H> Default for Holders<H> {
    fn default() -> Self {
        Self::new()
    }
}

impl<H> Default for Lock<H> {
    fn default() -> Self {
        Self {
            highest: None,
            highest_exclusive: None,
            holders: Vec::new(),
            broken: Vec::new(),
        }
    }
}

impl<H> Lock<H> {
    fn is_broken(&self, token: Token) -> bool {
        self.broken.contains(&token)
    }

    /// The holders whose lock cannot have been broken.
    fn unbroken(&self) -> impl Iterator<Item = &Holder<H>> {
        let holders = self.holders.iter();
        holders.filter(|holder| !self.is_broken(holder.token))
    }

    /// Returns the highest earlier token among the grants that exclude this one, and stores this
    /// token.
    fn note_token(&mut self, token: Token, most: u32) -> Option<Token> {
        let is_exclusive = most == 1;
        let excluded = if is_exclusive {
            self.highest
        } else {
            self.highest_exclusive
        };
        self.highest = self.highest.max(Some(token));
        if is_exclusive {
            self.highest_exclusive = self.highest_exclusive.max(Some(token));
        }
        excluded
    }
}
