//! The list of the servers of a cluster.

use std::ffi::OsStr;
use std::fmt;
use std::str::FromStr;
use std::sync::Arc;

use serde::de::{self, SeqAccess, Visitor};
use serde::{Deserialize, Deserializer, Serialize};
use xxhash_rust::xxh3::xxh3_64;

use super::addr::{Addr, AddrError, host_and_port};
use crate::config::MAX_SERVERS;
use crate::types::ServerId;

const _: () = assert!(MAX_SERVERS <= ServerId::COUNT as usize, "each has an id");

/// The addresses of one to ten servers.
///
/// A client needs only one: a server, a DNS name with several records, or a TCP load balancer. The
/// two servers of a pair need both of theirs, in the same order: if both start empty, the first
/// becomes primary.
///
/// Serialised as text, with commas between the addresses. Parsing ignores white space around them,
/// and empty items. A human-readable format, such as TOML or JSON, may also have a list of
/// addresses. Cloning is cheap.
#[derive(Debug, Clone, PartialEq, Eq, Hash, Serialize)]
#[serde(into = "String")]
pub struct Servers(Arc<[Addr]>);

impl Servers {
    /// Creates the list of a pair.
    ///
    /// ```
    /// # use lockservice::transport::Servers;
    /// let servers = Servers::new("10.0.0.1:5100", "10.0.0.2:5100")?;
    /// assert_eq!(servers.to_string(), "10.0.0.1:5100,10.0.0.2:5100");
    /// # Ok::<_, lockservice::transport::AddrError>(())
    /// ```
    ///
    /// # Errors
    ///
    /// The same as for [`of`](Self::of).
    pub fn new<A, B>(first: A, second: B) -> Result<Self, AddrError>
    where
        A: TryInto<Addr>,
        B: TryInto<Addr>,
        AddrError: From<A::Error> + From<B::Error>,
    {
        Self::of([first.try_into()?, second.try_into()?])
    }

    /// Creates the list of a cluster of any size.
    ///
    /// ```
    /// # use lockservice::transport::Servers;
    /// let servers = Servers::of(["10.0.0.1:5100", "10.0.0.2:5100", "10.0.0.3:5100"])?;
    /// assert_eq!(servers.addresses().len(), 3);
    /// # Ok::<_, lockservice::transport::AddrError>(())
    /// ```
    ///
    /// # Errors
    ///
    /// [`AddrError`] if there are none or more than ten, if one is invalid, has port 0 or
    /// a comma, or if two are equal.
    pub fn of<A>(addresses: impl IntoIterator<Item = A>) -> Result<Self, AddrError>
    where
        A: TryInto<Addr>,
        AddrError: From<A::Error>,
    {
        let addresses = addresses.into_iter().map(|it| Ok(it.try_into()?));
        let addresses: Arc<[Addr]> = addresses.collect::<Result<_, AddrError>>()?;
        match addresses.len() {
            0 => return Err(AddrError::TooFew(String::new())),
            1..=MAX_SERVERS => {}
            _ => return Err(AddrError::TooMany),
        }
        for (index, addr) in addresses.iter().enumerate() {
            if addresses[..index].contains(addr) {
                return Err(AddrError::SameTwice(addr.clone()));
            }
            if is_any_port(addr) {
                return Err(AddrError::AnyPort(addr.clone()));
            }
            if addr.to_string().contains(',') {
                return Err(AddrError::Comma(addr.clone()));
            }
        }
        Ok(Self(addresses))
    }

