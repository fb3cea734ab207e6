//! What the other end of a connection has proven about itself.
//!
//! Being "a server" grants nothing by itself: an engine must name the addresses that it trusts. So
//! where it knows no address, the check fails.

use crate::transport::Addr;

/// A server or an administrator that has connected.
pub(crate) struct Dialer {
    /// Whether the access policy makes the dialer an administrator, or there is no policy.
    pub(crate) is_admin: bool,
    pub(crate) hosts: Hosts,
}

/// The hosts whose servers a dialer may speak for.
pub(crate) enum Hosts {
    /// No host: the dialer is a client.
    None,
    /// The hosts that the dialer's server certificate is valid for.
    #[cfg(feature = "_tls")]
    Certified(Box<dyn Fn(&Addr) -> bool + Send + Sync>),
    /// Any host: the dialer runs as the same user on this machine, or this server authenticates
    /// nobody.
    All,
}

impl Dialer {
    /// Whether the dialer is a server that could make itself a member, because it is an
    /// administrator too.
    #[cfg(feature = "quorum")]
    pub(crate) const fn is_admin_server(&self) -> bool {
        self.is_admin && !matches!(self.hosts, Hosts::None)
    }

    /// Whether the dialer may speak for a server at one of `addresses`.
    #[cfg_attr(
        not(feature = "_tls"),
        expect(
            unused_variables,
            clippy::needless_pass_by_value,
            reason = "there is no certificate to compare with"
        )
    )]
    pub(crate) fn speaks_for(&self, addresses: impl IntoIterator<Item = Addr>) -> bool {
        match &self.hosts {
            Hosts::None => false,
            #[cfg(feature = "_tls")]
            Hosts::Certified(is_for) => addresses.into_iter().any(|address| is_for(&address)),
            Hosts::All => true,
        }
    }
}
