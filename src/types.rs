//! Shared identifier types: every id and number that crosses a module or a wire.
//!
//! Each is a newtype, so an op number cannot be mistaken for a sequence number. A [`LockName`] is
//! checked when it is created, so all code can rely on its limits.

pub(crate) mod access_token;
mod client;
pub(crate) mod escape;
pub(crate) mod lifetime;
mod member;
pub(crate) mod pattern;
mod server;
mod session;
mod text;
mod ticket;
mod value;

use std::convert::Infallible;
use std::fmt;
use std::num::{NonZeroU32, ParseIntError};
use std::str::FromStr;
use std::sync::Arc;
#[cfg(feature = "server")]
use std::sync::LazyLock;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use serde::de::Error as _;
use serde::{Deserialize, Deserializer, Serialize};
#[cfg(feature = "server")]
use uuid::Uuid;
#[cfg(feature = "server")]
use xxhash_rust::xxh3::xxh3_64_with_seed;

#[cfg(any(feature = "server", feature = "_tls"))]
pub(crate) use self::access_token::AccessTokenHash;
pub use self::client::{ClientId, ClientPrefix, IdentityHash};
pub(crate) use self::lifetime::Lifetime;
pub use self::member::{MemberId, MemberIdError, Term};
#[cfg(feature = "server")]
pub(crate) use self::pattern::LockPattern;
pub(crate) use self::pattern::LockPatterns;
pub use self::server::{ServerId, ServerIdError};
pub use self::session::{ClientAddress, Retention, RetentionError, SessionName, SessionNameError};
use self::text::text_type;
pub use self::ticket::{ParseTicketError, Ticket};
pub use self::value::{LockValue, ValueError};

/// The name of a lock: 1 to 1,024 bytes of UTF-8, with any characters.
///
/// Cloning is cheap: the bytes are shared.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(try_from = "Arc<str>", into = "Arc<str>")]
pub struct LockName(Arc<str>);

impl LockName {
    /// The maximum length of a name, in bytes.
    pub const MAX_BYTES: usize = 1024;

    /// Creates a lock name.
    ///
    /// # Errors
    ///
    /// [`NameError`] if the name is empty or longer than [`Self::MAX_BYTES`].
    pub fn new(name: impl AsRef<str> + Into<Arc<str>>) -> Result<Self, NameError> {
        match name.as_ref().len() {
            0 => Err(NameError::Empty),
            bytes if bytes > Self::MAX_BYTES => Err(NameError::TooLong { bytes }),
            _ => Ok(Self(name.into())),
        }
    }
}

text_type!(LockName, NameError);

/// For the items of a `&[&str]`.
impl TryFrom<&&str> for LockName {
    type Error = NameError;

    fn try_from(name: &&str) -> Result<Self, NameError> {
        Self::new(*name)
    }
}

impl TryFrom<&Arc<str>> for LockName {
    type Error = NameError;

    fn try_from(name: &Arc<str>) -> Result<Self, NameError> {
        Self::new(name.clone())
    }
}

impl From<&Self> for LockName {
    fn from(name: &Self) -> Self {
        name.clone()
    }
}

impl fmt::Display for LockName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

/// Why a string is not a valid [`LockName`].
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Serialize, Deserialize, thiserror::Error)]
#[non_exhaustive]
pub enum NameError {
    /// The name has no characters.
    #[error("a lock name must not be empty")]
    Empty,
    /// The name is too long.
    #[error(
        "a lock name must have at most {} bytes, but has {bytes}",
        LockName::MAX_BYTES
    )]
    TooLong {
        /// The length of the refused name.
        bytes: usize,
    },
}

impl From<Infallible> for NameError {
    fn from(never: Infallible) -> Self {
        match never {}
    }
}

/// Identifies the process of a server, by a random number.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct ProcessId(u128);

impl ProcessId {
    /// The id of this process.
    #[cfg(feature = "server")]
    pub(crate) fn of_this_process() -> Self {
        static ID: LazyLock<ProcessId> = LazyLock::new(|| ProcessId(Uuid::new_v4().as_u128()));
        *ID
    }

