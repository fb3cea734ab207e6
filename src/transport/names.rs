//! A DNS cache: the addresses of each host name, from its last successful look-up.
//!
//! A resolver's failure is never evidence about a host. DNS entries are withdrawn exactly when a
//! host dies, and a hanging resolver would look like a hanging host. So a look-up runs in the
//! background, and outlives the dials that need it. A failed look-up keeps the cached addresses,
//! and a dial waits for a look-up only if no address is cached.

use std::io;
use std::net::SocketAddr;
use std::sync::{Arc, Mutex};

use tokio::io::AsyncRead as _;
use tokio::net::TcpStream;
use tokio::sync::watch;

use super::read_hook::with_read_hook;
use super::{Resolve, Stream};
use crate::config::{MAX_ADDRESSES, MAX_NAMES};
use crate::poison::locked;

/// The host names that a network has dialed.
#[derive(Debug)]
pub(super) struct Names {
    resolver: Arc<dyn Resolve>,
    /// Ordered by their first dial. There are only a few.
    names: Mutex<Vec<Arc<Name>>>,
}

/// A host name, with what is known about it.
#[derive(Debug)]
pub(super) struct Name {
    resolver: Arc<dyn Resolve>,
    host: String,
    port: u16,
    state: watch::Sender<State>,
}

#[derive(Debug, Default)]
struct State {
    /// The addresses from the last successful look-up, in the order in which to dial them.
    known: Vec<SocketAddr>,
    /// Why the last look-up failed.
    failure: Option<String>,
    /// The number of finished look-ups.
    ended: u64,
    in_progress: bool,
}

impl Names {
    pub(super) fn new(resolver: Arc<dyn Resolve>) -> Self {
        let names = Mutex::default();
        Self { resolver, names }
    }

    /// Returns the entry of a host name. It is new if the name was never dialed, or long ago.
    pub(super) fn name(&self, host: &str, port: u16) -> Arc<Name> {
        let mut names = locked(&self.names);
        let mut known = names.iter();
        if let Some(name) = known.find(|name| name.host == host && name.port == port) {
            return name.clone();
        }
        if names.len() == MAX_NAMES {
            names.remove(0);
        }
        let name = Arc::new(Name {
            resolver: self.resolver.clone(),
            host: host.to_owned(),
            port,
            state: watch::Sender::default(),
        });
        names.push(name.clone());
        name
    }

    /// Looks up a name without storing the result.
    pub(super) async fn resolve(&self, host: &str, port: u16) -> io::Result<Vec<SocketAddr>> {
        let found = self.resolver.resolve(host, port).await;
        addresses(found).map_err(|why| unresolved(host, port, &why))
    }
}

impl Name {
    /// Returns the known addresses, in the order in which to dial them.
    ///
    /// The next caller starts with the next address, unless [`Self::prefer`] names one that
    /// answers. So several dials to a host do not all wait for one silent address.
    pub(super) fn known(&self) -> Vec<SocketAddr> {
        let mut known = Vec::new();
        self.state.send_if_modified(|state| {
            known.clone_from(&state.known);
            if !known.is_empty() {
                state.known.rotate_left(1);
            }
            false
        });
        known
    }

    /// Moves an address that has answered to the front.
    fn prefer(&self, addr: SocketAddr) {
        self.state.send_if_modified(|state| {
            if let Some(at) = state.known.iter().position(|known| *known == addr) {
                state.known[..=at].rotate_right(1);
            }
            false
        });
    }

    /// Moves the address of a new connection to the back, and to the front once its server sends
    /// something. The kernel accepts connections even for a process that hangs.
    pub(super) fn on_trial(self: Arc<Self>, addr: SocketAddr, stream: TcpStream) -> Stream {
        self.state.send_if_modified(|state| {
            state.known.sort_by_key(|known| *known == addr);
            false
        });
        let mut on_trial = Some(self);
        Stream::new(with_read_hook(stream, move |stream, cx, buf| {
            let before = buf.filled().len();
            let read = stream.poll_read(cx, buf);
            if let Some(name) = on_trial.take_if(|_| buf.filled().len() > before) {
                name.prefer(addr);
            }
            read
        }))
    }

    /// Whether an address is known.
    pub(super) fn is_known(&self) -> bool {
        !self.state.borrow().known.is_empty()
    }

