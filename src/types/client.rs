//! A client's id, which also carries the identity that a server has authenticated.

use std::fmt;
use std::num::NonZeroU32;

use serde::{Deserialize, Serialize};
use uuid::Uuid;
use xxhash_rust::xxh3::xxh3_64_with_seed;

use super::Lease;

/// Identifies a clerk to the servers: 96 random bits that it has chosen, and who it is, by the
/// access policy of the server that it is connected to.
///
/// It is a secret: others of the same identity could end the clerk's sessions with it. So it shows
/// only its [prefix](ClientPrefix), also in logs.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct ClientId(Uuid);

impl ClientId {
    /// The bits that say who it is: an [`IdentityHash`], or 0.
    const IDENTITY: u128 = 0xffff_ffff << 64;

    /// The variant bits of a UUID, which say how the client behaves. They are `10` in a random id.
    const VARIANT: u128 = 0b11 << 62;
    #[cfg(any(test, feature = "server"))]
    const STATELESS: u128 = 0b11 << 62;
    const CONFIRMS: u128 = 0b01 << 62;

    /// The version digit of a UUID, within [`IDENTITY`](Self::IDENTITY). It is 4 in a random id,
    /// and 8, "custom", in one that states a lease.
    const VERSION: u32 = 0xf000;
    const STATES_LEASE: u32 = 0x8000;

    /// Returns a new random id.
    #[must_use]
    pub fn random() -> Self {
        Self(Uuid::new_v4())
    }

    /// Returns a new random id for a clerk.
    pub(crate) fn of_clerk() -> Self {
        Self::random().with_variant(Self::CONFIRMS)
    }

    /// Returns a new random id for a ticket.
    ///
    /// Whoever resumes a ticket must know its `lease`, and no request returns that. So the id
    /// states it, around the version digit, in the bits that every server overwrites.
    pub(crate) fn of_ticket(lease: Lease) -> Self {
        let millis = lease.millis();
        let stated = (millis >> 12) << 16 | Self::STATES_LEASE | millis & 0xfff;
        let random = Self::of_clerk().as_u128() & !Self::IDENTITY;
        Self::from_u128(random | u128::from(stated) << 64)
    }

    /// Returns a new random id for a client of the gateway. Its secret is a ticket too.
    #[cfg(any(test, all(feature = "server", feature = "_tls")))]
    pub(crate) fn stateless(lease: Lease) -> Self {
        Self::of_ticket(lease).with_variant(Self::STATELESS)
    }

    const fn with_variant(self, variant: u128) -> Self {
        Self::from_u128(self.as_u128() & !Self::VARIANT | variant)
    }

    /// The lease that the id [of a ticket](Self::of_ticket) states. A stored id may state none.
    pub(crate) fn lease(self) -> Option<Lease> {
        let stated = self.identity()?.0.get();
        let lease = Lease::try_from((stated >> 16) << 12 | stated & 0xfff).ok();
        lease.filter(|_| stated & Self::VERSION == Self::STATES_LEASE)
    }

    /// Whether the client keeps no state: the servers number its calls, and it needs no
    /// notifications of broken locks.
    #[cfg(feature = "server")]
    pub(crate) const fn is_stateless(self) -> bool {
        self.as_u128() & Self::VARIANT == Self::STATELESS
    }

    /// Whether the client renews its session before it relies on a grant from a queue, so that it
    /// can wait with a shorter lease. Clerks and their tickets do.
    ///
    /// The id says so because the servers store it already, so a new leader knows it too.
    #[cfg(feature = "server")]
    pub(crate) const fn confirms_grants(self) -> bool {
        self.as_u128() & Self::VARIANT == Self::CONFIRMS
    }

    /// Returns an id with a given value, for tests.
    #[must_use]
    pub const fn from_u128(value: u128) -> Self {
        Self(Uuid::from_u128(value))
    }

    /// The id as a number.
    #[must_use]
    pub const fn as_u128(self) -> u128 {
        self.0.as_u128()
    }

    /// The same client, as a server sees it whose access policy calls it `identity`. None if there
    /// is no policy.
    #[must_use]
    pub fn seen_as(self, identity: Option<&str>) -> Self {
        let bits = |name: &str| u128::from(IdentityHash::of(name).0.get()) << 64;
        Self::from_u128(self.as_u128() & !Self::IDENTITY | identity.map_or(0, bits))
    }