    /// Returns an id with a given value, for tests.
    #[must_use]
    pub const fn from_u128(value: u128) -> Self {
        Self(value)
    }
}

/// Identifies a cluster. It is made when a pair forms, and stays the same through failovers and
/// joins. A pair that forms after both servers were lost has a new one.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct ClusterId(pub u64);

impl ClusterId {
    /// Returns the id of the cluster that a server forms at op number `base`, with a random `seed`.
    #[cfg(feature = "server")]
    pub(crate) fn formed_at(base: OpNumber, seed: u64) -> Self {
        Self(xxh3_64_with_seed(&base.0.to_le_bytes(), seed))
    }
}

impl fmt::Display for ClusterId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:016x}", self.0)
    }
}

/// The highest number that is accepted from elsewhere, so that increments never overflow.
const HIGHEST: u64 = u64::MAX / 2;

/// Decodes a number that can be incremented.
fn countable<'de, D: Deserializer<'de>>(decoder: D) -> Result<u64, D::Error> {
    let number = u64::deserialize(decoder)?;
    if number > HIGHEST {
        return Err(D::Error::custom("a counter that would overflow"));
    }
    Ok(number)
}

/// Defines a newtype over `u64` that is ordered, displayed as its number, and sent as a varint.
macro_rules! number {
    ($(#[$doc:meta])* $name:ident $(, $decoded:meta)?) => {
        $(#[$doc])*
        #[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
        #[derive(Serialize, Deserialize)]
        pub struct $name($(#[$decoded])? pub u64);

        impl $name {
            /// The next number.
            #[must_use]
            pub const fn next(self) -> Self {
                Self(self.0 + 1)
            }
        }

        impl From<$name> for u64 {
            fn from(number: $name) -> Self {
                number.0
            }
        }

        impl fmt::Display for $name {
            fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                self.0.fmt(f)
            }
        }

        impl FromStr for $name {
            type Err = ParseIntError;

            fn from_str(number: &str) -> Result<Self, ParseIntError> {
                number.parse().map(Self)
            }
        }
    };
}

number! {
    /// A position in the total order of commands ("op number" in Viewstamped Replication).
    OpNumber, serde(deserialize_with = "countable")
}
number! {
    /// Identifies a session: the op number of the command that opened it. Never reused.
    SessionId
}
number! {
    /// The sequence number of a call within its session, from 0. A retry keeps the number.
    Seq
}

number! {
    /// A fencing token: the number of a grant. Each grant of a lock has a higher token than all
    /// earlier ones, so a resource can refuse a holder that has lost its lock ("sequencer" in
    /// Chubby, Burrows 2006). See [`fencing`](crate::fencing).
    ///
    /// This holds across failovers, whatever the clocks do. Tokens also keep up with the leader's
    /// clock, in microseconds. So with correct clocks, they rise even if the state is lost or
    /// restored from a backup. Every token is below 2^53, and thus exact in JSON.
    ///
    /// Even two partitioned servers never give the same token. A token's remainder, when divided by
    /// the number of servers, identifies the primary that granted it. After the partition has
    /// healed, new tokens are higher than those of both sides.
    Token, serde(deserialize_with = "countable")
}

/// For a signed column of a database. Every token that a server grants fits.
impl TryFrom<Token> for i64 {
    type Error = std::num::TryFromIntError;

    fn try_from(token: Token) -> Result<Self, Self::Error> {
        token.0.try_into()
    }
}

/// For a token that is read from a signed column of a database. A negative number is no token.
impl TryFrom<i64> for Token {
    type Error = std::num::TryFromIntError;

    fn try_from(number: i64) -> Result<Self, Self::Error> {
        number.try_into().map(Self)
    }
}

impl Token {
    /// The highest number above which an operator can raise tokens. It leaves 10^15 numbers below
    /// 2^53, up to which JSON parsers are exact.
    #[doc(hidden)]
    pub const MAX_RAISED: Self = Self(8_000_000_000_000_000);

    /// The highest number to which a clock can raise tokens: a time in the year 2191. An operator
    /// can still exceed every token that was granted under such a clock.
    #[cfg(feature = "server")]
    pub(crate) const MAX_BY_CLOCK: Self = Self(7_000_000_000_000_000);

    /// The number that tokens exceed from `time` on: the microseconds since 1970.
    #[cfg(feature = "server")]
    pub(crate) fn floor_at(time: SystemTime) -> Self {
        let since = time.duration_since(UNIX_EPOCH).unwrap_or_default();
        let micros = u64::try_from(since.as_micros()).unwrap_or(u64::MAX);
        Self(micros).min(Self::MAX_BY_CLOCK)
    }

    /// Creates a token from a number that was stored, or sent by another process.
    #[must_use]
    pub const fn new(number: u64) -> Self {
        Self(number)
    }

    /// The token as a number.
    #[must_use]
    pub const fn get(self) -> u64 {
        self.0
    }
}

/// A time by the wall clock of a server, in whole seconds since 1970. It dates grants and raises
/// tokens; no timeout depends on it.
#[derive(
    Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize,
)]
pub struct UnixTime(pub u64);

impl UnixTime {
    /// The end of the year 9999. Later times are reported as this one.
    const LAST: u64 = 253_402_300_799;

    /// Converts it to a time of this machine.
    #[must_use]
    pub fn time(self) -> SystemTime {
        UNIX_EPOCH + Duration::from_secs(self.0.min(Self::LAST))
    }
}

impl From<SystemTime> for UnixTime {
    /// Rounds down. Times before 1970 become 1970.
    fn from(time: SystemTime) -> Self {
        let since = time.duration_since(UNIX_EPOCH).unwrap_or_default();
        Self(since.as_secs())
    }
}

/// How long a session lives without a renewal: 100 milliseconds to an hour, in whole milliseconds.
///
/// Its serde form is the number of milliseconds, so `10000` is ten seconds.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(try_from = "u32", into = "u32")]
pub struct Lease(NonZeroU32);

impl Lease {
    /// The shortest lease. A renewal takes two messages between the servers, and may wait for
    /// others.
    pub const MIN: Duration = Duration::from_millis(100);
    /// The longest lease: how long the locks of a crashed client may stay held.
    pub const MAX: Duration = Duration::from_hours(1);

    /// Creates a lease, rounded down to milliseconds.
    ///
    /// # Errors
    ///
    /// [`LeaseError`] if it is shorter than [`Self::MIN`] or longer than [`Self::MAX`].
    pub fn new(lease: Duration) -> Result<Self, LeaseError> {
        if !(Self::MIN..=Self::MAX).contains(&lease) {
            return Err(LeaseError);
        }
        let millis = u32::try_from(lease.as_millis())
            .ok()
            .and_then(NonZeroU32::new);
        millis.map(Self).ok_or(LeaseError)
    }

    /// The lease as a span of time.
    #[must_use]
    pub const fn duration(self) -> Duration {
        Duration::from_millis(self.0.get() as u64)
    }

    /// The lease in milliseconds.
    #[must_use]
    pub const fn millis(self) -> u32 {
        self.0.get()
    }
}

impl TryFrom<Duration> for Lease {
    type Error = LeaseError;

    fn try_from(lease: Duration) -> Result<Self, LeaseError> {
        Self::new(lease)
    }
}

impl TryFrom<u32> for Lease {
    type Error = LeaseError;

    fn try_from(millis: u32) -> Result<Self, LeaseError> {
        Self::new(Duration::from_millis(millis.into()))
    }
}

impl From<Lease> for u32 {
    fn from(lease: Lease) -> Self {
        lease.millis()
    }
}

/// A duration is not a valid [`Lease`].
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, thiserror::Error)]
#[error("the lease must be from 100 milliseconds to an hour")]
pub struct LeaseError;

