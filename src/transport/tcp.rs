//! TCP connections to all addresses of a host name.
//!
//! A connection to a local port without a listener can connect to itself, if the kernel happens to
//! choose that port as its source. It counts as refused.

#[cfg(test)]
mod tests;

use std::io;
use std::net::{Ipv4Addr, Ipv6Addr, SocketAddr, SocketAddrV6};
use std::sync::Arc;
use std::task::{Context, Poll, ready};

use rustix::io::Errno;
use socket2::{SockRef, TcpKeepalive};
use tokio::net::{TcpListener, TcpSocket, TcpStream};

use super::addr::{Host, host_and_port};
use super::connect_hook::report_refusal;
use super::names::{Name, Names};
use super::race::race;
use super::{Accept, Addr, Listener, Stream};
use crate::config::{
    KEEPALIVE_IDLE, KEEPALIVE_INTERVAL, KEEPALIVE_PROBES, SMALL_SEGMENT_BYTES, TCP_USER_TIMEOUT,
};
use crate::platform;

/// How many connections the kernel queues before they are accepted, up to its own limit. A fleet
/// connects at once, and each dropped attempt costs its client a second.
const BACKLOG: u32 = 16_384;

/// How many free ports are tried to find one that is free at all addresses of a host.
const PORTS_TRIED: usize = 16;

/// The target of a dial.
enum Target {
    Address(SocketAddr),
    Name(Arc<Name>),
}

fn target(names: &Names, host_port: &str) -> io::Result<Target> {
    let (host, port) = parse(host_port)?;
    Ok(match host {
        Host::Name(host) => Target::Name(names.name(host, port)),
        host => Target::Address(socket_addr(host, port)?),
    })
}

fn parse(host_port: &str) -> io::Result<(Host<'_>, u16)> {
    host_and_port(host_port).map_err(|error| io::Error::new(io::ErrorKind::InvalidInput, error))
}

/// Returns the address of a host that is not a name.
fn socket_addr(host: Host<'_>, port: u16) -> io::Result<SocketAddr> {
    match host {
        Host::V4(ip) => Ok((ip, port).into()),
        Host::V6(ip, zone) => {
            let scope = zone.map_or(Ok(0), scope)?;
            Ok(SocketAddrV6::new(ip, port, 0, scope).into())
        }
        Host::Name(name) => Err(io::Error::new(io::ErrorKind::InvalidInput, name)),
    }
}

/// Returns the number of a network interface, from its name or number.
fn scope(zone: &str) -> io::Result<u32> {
    platform::interface_index(zone).or_else(|error| {
        if platform::is_exhausted(&error) {
            return Err(error);
        }
        zone.parse().map_err(|_| {
            io::Error::new(
                io::ErrorKind::AddrNotAvailable,
                format!("this machine has no interface `{zone}`"),
            )
        })
    })
}

pub(super) async fn locate(names: &Names, host_port: &str) -> io::Result<()> {
    let Target::Name(name) = target(names, host_port)? else {
        return Ok(());
    };
    let looked_up = name.look_up();
    if name.is_known() {
        return Ok(());
    }
    looked_up.await.map(|_| ())
}

/// Returns the current addresses of a host name; none if the host is not a name.
pub(super) async fn resolve(names: &Names, host_port: &str) -> io::Result<Vec<SocketAddr>> {
    match parse(host_port)? {
        (Host::Name(name), port) => names.resolve(name, port).await,
        _ => Ok(Vec::new()),
    }
}

/// The size of a connection's segments.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Segments {
    Usual,
    /// At most [`SMALL_SEGMENT_BYTES`], in both directions if [`platform::NEGOTIATES_SEGMENTS`].
    Small,
}

pub(super) async fn connect(
    names: &Names,
    host_port: &str,
    segments: Segments,
) -> io::Result<Stream> {
    let connect_to = |addr| connect_to(addr, segments);
    match target(names, host_port)? {
        Target::Address(addr) => connect_to(addr).await.map(Stream::new),
        Target::Name(name) => {
            let (addr, stream) = race(name.known(), name.look_up(), connect_to).await?;
            Ok(name.on_trial(addr, stream))
        }
    }
}

