use std::future::poll_fn;

use rustix::net::sockopt;

use super::*;

#[tokio::test]
async fn small_segments_apply_to_the_dialer_and_on_linux_to_both_sides() {
    let listener = TcpListener::bind("127.0.0.1:0").await.expect("a port");
    let addr = listener.local_addr().expect("bound");
    let (near, far) = tokio::join!(connect_to(addr, Segments::Small), listener.accept());
    let near = near.expect("it listens");
    let (far, _) = far.expect("one comes");
    let far = cfg!(target_os = "linux").then_some(far);
    for stream in [near].into_iter().chain(far) {
        let mss = SockRef::from(&stream).tcp_mss().expect("it is TCP");
        assert!(mss <= SMALL_SEGMENT_BYTES, "{mss}");
    }
}

#[tokio::test]
#[cfg_attr(not(target_os = "linux"), ignore = "needs a self-connection")]
async fn a_connection_to_itself_counts_as_refused() {
    let socket = TcpSocket::new_v4().expect("a socket");
    socket
        .bind("127.0.0.1:0".parse().expect("an address"))
        .expect("a free port");
    let own = socket.local_addr().expect("an address");
    let stream = socket.connect(own).await.expect("it meets itself");
    let error = refuse_self_connection(stream).expect_err("nobody listens");
    assert_eq!(error.kind(), io::ErrorKind::ConnectionRefused);
}

/// Returns both ends of a connection to `host_port`.
async fn both_ends(host_port: &str) -> [TcpStream; 2] {
    let addrs = [host_port.parse().expect("an address")];
    let mut incoming = bind_all(host_port, &addrs).expect("a free port");
    let addr = incoming.listeners[0].local_addr().expect("an address");
    let dialed = connect_to(addr, Segments::Usual).await.expect("connected");
    let accepted = poll_fn(|cx| incoming.poll_stream(cx)).await;
    [dialed, accepted.expect("accepted").0]
}

#[tokio::test]
async fn both_ends_send_without_delay() {
    for end in both_ends("127.0.0.1:0").await {
        assert!(end.nodelay().expect("an option"));
    }
}

#[tokio::test]
async fn both_ends_notice_when_the_other_host_has_vanished() {
    for end in both_ends("127.0.0.1:0").await {
        assert_eq!(sockopt::socket_keepalive(&end), Ok(true));
        assert_eq!(sockopt::tcp_keepidle(&end), Ok(KEEPALIVE_IDLE));
        assert_eq!(sockopt::tcp_keepintvl(&end), Ok(KEEPALIVE_INTERVAL));
        assert_eq!(sockopt::tcp_keepcnt(&end), Ok(KEEPALIVE_PROBES));
        #[cfg(target_os = "linux")]
        assert_eq!(sockopt::tcp_user_timeout(&end), Ok(20_000));
    }
}

#[test]
fn a_connection_that_ended_in_the_backlog_is_no_error_of_the_listener() {
    let mut results = [
        Err(as_reset(Errno::INVAL.into())),
        Err(as_reset(Errno::CONNRESET.into())),
        Err(Errno::CONNABORTED.into()),
        Ok(()),
        Err(as_reset(Errno::MFILE.into())),
    ]
    .into_iter();
    let mut accept = || {
        let accepted = skip_resets(|| results.next().map_or(Poll::Pending, Poll::Ready));
        accepted.map_err(|error| Errno::from_io_error(&error))
    };
    assert_eq!(accept(), Poll::Ready(Ok(())));
    assert_eq!(accept(), Poll::Ready(Err(Some(Errno::MFILE))));
    assert_eq!(accept(), Poll::Pending);
}

#[tokio::test]
async fn a_listener_at_every_ipv6_address_knows_an_ipv4_client_by_its_own_address() {
    let any = "[::]:0";
    let mut incoming = bind_all(any, &[any.parse().expect("an address")]).expect("a free port");
    let bound = incoming.listeners[0].local_addr().expect("an address");
    let dialed = connect_to((Ipv4Addr::LOCALHOST, bound.port()).into(), Segments::Usual);
    let dialed = dialed.await.expect("it listens");
    let accepted = poll_fn(|cx| incoming.poll_stream(cx)).await;
    assert_eq!(accepted.ok().map(|it| it.1), dialed.local_addr().ok());
}

