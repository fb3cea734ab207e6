//! Why a server rejects a connection, and how it says so.

use std::io;

use tokio::io::AsyncReadExt as _;

use super::read_range;
use crate::service::Versions;
use crate::transport::Stream;

/// Why a lock server rejected a connection.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, thiserror::Error)]
#[non_exhaustive]
pub enum Rejection {
    /// The two sides have no version of the protocol in common.
    #[error(
        "it speaks {theirs} of the protocol, this side speaks {}: upgrade the older one",
        Versions::OURS
    )]
    Version {
        /// The versions that it speaks.
        theirs: Versions,
    },
    /// It has reached its limit of connections.
    #[error("the server is busy: it has reached its connection limit")]
    Busy,
    /// The access policy limits the connections of the dialer's identity.
    #[error("it has too many connections of this identity, whose quota is {quota}")]
    QuotaUsedUp {
        /// The number of connections.
        quota: u32,
    },
    /// It has another list of servers.
    #[error("it belongs to another pair: both servers must have the same list of servers")]
    OtherServers,
    /// Both processes were started as the same server of the list.
    #[error(
        "both were started as the same server of the pair: one must be `primary`, the other \
         `backup`"
    )]
    SameServer,
    /// The server connected to itself.
    #[error("the server connected to itself")]
    Itself,
    /// It is not the member that was dialled.
    #[error(
        "another member has this address now: a server that has lost its data directory is a new \
         member; remove the old one with `lockc members remove`, and add the new one"
    )]
    OtherMember,
    /// It is not a member of the cluster, or the dialling server no longer is.
    #[error("not a member of the same cluster")]
    OtherCluster,
    /// It accepts only TLS.
    #[error("it accepts only TLS: provide a certificate, its key and a CA")]
    Plaintext,
    /// The dialer has not proven that it is the server that it says it is.
    #[error(
        "not authorized as a peer: expected a server certificate from a CA of the servers, for the \
         host of a current peer (on a Unix socket: the same user); if a member has missed \
         membership changes, run `lockc members init` with the members that are running"
    )]
    NotThatServer,
    /// The access policy does not know the dialer's access token.
    #[error("its access policy does not know the access token")]
    UnknownToken,
    /// The access policy does not let the dialer change the members.
    #[error("this requires `admin` in the access policy, or a current member's certificate")]
    NotAdmin,
    /// This kind of server does not offer the service.
    #[error(
        "it is a server of another kind: a pair has a `primary` and a `backup`, a cluster \
         has members"
    )]
    OtherKind,
}

/// The code of [`Rejection::QuotaUsedUp`], which the quota follows.
const QUOTA_USED_UP: u8 = 12;

impl Rejection {
    /// Its verdict, with what follows.
    pub(super) fn to_bytes(self) -> Vec<u8> {
        match self {
            Self::Version { theirs } => [&[1][..], &theirs.oldest.to_be_bytes()].concat(),
            Self::Busy => vec![2],
            Self::OtherServers => vec![3],
            Self::SameServer => vec![4],
            Self::Itself => vec![5],
            Self::OtherMember => vec![6],
            Self::OtherCluster => vec![7],
            Self::OtherKind => vec![8],
            Self::Plaintext => vec![9],
            Self::NotThatServer => vec![10],
            Self::NotAdmin => vec![11],
            Self::QuotaUsedUp { quota } => [&[QUOTA_USED_UP][..], &quota.to_be_bytes()].concat(),
            Self::UnknownToken => vec![13],
        }
    }
}

/// Returns the rejection that a server means by `verdict`, after it has named `version`.
pub(super) async fn read(
    stream: &mut Stream,
    verdict: u8,
    version: u16,
) -> io::Result<Option<Rejection>> {
    Ok(Some(match verdict {
        1 => Rejection::Version {
            theirs: read_range(stream, version).await?,
        },
        2 => Rejection::Busy,
        3 => Rejection::OtherServers,
        4 => Rejection::SameServer,
        5 => Rejection::Itself,
        6 => Rejection::OtherMember,
        7 => Rejection::OtherCluster,
        8 => Rejection::OtherKind,
        9 => Rejection::Plaintext,
        10 => Rejection::NotThatServer,
        11 => Rejection::NotAdmin,
        QUOTA_USED_UP => Rejection::QuotaUsedUp {
            quota: stream.read_u32().await?,
        },
        13 => Rejection::UnknownToken,
        _ => return Ok(None),
    }))
}