    /// Starts a look-up, unless one is in progress, and returns its result. The look-up runs even
    /// if the future is not polled.
    ///
    /// # Cancel safety
    ///
    /// Safe: the look-up continues.
    pub(super) fn look_up(
        self: &Arc<Self>,
    ) -> impl Future<Output = io::Result<Vec<SocketAddr>>> + use<> {
        let before = self.begin();
        let name = self.clone();
        let mut states = self.state.subscribe();
        async move {
            loop {
                {
                    let state = states.borrow_and_update();
                    if state.ended > before {
                        return match &state.failure {
                            None => Ok(state.known.clone()),
                            Some(why) => Err(unresolved(&name.host, name.port, why)),
                        };
                    }
                }
                // The look-up may have run on another runtime that has since been dropped. It is
                // then started again.
                name.begin();
                let _ = states.changed().await;
            }
        }
    }

    /// Starts a look-up, unless one is in progress. Returns how many have finished before it.
    fn begin(self: &Arc<Self>) -> u64 {
        let mut ended = 0;
        let begins = self.state.send_if_modified(|state| {
            ended = state.ended;
            !std::mem::replace(&mut state.in_progress, true)
        });
        if begins {
            let look_up = LookUp {
                name: self.clone(),
                ended: false,
            };
            tokio::spawn(async move {
                let name = &look_up.name;
                let found = name.resolver.resolve(&name.host, name.port).await;
                look_up.end(addresses(found));
            });
        }
        ended
    }
}

/// A look-up in progress.
struct LookUp {
    name: Arc<Name>,
    ended: bool,
}

impl LookUp {
    fn end(mut self, found: Result<Vec<SocketAddr>, String>) {
        self.ended = true;
        let mut before = None;
        let mut is_known = false;
        let failure = found.as_ref().err().cloned();
        self.name.state.send_modify(|state| {
            state.ended += 1;
            state.in_progress = false;
            before = std::mem::replace(&mut state.failure, failure.clone());
            if let Ok(addrs) = found {
                state.renew(addrs);
            }
            is_known = !state.known.is_empty();
        });
        let Name { host, port, .. } = &*self.name;
        match (before, failure) {
            (Some(_), None) => tracing::info!("the name `{host}:{port}` can be looked up again"),
            (None, Some(why)) if is_known => tracing::warn!(
                "cannot look up the name `{host}:{port}`: {why}; its last known addresses are used"
            ),
            (None, Some(why)) => tracing::warn!("cannot look up the name `{host}:{port}`: {why}"),
            _ => {}
        }
    }
}

impl Drop for LookUp {
    fn drop(&mut self) {
        if !self.ended {
            self.name
                .state
                .send_if_modified(|state| std::mem::take(&mut state.in_progress));
        }
    }
}

impl State {
    /// Stores the addresses of a look-up. Known ones stay in front, in their order.
    fn renew(&mut self, mut addrs: Vec<SocketAddr>) {
        let position = |addr: &SocketAddr| {
            let at = self.known.iter().position(|known| known == addr);
            at.unwrap_or(usize::MAX)
        };
        addrs.sort_by_key(position);
        self.known = addrs;
    }
}

/// Returns the addresses that a look-up found, or why it found none.
fn addresses(found: io::Result<Vec<SocketAddr>>) -> Result<Vec<SocketAddr>, String> {
    let found = found.map_err(|error| error.to_string())?;
    if found.is_empty() {
        return Err("it stands for no address".to_owned());
    }
    let mut addrs = Vec::new();
    for addr in interleaved(found) {
        if !addrs.contains(&addr) && addrs.len() < MAX_ADDRESSES {
            addrs.push(addr);
        }
    }
    Ok(addrs)
}

/// Alternates between the two families of addresses, as RFC 8305 recommends. If one family does not
/// work, the second address is of the other one.
fn interleaved(addrs: Vec<SocketAddr>) -> Vec<SocketAddr> {
    let first_is_v4 = addrs.first().is_some_and(SocketAddr::is_ipv4);
    let (same, other): (Vec<_>, Vec<_>) = addrs
        .into_iter()
        .partition(|addr| addr.is_ipv4() == first_is_v4);
    let mut next = same.into_iter();
    let mut after = other.into_iter();
    let mut in_turn = Vec::new();
    while let Some(addr) = next.next() {
        in_turn.push(addr);
        std::mem::swap(&mut next, &mut after);
    }
    in_turn.extend(after);
    in_turn
}

fn unresolved(host: &str, port: u16, why: &str) -> io::Error {
    io::Error::new(
        io::ErrorKind::AddrNotAvailable,
        format!("cannot look up the name `{host}:{port}`: {why}"),
    )
}

#[cfg(test)]
mod tests;
