//! The holders of one lock, ordered by ordinal.
//!
//! Most locks have one holder, for which a vector is the smallest container. But a vector shifts
//! its elements at each removal, so the end of a session with many holds would take quadratic time.

use std::collections::BTreeMap;

use super::queue_entry::{Holder, Ordinal};

/// The most holders in a vector. Shifting that many takes about as long as a lookup in a tree.
const FEW: usize = 32;

#[derive(Debug, Clone)]
pub(super) enum Holders {
    Few(Vec<Holder>),
    #[expect(clippy::box_collection, reason = "the enum stays as small as a vector")]
    Many(Box<BTreeMap<Ordinal, Holder>>),
}

impl Holders {
    pub(super) const fn new() -> Self {
        Self::Few(Vec::new())
    }

    pub(super) fn len(&self) -> usize {
        match self {
            Self::Few(few) => few.len(),
            Self::Many(many) => many.len(),
        }
    }

    pub(super) fn is_empty(&self) -> bool {
        self.len() == 0
    }

    pub(super) fn get(&self, ordinal: Ordinal) -> Option<&Holder> {
        match self {
            Self::Few(few) => few.get(position(few, ordinal).ok()?),
            Self::Many(many) => many.get(&ordinal),
        }
    }

    pub(super) fn get_mut(&mut self, ordinal: Ordinal) -> Option<&mut Holder> {
        match self {
            Self::Few(few) => position(few, ordinal).ok().map(|at| &mut few[at]),
            Self::Many(many) => many.get_mut(&ordinal),
        }
    }

    pub(super) fn iter(&self) -> impl DoubleEndedIterator<Item = &Holder> {
        self.iter_from(Ordinal::default())
    }

    pub(super) fn iter_from(&self, from: Ordinal) -> impl DoubleEndedIterator<Item = &Holder> {
        let (few, many) = match self {
            Self::Few(few) => (&few[few.partition_point(|it| it.ordinal < from)..], None),
            Self::Many(many) => (&[][..], Some(many.range(from..))),
        };
        let many = many.into_iter().flatten();
        few.iter().chain(many.map(|(_, holder)| holder))
    }

    /// Inserts a holder whose ordinal is new.
    pub(super) fn insert(&mut self, holder: Holder) {
        match self {
            Self::Few(few) if few.len() < FEW => {
                if few.is_empty() {
                    few.reserve_exact(1);
                }
                few.insert(
                    few.partition_point(|it| it.ordinal < holder.ordinal),
                    holder,
                );
            }
            Self::Few(few) => {
                let all = few.drain(..).chain([holder]).map(|it| (it.ordinal, it));
                *self = Self::Many(Box::new(all.collect()));
            }
            Self::Many(many) => drop(many.insert(holder.ordinal, holder)),
        }
    }

    pub(super) fn remove(&mut self, ordinal: Ordinal) -> Option<Holder> {
        match self {
            Self::Few(few) => position(few, ordinal).ok().map(|at| few.remove(at)),
            Self::Many(many) => many.remove(&ordinal),
        }
    }
}

/// The container depends on the lock's past, which a snapshot does not have.
impl PartialEq for Holders {
    fn eq(&self, other: &Self) -> bool {
        self.iter().eq(other.iter())
    }
}

impl Eq for Holders {}

fn position(few: &[Holder], ordinal: Ordinal) -> Result<usize, usize> {
    few.binary_search_by_key(&ordinal, |holder| holder.ordinal)
}

#[cfg(test)]
mod tests {
    use std::assert_matches;
    use std::num::NonZeroU32;

    use super::super::queue_entry::{AcquireRequest, Grant};
    use super::*;
    use crate::service::LockMode;
    use crate::types::{OpNumber, Seq, SessionId, Token, UnixTime};

    fn holders(ordinals: impl IntoIterator<Item = u64>) -> Holders {
        let mut holders = Holders::new();
        for ordinal in ordinals {
            holders.insert(Holder {
                ordinal: OpNumber(ordinal),
                request: AcquireRequest {
                    session: SessionId(1),
                    seq: Seq(ordinal),
                    mode: LockMode::Shared,
                    identity: None,
                    weight: NonZeroU32::MIN,
                },
                grant: Grant {
                    token: Token(ordinal),
                    contended: None,
                    since: UnixTime(0),
                },
            });
        }
        holders
    }

    #[test]
    fn one_holder_takes_the_room_of_one_and_many_are_not_shifted() {
        assert_eq!(size_of::<Holders>(), size_of::<Vec<Holder>>());
        assert_matches!(holders([1]), Holders::Few(it) if it.capacity() == 1);
        assert_matches!(holders(0..100), Holders::Many(_));
    }

    #[test]
    fn holders_keep_their_order_in_either_container() {
        for count in [5, 100] {
            let mut all = holders((0..count).rev());
            assert!(
                all.iter_from(OpNumber(3))
                    .map(|it| it.ordinal.0)
                    .eq(3..count)
            );
            for ordinal in (2..count).map(OpNumber) {
                assert_eq!(all.get(ordinal).copied(), all.get_mut(ordinal).copied());
                assert_eq!(all.remove(ordinal).map(|it| it.ordinal), Some(ordinal));
                assert_eq!(all.get(ordinal), None);
            }
            assert_eq!(all, holders(0..2));
            assert_ne!(all, holders(1..3));
        }
    }
}