    /// Returns the servers in the environment variable `LOCK_SERVERS`, separated by
    /// commas, or the default pair if it is unset or empty. The programs do the same.
    ///
    /// # Errors
    ///
    /// [`AddrError`] if it is not a valid list of servers.
    #[expect(
        clippy::disallowed_methods,
        reason = "an application asks for it by the name of this function"
    )]
    pub fn from_env() -> Result<Self, AddrError> {
        Self::from_setting(std::env::var_os("LOCK_SERVERS").as_deref())
    }

    fn from_setting(setting: Option<&OsStr>) -> Result<Self, AddrError> {
        match setting {
            Some(servers) if !servers.is_empty() => servers.to_string_lossy().parse(),
            _ => Ok(Self::default()),
        }
    }

    /// The addresses of the servers, in order.
    #[must_use]
    pub fn addresses(&self) -> &[Addr] {
        &self.0
    }

    /// The ids of the servers, in order.
    pub fn ids(
        &self,
    ) -> impl DoubleEndedIterator<Item = ServerId> + ExactSizeIterator + Clone + use<> {
        ServerId::first(self.0.len())
    }

    /// The address of a server.
    ///
    /// # Panics
    ///
    /// If the list has no such server.
    #[must_use]
    pub fn address(&self, server: ServerId) -> &Addr {
        &self.0[server.index()]
    }

    /// Returns the fingerprint by which servers check that they have the same list.
    #[must_use]
    #[doc(hidden)]
    pub fn fingerprint(&self) -> Fingerprint {
        Fingerprint(xxh3_64(self.to_string().as_bytes()))
    }
}

/// Whether the address has port 0.
fn is_any_port(addr: &Addr) -> bool {
    match addr {
        Addr::Tcp(text) => matches!(host_and_port(text), Ok((_, 0))),
        Addr::Unix(_) | Addr::Memory(_) => false,
    }
}

impl Default for Servers {
    /// The pair that `lockd dev` runs.
    fn default() -> Self {
        let local = |port| Addr::Tcp(format!("127.0.0.1:{port}"));
        Self([local(5100), local(5101)].into())
    }
}

impl fmt::Display for Servers {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for (index, addr) in self.0.iter().enumerate() {
            let comma = if index == 0 { "" } else { "," };
            write!(f, "{comma}{addr}")?;
        }
        Ok(())
    }
}

impl From<Servers> for String {
    fn from(servers: Servers) -> Self {
        servers.to_string()
    }
}

impl TryFrom<String> for Servers {
    type Error = AddrError;

    fn try_from(text: String) -> Result<Self, AddrError> {
        text.parse()
    }
}

impl FromStr for Servers {
    type Err = AddrError;

    fn from_str(text: &str) -> Result<Self, AddrError> {
        let items = text.split(',').map(str::trim);
        Self::of(items.filter(|item| !item.is_empty()))
    }
}

impl<'de> Deserialize<'de> for Servers {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        // A binary format cannot say which of the two forms follows.
        if deserializer.is_human_readable() {
            deserializer.deserialize_any(TextOrList)
        } else {
            deserializer.deserialize_string(TextOrList)
        }
    }
}

struct TextOrList;

impl<'de> Visitor<'de> for TextOrList {
    type Value = Servers;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("a list of addresses, or a string with commas between them")
    }

    fn visit_str<E: de::Error>(self, text: &str) -> Result<Servers, E> {
        text.parse().map_err(E::custom)
    }

    fn visit_seq<A: SeqAccess<'de>>(self, mut list: A) -> Result<Servers, A::Error> {
        let mut addresses: Vec<String> = Vec::new();
        while let Some(address) = list.next_element()? {
            addresses.push(address);
        }
        Servers::of(addresses.iter().map(|it| it.trim())).map_err(de::Error::custom)
    }
}

/// A fingerprint of a list of servers: their addresses and order.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub struct Fingerprint(pub u64);

impl fmt::Display for Fingerprint {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:016x}", self.0)
    }
}

#[cfg(test)]
mod tests {
    use std::assert_matches;

    use serde::de::value::{self, StrDeserializer};

    use super::*;

    /// Returns `a:1,b:1` and so on.
    fn list(servers: usize) -> String {
        let names = (b'a'..=b'z').map(char::from).take(servers);
        let addresses: Vec<_> = names.map(|name| format!("{name}:1")).collect();
        addresses.join(",")
    }

    #[test]
    fn a_list_is_serialised_as_text() {
        let text = "10.0.0.1:5100,10.0.0.2:5100";
        let servers: Servers = text.parse().expect("a list");
        let written = fmt::from_fn(|f| servers.serialize(f)).to_string();
        assert_eq!(written, text);
        let read = Servers::deserialize(StrDeserializer::<value::Error>::new(text));
        assert_eq!(read, Ok(servers));
        Servers::deserialize(StrDeserializer::<value::Error>::new("")).expect_err("empty");
    }

