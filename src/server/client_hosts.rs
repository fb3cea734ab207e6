//! Counts the connections of each host, so that a full server can name the hosts that fill it.

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::collections::btree_map::Entry;
use std::net::{IpAddr, SocketAddr};
use std::sync::{Mutex, MutexGuard};

use crate::poison::locked;

/// How many hosts a message names: enough to tell one leaking client from a large fleet.
const NAMED_HOSTS: usize = 3;

/// A client's IP address; `None` on a Unix socket.
type Host = Option<IpAddr>;

/// The number of open connections from each host that has any.
#[derive(Debug, Default)]
pub(super) struct ClientHosts(Mutex<BTreeMap<Host, usize>>);

/// A connection, which counts until this is dropped.
pub(super) struct Counted<'a> {
    hosts: &'a ClientHosts,
    host: Host,
}

impl ClientHosts {
    /// Counts a connection from `address`.
    pub(super) fn count(&self, address: &str) -> Counted<'_> {
        let host = address.parse().ok().map(|it: SocketAddr| it.ip());
        *self.lock().entry(host).or_default() += 1;
        Counted { hosts: self, host }
    }

    /// Names the hosts with the most connections: `900 from 10.0.0.7, 12 from 10.0.0.8`.
    pub(super) fn busiest(&self) -> String {
        let mut hosts = Vec::from_iter(self.lock().clone());
        hosts.sort_by_key(|(_, count)| Reverse(*count));
        let named = hosts
            .iter()
            .take(NAMED_HOSTS)
            .map(|(host, count)| match host {
                Some(address) => format!("{count} from {}", address.to_canonical()),
                None => format!("{count} from this machine"),
            });
        named.collect::<Vec<_>>().join(", ")
    }

    fn lock(&self) -> MutexGuard<'_, BTreeMap<Host, usize>> {
        locked(&self.0)
    }
}

impl Drop for Counted<'_> {
    fn drop(&mut self) {
        if let Entry::Occupied(mut count) = self.hosts.lock().entry(self.host) {
            *count.get_mut() -= 1;
            if *count.get() == 0 {
                count.remove();
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_three_hosts_with_the_most_open_connections_are_named() {
        let hosts = ClientHosts::default();
        let addresses = ["[::1]:1", "[::1]:2", "10.0.0.7:1", "10.0.0.8:1", "pid 7"];
        let connections = addresses.map(|address| hosts.count(address));
        assert_eq!(
            hosts.busiest(),
            "2 from ::1, 1 from this machine, 1 from 10.0.0.7"
        );
        drop(connections);
        assert_eq!(hosts.busiest(), "");
    }
}