async fn connect_to(addr: SocketAddr, segments: Segments) -> io::Result<TcpStream> {
    let socket = match addr {
        SocketAddr::V4(_) => TcpSocket::new_v4()?,
        SocketAddr::V6(_) => TcpSocket::new_v6()?,
    };
    let is_small = segments == Segments::Small;
    if is_small && platform::NEGOTIATES_SEGMENTS {
        platform::limit_segments(&SockRef::from(&socket), SMALL_SEGMENT_BYTES)?;
    }
    let stream = socket.connect(addr).await.inspect_err(report_refusal)?;
    if is_small && !platform::NEGOTIATES_SEGMENTS {
        platform::limit_segments(&SockRef::from(&stream), SMALL_SEGMENT_BYTES).map_err(as_reset)?;
    }
    set_options(&stream).map_err(as_reset)?;
    refuse_self_connection(stream)
}

/// Sets `TCP_NODELAY`, and enables keepalive. A host that vanishes sends nothing, so without a
/// timer its connections would stay open for ever.
fn set_options(stream: &TcpStream) -> io::Result<()> {
    stream.set_nodelay(true)?;
    let keepalive = TcpKeepalive::new()
        .with_time(KEEPALIVE_IDLE)
        .with_interval(KEEPALIVE_INTERVAL)
        .with_retries(KEEPALIVE_PROBES);
    SockRef::from(stream).set_tcp_keepalive(&keepalive)?;
    platform::set_user_timeout(stream, TCP_USER_TIMEOUT)
}

/// Translates an error of `setsockopt`, which on macOS is `EINVAL` once the connection was reset.
fn as_reset(error: io::Error) -> io::Error {
    match Errno::from_io_error(&error) {
        Some(Errno::INVAL) => io::Error::new(io::ErrorKind::ConnectionReset, error),
        _ => error,
    }
}

fn refuse_self_connection(stream: TcpStream) -> io::Result<TcpStream> {
    if stream.local_addr()? == stream.peer_addr()? {
        return Err(io::Error::new(
            io::ErrorKind::ConnectionRefused,
            "connection refused: the socket connected to itself",
        ));
    }
    Ok(stream)
}

/// Listens on one port at all addresses of a host.
///
/// Skips addresses that this machine does not have, such as `::1` without IPv6. An address in use
/// is an error. Without IPv6, `[::]` is `0.0.0.0`.
pub(super) async fn listen(names: &Names, host_port: &str) -> io::Result<Listener> {
    let (host, port) = parse(host_port)?;
    let addrs = match host {
        Host::Name(name) => names.resolve(name, port).await?,
        host => vec![socket_addr(host, port)?],
    };
    for _ in 1..PORTS_TRIED {
        match bind_all(host_port, &addrs) {
            // The port that the kernel chose for one address may be in use at the next address, so
            // another port is tried.
            Err(error) if port == 0 && error.kind() == io::ErrorKind::AddrInUse => {}
            bound => return bound.map(Listener::new),
        }
    }
    bind_all(host_port, &addrs).map(Listener::new)
}

fn bind_all(host_port: &str, addrs: &[SocketAddr]) -> io::Result<Incoming> {
    let mut listeners = Vec::<TcpListener>::new();
    let mut port = None;
    let mut absent = None;
    for addr in addrs {
        let mut addr = *addr;
        addr.set_port(port.unwrap_or_else(|| addr.port()));
        match bind(addr).or_else(|error| bind(without_ipv6(addr, error)?)) {
            Ok(listener) => {
                port = Some(listener.local_addr()?.port());
                listeners.push(listener);
            }
            Err(error) if is_absent(&error) => absent = Some(error),
            Err(error) => return Err(error),
        }
    }
    let local_addr = match (&listeners[..], port) {
        ([only], _) => only.local_addr()?.into(),
        (_, Some(port)) => {
            let host = host_port
                .rsplit_once(':')
                .map_or(host_port, |(host, _)| host);
            Addr::Tcp(format!("{host}:{port}"))
        }
        (_, None) => {
            return Err(absent.unwrap_or_else(|| io::ErrorKind::AddrNotAvailable.into()));
        }
    };
    Ok(Incoming {
        listeners,
        next: 0,
        local_addr,
    })
}