    /// Who it is, if the server that it is connected to has an access policy.
    #[must_use]
    pub const fn identity(self) -> Option<IdentityHash> {
        let [.., a, b, c, d] = ((self.as_u128() & Self::IDENTITY) >> 64).to_be_bytes();
        match NonZeroU32::new(u32::from_be_bytes([a, b, c, d])) {
            Some(hash) => Some(IdentityHash(hash)),
            None => None,
        }
    }

    /// Whether both are the same client. A server without an access policy does not know its
    /// identity, which then fits any other.
    #[must_use]
    pub const fn is_same(self, other: Self) -> bool {
        let one = self.as_u128();
        let other = other.as_u128();
        let one_identity = one & Self::IDENTITY;
        let other_identity = other & Self::IDENTITY;
        one & !Self::IDENTITY == other & !Self::IDENTITY
            && (one_identity == other_identity || one_identity == 0 || other_identity == 0)
    }

    /// What others see of it.
    #[must_use]
    pub fn prefix(self) -> ClientPrefix {
        ClientPrefix(self.0.as_fields().0)
    }
}

impl fmt::Display for ClientId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.prefix().fmt(f)
    }
}

impl fmt::Debug for ClientId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "ClientId({}...)", self.prefix())
    }
}

/// Who a client is: a hash of the name that the access policy of its server gives it.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct IdentityHash(NonZeroU32);

impl IdentityHash {
    /// The one with the longest encoding.
    #[cfg(test)]
    pub(crate) const MAX: Self = Self(NonZeroU32::MAX);

    /// Hashes the name of an identity.
    #[must_use]
    pub fn of(name: &str) -> Self {
        let [a, b, c, d, ..] = xxh3_64_with_seed(name.as_bytes(), 0).to_le_bytes();
        Self(NonZeroU32::MIN | u32::from_le_bytes([a, b, c, d]))
    }

    /// Its bytes, for a digest.
    #[cfg(feature = "server")]
    pub(crate) const fn to_le_bytes(self) -> [u8; 4] {
        self.0.get().to_le_bytes()
    }
}

/// What others see of a client: the first eight digits of its id.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct ClientPrefix(u32);

impl fmt::Display for ClientPrefix {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:08x}", self.0)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Others could end the client's sessions with its id, so listings, logs and panics have only
    /// the beginning.
    #[test]
    fn a_client_shows_only_the_beginning_of_its_id() {
        let client = ClientId::from_u128(0x0123_4567_89ab_cdef_0123_4567_89ab_cdef);
        assert_eq!(client.to_string(), "01234567");
        assert_eq!(format!("{client:?}"), "ClientId(01234567...)");
        assert_eq!(client.prefix().to_string(), "01234567");
    }

    #[test]
    fn a_stateless_id_states_its_lease_in_bits_that_servers_ignore() {
        for millis in [100, 4_095, 4_096, 1_800_001, 3_600_000] {
            let lease = Lease::try_from(millis).expect("a lease");
            let client = ClientId::stateless(lease);
            assert_eq!(client.lease(), Some(lease));
            assert_eq!(client.seen_as(None).lease(), None);
        }
        assert_eq!(ClientId::from_u128(0x0001_4000 << 64).lease(), None);
    }

    #[test]
    fn a_client_is_the_same_unless_two_servers_know_it_by_different_identities() {
        let seen_as = |identity| ClientId::from_u128(u128::MAX).seen_as(identity);
        let [billing, ops, unknown] = [Some("billing"), Some("ops"), None].map(seen_as);
        assert!(billing.is_same(billing) && !billing.is_same(ops));
        assert!(billing.is_same(unknown) && unknown.is_same(ops));
        assert_eq!(billing.prefix(), unknown.prefix());
        let other = ClientId::from_u128(1);
        assert!(!other.is_same(unknown) && !other.seen_as(Some("ops")).is_same(ops));
        assert_eq!(billing.seen_as(Some("ops")), ops);
        assert_eq!(ops.identity(), Some(IdentityHash::of("ops")));
        assert_eq!(unknown.identity(), None);
    }
}
