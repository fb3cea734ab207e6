//! The address of a server.

use std::convert::Infallible;
use std::fmt;
use std::net::{Ipv4Addr, Ipv6Addr};
use std::path::PathBuf;
use std::str::FromStr;

use serde::{Deserialize, Serialize};

use crate::config::MAX_SERVERS;

/// An address on which a server listens. Serialised as text.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(try_from = "String", into = "String")]
#[non_exhaustive]
pub enum Addr {
    /// `HOST:PORT`. The host is a name, an IPv4 address, or an IPv6 address in brackets.
    Tcp(String),
    /// `unix:PATH`, a socket in the file system.
    Unix(PathBuf),
    /// `memory:NAME`, a listener of a [`MemoryNetwork`](super::MemoryNetwork) in this process.
    Memory(String),
}

/// Why a string is not a valid [`Addr`], or addresses are not a valid list of
/// [`Servers`](super::Servers).
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum AddrError {
    /// Nothing follows `unix:` or `memory:`.
    #[error("`{0}` is incomplete: expected HOST:PORT or unix:PATH")]
    Empty(String),
    /// The address is a URL.
    #[error("`{0}` is a URL: expected HOST:PORT or unix:PATH, without a scheme")]
    Url(String),
    /// A TCP address has no host or no port.
    #[error("`{0}` is not an address: expected HOST:PORT or unix:PATH")]
    NoPort(String),
    /// The text after the last colon is not a port.
    #[error("`{0}` has no valid port: expected a number from 0 to 65535")]
    BadPort(String),
    /// The host has colons, or brackets around anything but an IPv6 address.
    #[error("`{0}` has no valid host: {advice}", advice = host_advice(.0))]
    BadHost(String),
    /// The list is empty.
    #[error("the list of servers is empty: expected addresses separated by commas")]
    TooFew(String),
    /// The list has more than ten servers.
    #[error("too many servers: expected at most {MAX_SERVERS}")]
    TooMany,
    /// Two of the servers have the same address.
    #[error("two servers of the list have the address `{0}`")]
    SameTwice(Addr),
    /// Port 0 means any free port, so no client could reach the server.
    #[error("`{0}` has port 0: expected the port on which the server listens")]
    AnyPort(Addr),
    /// The address has a comma, which separates the addresses of a list.
    #[error("the address `{0}` must not contain a comma")]
    Comma(Addr),
}

/// Says how to correct an address whose host is invalid. A list with a wrong separator has such a
/// host, as only its last colon counts.
fn host_advice(text: &str) -> &'static str {
    let items = text.split(|it: char| it.is_whitespace() || it == ';');
    if items.filter(|item| item.contains(':')).count() > 1 {
        "found several addresses; a list must be separated by commas"
    } else {
        "an IPv6 address must be in brackets, as in [::1]:5100"
    }
}

impl FromStr for Addr {
    type Err = AddrError;

    fn from_str(text: &str) -> Result<Self, AddrError> {
        let named = |name: &str| match name {
            "" => Err(AddrError::Empty(text.to_owned())),
            name => Ok(name.to_owned()),
        };
        if let Some(path) = text.strip_prefix("unix:") {
            named(path).map(|path| Self::Unix(path.into()))
        } else if let Some(name) = text.strip_prefix("memory:") {
            named(name).map(Self::Memory)
        } else {
            host_and_port(text).map(|_| Self::Tcp(text.to_owned()))
        }
    }
}

impl Addr {
    /// The host of a TCP address: a name, or an IP address without brackets.
    #[cfg(any(feature = "tls", feature = "tls-aws-lc-rs"))]
    #[must_use]
    pub fn host(&self) -> Option<String> {
        let Self::Tcp(text) = self else {
            return None;
        };
        Some(match host_and_port(text).ok()?.0 {
            Host::Name(name) => name.to_owned(),
            Host::V4(host) => host.to_string(),
            Host::V6(host, _) => host.to_string(),
        })
    }

    /// Whether it means every address of its host. A server can listen on it, but it cannot be
    /// dialed.
    #[cfg(any(feature = "quorum", feature = "_tls"))]
    pub(crate) fn is_any_host(&self) -> bool {
        let Self::Tcp(text) = self else {
            return false;
        };
        match host_and_port(text) {
            Ok((Host::V4(host), _)) => host.is_unspecified(),
            Ok((Host::V6(host, _), _)) => host.is_unspecified(),
            _ => false,
        }
    }
}