/// A numbered configuration of the pair, as in Viewstamped Replication (Liskov and Cowling, 2012).
///
/// Views are ordered by number, then by server: two servers can make a view of the same number, but
/// never the same view.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct View {
    /// The number of the configuration.
    #[serde(deserialize_with = "countable")]
    pub number: u64,
    /// The server that made the view, and is its primary.
    pub primary: ServerId,
}

impl View {
    /// The view that `primary` makes after this one.
    #[must_use]
    #[doc(hidden)]
    pub const fn next(self, primary: ServerId) -> Self {
        Self {
            number: self.number + 1,
            primary,
        }
    }

    /// The first view, made by `primary`.
    #[must_use]
    #[doc(hidden)]
    pub const fn first(primary: ServerId) -> Self {
        Self { number: 1, primary }
    }
}

impl fmt::Display for View {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}{}", self.number, self.primary)
    }
}

/// The digest of a machine's whole state. Equal states have equal digests, on every server and in
/// every version of this protocol.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Digest(pub u64);

impl fmt::Display for Digest {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:016x}", self.0)
    }
}

#[cfg(test)]
mod tests {
    use std::borrow::Cow;

    use super::*;

    #[test]
    fn a_name_has_1_to_1024_bytes() {
        assert_eq!(LockName::new(""), Err(NameError::Empty));
        LockName::new("ä").expect("accepted");
        LockName::new("x".repeat(1024)).expect("accepted");
        assert_eq!(
            LockName::new("x".repeat(1025)),
            Err(NameError::TooLong { bytes: 1025 })
        );
    }