    #[test]
    fn a_list_is_displayed_as_it_is_parsed() {
        let servers: Servers = "a:1, unix:/b,c:1".parse().expect("a list");
        assert_eq!(servers.to_string(), "a:1,unix:/b,c:1");
        assert_eq!(servers.address(ServerId::A), &Addr::Tcp("a:1".into()));
        assert_eq!(servers.address(ServerId::B), &Addr::Unix("/b".into()));
        let ids: Vec<_> = servers.ids().collect();
        assert_eq!(ids[..2], ServerId::BOTH);
        assert_eq!(servers.address(ids[2]), &servers.addresses()[2]);
        assert_eq!(
            Servers::default(),
            "127.0.0.1:5100,127.0.0.1:5101".parse().expect("a pair")
        );
    }

    #[test]
    fn without_a_setting_the_default_pair_is_used() {
        let pair = |setting: Option<&str>| Servers::from_setting(setting.map(OsStr::new));
        assert_eq!(pair(None), Ok(Servers::default()));
        assert_eq!(pair(Some("")), Ok(Servers::default()));
        assert_eq!(pair(Some("a:1,b:1")), Servers::new("a:1", "b:1"));
        assert_eq!(pair(Some("a:1")), Servers::of(["a:1"]));
    }

    #[test]
    fn a_list_has_one_to_ten_servers() {
        for servers in [1, 2, 3, 5, MAX_SERVERS] {
            let parsed: Servers = list(servers).parse().expect("a list");
            assert_eq!(parsed.ids().len(), servers);
            assert_eq!(parsed.to_string(), list(servers));
        }
        for text in ["", " ", ",", " , "] {
            let too_few = Err(AddrError::TooFew(String::new()));
            assert_eq!(text.parse::<Servers>(), too_few);
        }
        for servers in [MAX_SERVERS + 1, 26] {
            assert_eq!(list(servers).parse::<Servers>(), Err(AddrError::TooMany));
        }
    }

    #[test]
    fn the_addresses_of_a_list_are_different_and_reachable() {
        let refused = |text: &str| text.parse::<Servers>().expect_err("no list");
        for text in ["a:1,a:1", "a:1,b:1,a:1", "b:1,a:1,a:1"] {
            let same = Addr::Tcp("a:1".into());
            assert_eq!(refused(text), AddrError::SameTwice(same), "{text}");
        }
        for text in ["a:0,b:1", "b:1,a:0", "b:1,c:1,a:0"] {
            let any = Addr::Tcp("a:0".into());
            assert_eq!(refused(text), AddrError::AnyPort(any), "{text}");
        }
        assert!("a:0".parse::<Addr>().is_ok(), "it can be bound");
        let comma = Addr::Unix("/a,b".into());
        assert_eq!(
            Servers::new("a:1", comma.clone()),
            Err(AddrError::Comma(comma))
        );
        assert_matches!(refused("a:1,b"), AddrError::NoPort(_));
    }

    #[test]
    fn white_space_and_empty_items_are_ignored() {
        for text in ["a:1,b:1,", " a:1 , b:1 ,\n", ",a:1,,b:1"] {
            assert_eq!(text.parse(), Servers::new("a:1", "b:1"), "{text:?}");
        }
        assert_eq!(" a:1, ".parse(), Servers::of(["a:1"]));
    }

    #[test]
    fn the_fingerprint_depends_on_the_addresses_and_their_order() {
        let id = |text: &str| text.parse::<Servers>().expect("a list").fingerprint();
        assert_eq!(id("a:1,b:1"), id("a:1, b:1"));
        assert_ne!(id("a:1,b:1"), id("b:1,a:1"));
        assert_ne!(id("a:1,b:1"), id("a:1,b:2"));
        assert_ne!(id("a:1,b:1"), id("a:1,b:1,c:1"));
    }
}