/// The host of a TCP address.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Host<'a> {
    Name(&'a str),
    V4(Ipv4Addr),
    /// With its zone, the network interface of a link-local address.
    V6(Ipv6Addr, Option<&'a str>),
}

#[cfg(feature = "server")]
impl Addr {
    /// Whether the address may belong to another machine.
    pub(crate) fn may_be_remote(&self) -> bool {
        let Self::Tcp(text) = self else {
            return false;
        };
        host_and_port(text).is_ok_and(|(host, _)| match host {
            Host::Name(name) => name != "localhost",
            Host::V4(ip) => !ip.is_loopback(),
            Host::V6(ip, _) => !ip.is_loopback(),
        })
    }
}

/// Splits a TCP address into host and port.
pub(super) fn host_and_port(text: &str) -> Result<(Host<'_>, u16), AddrError> {
    if text.contains("://") {
        return Err(AddrError::Url(text.to_owned()));
    }
    let (host, port) = match text.rsplit_once(':') {
        Some((host, port)) if !host.is_empty() => (host, port),
        _ => return Err(AddrError::NoPort(text.to_owned())),
    };
    let digits = port.bytes().all(|byte| byte.is_ascii_digit());
    let port = match port.parse() {
        Ok(port) if digits => port,
        _ => return Err(AddrError::BadPort(text.to_owned())),
    };
    let host = host_of(host).ok_or_else(|| AddrError::BadHost(text.to_owned()))?;
    Ok((host, port))
}

fn host_of(text: &str) -> Option<Host<'_>> {
    let is_plain = |text: &str| {
        let odd = |char: char| char.is_whitespace() || char.is_control();
        !text.is_empty() && !text.contains([':', '[', ']', '/', ',', '%']) && !text.contains(odd)
    };
    if let Some(bracketed) = text.strip_prefix('[') {
        let (ip, zone) = match bracketed.strip_suffix(']')?.split_once('%') {
            Some((ip, zone)) => (ip, Some(zone)),
            None => (bracketed.strip_suffix(']')?, None),
        };
        let is_sound = zone.is_none_or(is_plain);
        return Some(Host::V6(ip.parse().ok().filter(|_| is_sound)?, zone));
    }
    match text.parse() {
        Ok(ip) => Some(Host::V4(ip)),
        Err(_) => is_plain(text).then_some(Host::Name(text)),
    }
}

impl fmt::Display for Addr {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Tcp(host_port) => f.write_str(host_port),
            Self::Unix(path) => write!(f, "unix:{}", path.display()),
            Self::Memory(name) => write!(f, "memory:{name}"),
        }
    }
}

impl TryFrom<&str> for Addr {
    type Error = AddrError;

    fn try_from(text: &str) -> Result<Self, AddrError> {
        text.parse()
    }
}

impl TryFrom<String> for Addr {
    type Error = AddrError;

    fn try_from(text: String) -> Result<Self, AddrError> {
        text.parse()
    }
}

impl From<Addr> for String {
    fn from(addr: Addr) -> Self {
        addr.to_string()
    }
}

impl From<std::net::SocketAddr> for Addr {
    fn from(addr: std::net::SocketAddr) -> Self {
        Self::Tcp(addr.to_string())
    }
}

impl From<Infallible> for AddrError {
    fn from(never: Infallible) -> Self {
        match never {}
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_address_is_displayed_as_it_is_parsed() {
        for text in [
            "127.0.0.1:5100",
            "lock-1.example.org:1",
            "[::1]:5100",
            "[::1%lo]:5100",
            "[fe80::1%2]:5100",
            "unix:/run/lockd.sock",
            "unix:./relative",
            "memory:a",
        ] {
            let addr: Addr = text.parse().expect("an address");
            assert_eq!(addr.to_string(), text);
        }
    }

    #[test]
    fn an_invalid_address_is_refused_with_the_reason() {
        let refused = |text: &str| text.parse::<Addr>().expect_err("no address").to_string();
        assert!(refused("").contains("HOST:PORT or unix:PATH"));
        assert!(refused("localhost").contains("HOST:PORT or unix:PATH"));
        assert!(refused(":5100").contains("HOST:PORT or unix:PATH"));
        assert!(refused("unix:").contains("is incomplete"));
        assert!(refused("memory:").contains("is incomplete"));
        assert!(refused("localhost:").contains("port"));
        assert!(refused("localhost:65536").contains("port"));
        assert!(refused("localhost:+80").contains("port"));
        assert!(refused("::1:5100").contains("brackets"));
        assert!(refused("[localhost]:5100").contains("brackets"));
        for zone in [
            "[::1%]:5100",
            "[::1%a b]:5100",
            "[::1%a%b]:5100",
            "[::1%a,b]:5100",
            "a%b:1",
        ] {
            assert!(refused(zone).contains("host"), "{zone}");
        }
        for url in [
            "http://host:80",
            "http://host:80/",
            "tcp://host",
            "http://[::1]:80",
        ] {
            let refused = refused(url);
            assert!(refused.contains("without a scheme"), "{url}: {refused}");
        }
    }
}
