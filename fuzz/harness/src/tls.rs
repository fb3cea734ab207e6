//! Sends the input to a server with TLS, and reads it as what a client without a certificate sends.

use std::io;
use std::sync::{Arc, LazyLock, Mutex};
use std::task::{Context, Poll};

use futures::FutureExt as _;
use futures::future::BoxFuture;
use lockservice::internals::rpc::greet;
use lockservice::internals::transport::AccessToken;
use lockservice::transport::{Accept, Addr, Listener, Network, Stream, Tls, TlsFiles};
use rcgen::{CertificateParams, KeyPair};
use tokio::sync::mpsc::{Receiver, Sender, channel};

/// The first byte of every TLS connection.
const HANDSHAKE: u8 = 0x16;

/// A server, and where to put the connections that it accepts.
struct Server {
    connections: Sender<Stream>,
    listener: Listener,
}

static SERVER: LazyLock<Mutex<Server>> = LazyLock::new(|| {
    let (connections, accepted) = channel(1);
    let network = Source(Mutex::new(Some(accepted)));
    let network = tls().over(Arc::new(network));
    let address = "localhost:1".parse().expect("an address");
    let listener = network.listen(&address).now_or_never();
    let listener = listener.expect("it waits for nothing").expect("it listens");
    Mutex::new(Server {
        connections,
        listener,
    })
});

/// Checks that a TLS server accepts the same prefaces as a server without TLS, unless the input
/// begins a handshake. Also checks that an access token consumes exactly its stated length.
pub fn tls_server(data: &[u8]) {
    let mut builder = tokio::runtime::Builder::new_current_thread();
    let runtime = builder.enable_time().build().expect("a runtime");
    runtime.block_on(async {
        let accepted = {
            let mut server = SERVER.lock().expect("no panic");
            let sent = server.connections.try_send(says(data));
            sent.expect("it accepts each");
            let accepted = server.listener.accept().now_or_never();
            accepted.expect("it is there").expect("a connection").0
        };
        let encrypted = is_greeted(accepted).await;
        if data.first() == Some(&HANDSHAKE) {
            assert!(!encrypted, "nobody guesses a certificate");
        } else {
            assert_eq!(encrypted, is_greeted(says(data)).await);
        }

        let mut rest = data;
        let token = AccessToken::receive(&mut rest).await;
        let length = data.get(1).map(|length| usize::from(*length));
        let is_whole = |length: usize| length >= 16 && data.len() >= length + 2;
        let is_token = data.first() == Some(&1) && length.is_some_and(is_whole);
        assert_eq!(token.is_ok(), is_token);
        if is_token {
            assert_eq!(Some(data.len() - rest.len() - 2), length);
        }
    });
}

/// Returns a connection on which the input arrives.
fn says(data: &[u8]) -> Stream {
    Stream::new(tokio::io::join(io::Cursor::new(data.to_vec()), Vec::new()))
}

async fn is_greeted(mut stream: Stream) -> bool {
    greet(&mut stream).await.is_ok()
}

/// Returns a TLS configuration with a self-signed certificate.
fn tls() -> Tls {
    let dir = tempfile::tempdir().expect("a directory");
    let file = |name: &str, text: String| {
        let path = dir.path().join(name);
        std::fs::write(&path, text).expect("a file");
        std::fs::set_permissions(&path, std::os::unix::fs::PermissionsExt::from_mode(0o600))
            .expect("it is ours");
        path
    };
    let key = KeyPair::generate().expect("a key");
    let params = CertificateParams::new(["localhost".to_owned()]).expect("a name");
    let cert = params.self_signed(&key).expect("a certificate").pem();
    let cert = file("cert", cert);
    let key = file("key", key.serialize_pem());
    Tls::new(TlsFiles::new(&cert, key, &cert)).expect("good files")
}

/// A network with one listener.
#[derive(Debug)]
struct Source(Mutex<Option<Receiver<Stream>>>);

impl Network for Source {
    fn connect<'a>(&'a self, _: &'a Addr) -> BoxFuture<'a, io::Result<Stream>> {
        std::future::ready(Err(io::ErrorKind::Unsupported.into())).boxed()
    }

    fn listen<'a>(&'a self, _: &'a Addr) -> BoxFuture<'a, io::Result<Listener>> {
        let accepted = self.0.lock().expect("no panic").take();
        let accepted = accepted.ok_or_else(|| io::ErrorKind::AddrInUse.into());
        std::future::ready(accepted.map(|accepted| Listener::new(Accepted(accepted)))).boxed()
    }
}

struct Accepted(Receiver<Stream>);

impl Accept for Accepted {
    fn poll_accept(&mut self, cx: &mut Context<'_>) -> Poll<io::Result<(Stream, String)>> {
        let accepted = self.0.poll_recv(cx);
        accepted.map(|stream| Ok((stream.expect("it is never closed"), "the fuzzer".to_owned())))
    }

    fn local_addr(&self) -> Addr {
        "localhost:1".parse().expect("an address")
    }
}
