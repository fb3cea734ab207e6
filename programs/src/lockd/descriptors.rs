//! Divides the file descriptors of this process between clients and the server itself.
//!
//! If clients used up all descriptors, the server could neither probe its peer nor be probed, and
//! would not take over. So it keeps some for itself.

use super::args::ServerOptions;
use lockservice::internals::descriptors::raise_limit;
use lockservice::server::Limits;

/// The descriptors that a server keeps for itself: some ten for standard streams, signals, the
/// listener and the runtime; up to eight for each of the four connections that it dials to its
/// peer, and four for those that the peer dials.
const OWN: usize = 48;

/// The fewest descriptors for clients.
const MIN_FOR_CLIENTS: usize = 8;

/// The fraction of the remaining descriptors for pending handshakes: connections that have not sent
/// their preface yet.
const GREETINGS: usize = 4;

/// The fraction of clients that may speak HTTP.
const HTTP: usize = 4;

/// With so many connections, a server that has the default limit does not warn of too few
/// descriptors: most fleets are smaller.
const AMPLE: usize = 16_384;

/// There are too few descriptors to run.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error(
    "this process may have {limit} descriptors, and needs {needed}: raise the limit (ulimit -n, or \
     LimitNOFILE= of systemd)"
)]
pub(super) struct TooFew {
    limit: usize,
    needed: usize,
}

/// Raises the descriptor limit as far as possible, and limits the clients of `servers` to match.
///
/// # Errors
///
/// [`TooFew`].
pub(super) fn share(servers: &mut [ServerOptions]) -> Result<(), TooFew> {
    let Some(limit) = raise_limit() else {
        return Ok(());
    };
    let limit = usize::try_from(limit).unwrap_or(usize::MAX);
    let count = servers.len();
    let mut fewer = None;
    for server in servers {
        let limits = server.limits();
        let asked = limits.connections;
        *limits = fit(*limits, limit, count)?;
        let left = limits.connections;
        fewer = (left < needed(asked, count)).then_some((left, asked));
    }
    // One warning is enough, because all servers in a process have the same options and the same
    // share of the descriptors.
    if let Some((left, asked)) = fewer {
        tracing::warn!(
            "this process may have {limit} descriptors, so {left} clients may be connected, not \
             {asked}: raise the limit (ulimit -n, or LimitNOFILE= of systemd), or lower \
             --max-connections"
        );
    }
    Ok(())
}

/// How many connections each of `servers` needs to start without a warning, if its limit is
/// `asked`.
fn needed(asked: usize, servers: usize) -> usize {
    match (asked == Limits::default().connections, servers) {
        (false, _) => asked,
        (true, 1) => AMPLE,
        // Only `lockd dev` runs several servers, and a development setup does not need many
        // connections.
        (true, _) => 0,
    }
}

/// Sets aside a part of a server's connections for HTTP clients, and returns how many.
/// Unauthenticated HTTP clients thus cannot keep other clients out.
pub(super) fn leave_to_http(server: &mut ServerOptions) -> usize {
    let limits = server.limits();
    *limits = limits.within_memory();
    let part = limits.connections / HTTP;
    limits.connections -= part;
    part.max(1)
}

/// Returns the limits of one of `servers`, in a process that may have `limit` descriptors.
fn fit(mut limits: Limits, limit: usize, servers: usize) -> Result<Limits, TooFew> {
    let needed = OWN + MIN_FOR_CLIENTS;
    let share = limit / servers;
    if share < needed {
        let needed = needed * servers;
        return Err(TooFew { limit, needed });
    }
    let room = share - OWN;
    limits.greetings = limits.greetings.min(room / GREETINGS);
    limits.connections = limits.connections.min(room - limits.greetings);
    Ok(limits)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn by_default_each_session_can_connect_and_only_a_small_share_is_worth_a_warning() {
        let Limits {
            connections,
            clients,
            ..
        } = Limits::default();
        assert!((connections - connections / HTTP) as u64 > clients);
        let found = [(connections, 1), (connections, 2), (20_000, 2)];
        assert_eq!(
            found.map(|(asked, servers)| needed(asked, servers)),
            [16_384, 0, 20_000]
        );
    }

    #[test]
    fn clients_have_what_the_server_does_not_need_itself() {
        let limits = Limits::default();
        let fitted = |limit, servers| {
            let fitted = fit(limits, limit, servers).expect("there are enough");
            (fitted.connections, fitted.greetings)
        };
        assert_eq!(fitted(56, 1), (6, 2));
        assert_eq!(fitted(112, 2), (6, 2));
        assert_eq!(fitted(1_024, 1), (732, 244));
        assert_eq!(fitted(1_000_000, 2), (limits.connections, limits.greetings));
        for (limit, servers, needed) in [(55, 1, 56), (111, 2, 112)] {
            let error = fit(limits, limit, servers).expect_err("too few");
            assert_eq!(error, TooFew { limit, needed });
        }
    }
}