#[test]
fn only_the_ipv6_wildcard_falls_back_to_ipv4_and_only_without_ipv6() {
    for (addr, errno, expected) in [
        ("[::]:5100", Errno::AFNOSUPPORT, Some("0.0.0.0:5100")),
        ("[::]:5100", Errno::ADDRINUSE, None),
        ("[::1]:5100", Errno::AFNOSUPPORT, None),
    ] {
        let instead = without_ipv6(addr.parse().expect("an address"), errno.into());
        assert_eq!(instead.ok().map(|it| it.to_string()).as_deref(), expected);
    }
}

/// Two addresses of this machine, and a documentation address, which it does not have.
fn addrs(port: u16) -> [SocketAddr; 3] {
    [[127, 0, 0, 1], [192, 0, 2, 1], [127, 0, 0, 2]].map(|ip| (ip, port).into())
}

#[tokio::test]
#[cfg_attr(not(target_os = "linux"), ignore = "needs 127.0.0.2")]
async fn a_listener_uses_every_address_of_its_host_that_this_machine_has() {
    let mut incoming = bind_all("it.test:0", &addrs(0)).expect("a free port");
    let Addr::Tcp(named) = incoming.local_addr() else {
        panic!("it is TCP")
    };
    let port = named.strip_prefix("it.test:").expect("the host").parse();
    let port: u16 = port.expect("the port");
    assert_ne!(port, 0);
    for addr in [addrs(port)[0], addrs(port)[2]] {
        let dialed = connect_to(addr, Segments::Usual).await.expect("it listens");
        let (_, from) = poll_fn(|cx| incoming.poll_stream(cx))
            .await
            .expect("accepted");
        assert_eq!(from, dialed.local_addr().expect("an address"));
    }
    let elsewhere = bind_all("it.test:0", &addrs(0)[1..2])
        .err()
        .expect("not its own");
    assert_eq!(elsewhere.kind(), io::ErrorKind::AddrNotAvailable);
}

#[tokio::test]
#[cfg_attr(not(target_os = "linux"), ignore = "needs 127.0.0.2")]
async fn an_address_in_use_is_an_error() {
    let taken = bind(addrs(0)[2]).expect("a free port");
    let port = taken.local_addr().expect("an address").port();
    let error = bind_all("it.test:1", &addrs(port)).err().expect("in use");
    assert_eq!(error.kind(), io::ErrorKind::AddrInUse);
}

#[test]
fn an_interface_has_a_name_and_a_number() {
    let scope_of = |text: &str| {
        let (host, port) = host_and_port(text).expect("an address");
        match socket_addr(host, port) {
            Ok(SocketAddr::V6(addr)) => Ok(addr.scope_id()),
            Ok(SocketAddr::V4(addr)) => panic!("{addr}"),
            Err(error) => Err(error.to_string()),
        }
    };
    let lo = scope_of("[::1%lo]:5100").or_else(|_| scope_of("[::1%lo0]:5100"));
    let lo = lo.expect("every machine has it");
    assert_ne!(lo, 0);
    assert_eq!(scope_of(&format!("[fe80::1%{lo}]:5100")), Ok(lo));
    assert_eq!(scope_of("[::1]:5100"), Ok(0));
    let error = scope_of("[fe80::1%nowhere]:5100").expect_err("no interface");
    assert!(error.contains("no interface `nowhere`"), "{error}");
}

#[test]
fn only_a_connection_from_another_host_is_remote() {
    for (from, to, expected) in [
        ("192.0.2.1:1", "192.0.2.2:2", true),
        ("192.0.2.2:1", "192.0.2.2:2", false),
        ("192.0.2.2:1", "[::ffff:192.0.2.2]:2", false),
        ("127.0.0.1:1", "127.0.0.2:2", false),
    ] {
        let [from, to] = [from, to].map(|it| it.parse().expect("an address"));
        assert_eq!(is_remote(from, to), expected, "{from} to {to}");
    }
}