/// Returns the address to bind instead of `[::]` on a kernel without IPv6, and else the error.
fn without_ipv6(addr: SocketAddr, error: io::Error) -> io::Result<SocketAddr> {
    if addr.ip() == Ipv6Addr::UNSPECIFIED && is_absent(&error) {
        return Ok((Ipv4Addr::UNSPECIFIED, addr.port()).into());
    }
    Err(error)
}

/// Whether an address cannot be bound because this machine does not have it.
fn is_absent(error: &io::Error) -> bool {
    matches!(
        Errno::from_io_error(error),
        Some(Errno::ADDRNOTAVAIL | Errno::AFNOSUPPORT)
    )
}

fn bind(addr: SocketAddr) -> io::Result<TcpListener> {
    let socket = match addr {
        SocketAddr::V4(_) => TcpSocket::new_v4()?,
        SocketAddr::V6(_) => TcpSocket::new_v6()?,
    };
    if addr.ip() == Ipv6Addr::UNSPECIFIED {
        // Whether `[::]` also accepts IPv4 depends on a system setting, so it is set explicitly.
        // The error is ignored, because OpenBSD refuses to change the option.
        let _ = SockRef::from(&socket).set_only_v6(false);
    }
    socket.set_reuseaddr(platform::NEEDS_REUSEADDR)?;
    socket.bind(addr)?;
    socket.listen(BACKLOG)
}

/// The sockets of one listener.
struct Incoming {
    listeners: Vec<TcpListener>,
    /// The listener to ask first, which rotates so that none starves the others.
    next: usize,
    local_addr: Addr,
}

impl Incoming {
    fn poll_stream(&mut self, cx: &mut Context<'_>) -> Poll<io::Result<(TcpStream, SocketAddr)>> {
        for _ in 0..self.listeners.len() {
            let at = self.next;
            self.next = (at + 1) % self.listeners.len();
            let accepted = skip_resets(|| {
                let (stream, from) = ready!(self.listeners[at].poll_accept(cx))?;
                set_options(&stream).map_err(as_reset)?;
                Poll::Ready(Ok((stream, unmapped(from))))
            });
            if accepted.is_ready() {
                return accepted;
            }
        }
        Poll::Pending
    }
}

/// Accepts the next connection that has not ended in the backlog. An error would pause the
/// listener.
fn skip_resets<T>(mut accept: impl FnMut() -> Poll<io::Result<T>>) -> Poll<io::Result<T>> {
    use io::ErrorKind::{ConnectionAborted, ConnectionReset};
    loop {
        match ready!(accept()) {
            Err(error) if matches!(error.kind(), ConnectionAborted | ConnectionReset) => {}
            accepted => return Poll::Ready(accepted),
        }
    }
}

/// Returns the IPv4 address of a client that a listener at `[::]` sees as `::ffff:a.b.c.d`.
fn unmapped(mut addr: SocketAddr) -> SocketAddr {
    addr.set_ip(addr.ip().to_canonical());
    addr
}

/// Whether a connection comes from another host. A host connects to an address of its own from that
/// same address, or from a loopback address.
fn is_remote(from: SocketAddr, to: SocketAddr) -> bool {
    !from.ip().is_loopback() && from.ip() != unmapped(to).ip()
}

impl Accept for Incoming {
    fn poll_accept(&mut self, cx: &mut Context<'_>) -> Poll<io::Result<(Stream, String)>> {
        let (stream, from) = ready!(self.poll_stream(cx))?;
        let is_remote = stream.local_addr().is_ok_and(|to| is_remote(from, to));
        let mut stream = Stream::new(stream);
        stream.is_remote = is_remote;
        Poll::Ready(Ok((stream, from.to_string())))
    }

    fn local_addr(&self) -> Addr {
        self.local_addr.clone()
    }
}