    #[test]
    fn a_name_is_made_from_any_string_and_copied_from_a_name_for_free() {
        fn name(of: impl TryInto<LockName, Error: Into<NameError>>) -> Result<LockName, NameError> {
            of.try_into().map_err(Into::into)
        }
        let x = LockName::new("x").expect("a name");
        let text = "x".to_owned();
        for made in [
            name("x"),
            name(&text),
            name(text.clone()),
            name(text.clone().into_boxed_str()),
            name(Arc::<str>::from("x")),
            name(Cow::Borrowed("x")),
            name(&x),
        ] {
            assert_eq!(made.as_ref(), Ok(&x));
        }
        assert_eq!(name(String::new()), Err(NameError::Empty));
        let bytes = x.as_str().as_ptr();
        assert_eq!(name(&x).expect("a name").as_str().as_ptr(), bytes);
        assert_eq!(name(x).expect("a name").as_str().as_ptr(), bytes);
    }

    #[test]
    fn a_name_is_checked_when_it_is_decoded() {
        let long = postcard::to_vec(&"x".repeat(1025)).expect("a string encodes");
        postcard::from_bytes::<LockName>(&long).expect_err("refused");
    }

    #[test]
    fn a_number_that_cannot_be_incremented_is_refused_when_it_is_decoded() {
        let decode = |number: u64| {
            let bytes = postcard::to_vec(&(number, ServerId::A)).expect("it encodes");
            let view = postcard::from_bytes::<View>(&bytes);
            let op = postcard::take_from_bytes::<OpNumber>(&bytes);
            (view.is_ok(), op.is_ok())
        };
        assert_eq!(decode(HIGHEST), (true, true));
        assert_eq!(decode(HIGHEST + 1), (false, false));
        assert_eq!(decode(u64::MAX), (false, false));
    }

    #[test]
    fn a_token_is_parsed_from_its_text() {
        let token = Token::new(1_795_577_617_491_901);
        assert_eq!(token.to_string().parse(), Ok(token));
        "-1".parse::<Token>().expect_err("refused");
    }

    #[test]
    fn a_token_converts_to_and_from_a_number() {
        let token = Token::new(1_795_577_617_491_901);
        assert_eq!(u64::from(token), 1_795_577_617_491_901);
        assert_eq!(Token::new(u64::from(token)), token);
        assert_eq!(i64::try_from(token).and_then(Token::try_from), Ok(token));
        Token::try_from(-1_i64).expect_err("negative");
    }

    #[test]
    fn views_are_ordered_by_number_then_by_server() {
        let first = View::first(ServerId::B);
        assert!(first > View::first(ServerId::A));
        assert!(first.next(ServerId::A) > first);
    }
}
