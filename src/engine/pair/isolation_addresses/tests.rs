use std::net::SocketAddr;
use std::sync::Mutex;
use std::sync::atomic::{AtomicUsize, Ordering};

use tokio::io::AsyncReadExt as _;
use tokio::net::TcpListener;
use tokio::sync::mpsc;

use super::*;
use crate::testkit::Reserved;
use crate::transport::{BoxFuture, Listener, Resolve, Stream, SystemNetwork};

const PEER_TIMEOUT: Duration = Duration::from_millis(900);

/// A network on which `memory:N` refuses a dial after N ms, and which loses the first dials.
#[derive(Debug, Default)]
struct Distant {
    lost: usize,
    dials: AtomicUsize,
}

impl Network for Distant {
    fn connect<'a>(&'a self, addr: &'a Addr) -> BoxFuture<'a, io::Result<Stream>> {
        Box::pin(async move {
            let Addr::Memory(millis) = addr else {
                return Err(io::ErrorKind::HostUnreachable.into());
            };
            if self.dials.fetch_add(1, Ordering::Relaxed) < self.lost {
                pending::<()>().await;
            }
            sleep(Duration::from_millis(millis.parse().unwrap())).await;
            Err(io::ErrorKind::ConnectionRefused.into())
        })
    }

    fn listen<'a>(&'a self, _: &'a Addr) -> BoxFuture<'a, io::Result<Listener>> {
        unreachable!("nothing listens")
    }
}

fn addresses(list: &[&str], peer: &str, network: Arc<dyn Network>) -> IsolationAddresses {
    let list = list.iter().map(|it| it.parse().unwrap()).collect();
    IsolationAddresses::new(list, peer.parse().ok(), network, PEER_TIMEOUT)
}

#[tokio::test(start_paused = true)]
async fn one_timely_answer_of_an_address_or_the_peers_host_suffices_for_a_round() {
    for (list, peer, lost, expected) in [
        (&["memory:290"][..], "", 0, 3),
        (&["memory:310"], "", 0, 0),
        (&["no-route:9"], "", 0, 0),
        (&["no-route:9", "memory:9999", "memory:5"], "", 0, 3),
        (&["memory:9999"], "memory:5", 0, 3),
        (&["memory:5"], "", 2, 3),
    ] {
        let network = Arc::new(Distant {
            lost,
            ..Distant::default()
        });
        let addresses = addresses(list, peer, network);
        let (inbox, answers) = mpsc::channel(8);
        let begun = Instant::now();
        addresses
            .dial_rounds(ProbeId(0), begun, &PeerInbox(inbox))
            .await;
        assert_eq!(answers.len(), expected, "{list:?} and `{peer}`");
        assert!(
            begun.elapsed() >= PEER_TIMEOUT * 2 / 3,
            "the rounds are spread"
        );
    }
}

#[tokio::test(start_paused = true)]
async fn a_running_server_tries_its_address_once_a_minute() {
    let network = Arc::new(Distant::default());
    let addresses = addresses(&["memory:5", "no-route:9"], "memory:1", network.clone());
    let _ = timeout(Duration::from_secs(570), addresses.monitor()).await;
    assert_eq!(network.dials.load(Ordering::Relaxed), 10);
    let status = addresses.status();
    assert!(
        status
            .iter()
            .map(|it| it.problem.is_none())
            .eq([true, false])
    );
}

#[tokio::test(start_paused = true)]
async fn a_check_reports_an_address_only_after_two_silent_rounds() {
    for (lost, problem) in [(3, None), (6, Some("timed out after 300 ms"))] {
        let network = Arc::new(Distant {
            lost,
            ..Distant::default()
        });
        let checked = addresses(&["memory:5"], "", network).check().await;
        assert_eq!(checked[0].problem.as_deref(), problem);
    }
}

#[tokio::test]
async fn an_address_that_listens_gets_no_byte() {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap().to_string();
    let addresses = addresses(&[&address], "", Arc::new(SystemNetwork::default()));
    assert_eq!(addresses.check().await[0].problem, None);
    let (mut stream, _) = listener.accept().await.unwrap();
    assert_eq!(stream.read(&mut [0]).await.unwrap(), 0);
}

/// Answers once, like a name server on the host that is then lost.
#[derive(Debug)]
struct Once(Mutex<Option<SocketAddr>>);

impl Resolve for Once {
    fn resolve<'a>(&'a self, _: &'a str, _: u16) -> BoxFuture<'a, io::Result<Vec<SocketAddr>>> {
        match self.0.lock().unwrap().take() {
            Some(found) => Box::pin(async move { Ok(vec![found]) }),
            None => Box::pin(pending()),
        }
    }
}

#[tokio::test]
async fn a_closed_port_answers_at_its_last_known_address_while_the_resolver_hangs() {
    let closed = Reserved::tcp().unwrap();
    let resolver = Once(Mutex::new(closed.addr().to_string().parse().ok()));
    let network = Arc::new(SystemNetwork::with_resolver(resolver));
    let checked = addresses(&["router:9"], "", network).check().await;
    assert_eq!(checked[0].problem, None);
}

/// Answers after so many seconds, like a resolver whose first nameservers are down.
#[derive(Debug)]
struct Slow(u64);

impl Network for Slow {
    fn connect<'a>(&'a self, _: &'a Addr) -> BoxFuture<'a, io::Result<Stream>> {
        Box::pin(async { Err(io::ErrorKind::ConnectionRefused.into()) })
    }

    fn locate<'a>(&'a self, _: &'a Addr) -> BoxFuture<'a, io::Result<()>> {
        Box::pin(sleep(Duration::from_secs(self.0)).map(Ok))
    }

    fn listen<'a>(&'a self, _: &'a Addr) -> BoxFuture<'a, io::Result<Listener>> {
        unreachable!("nothing listens")
    }
}

#[tokio::test(start_paused = true)]
async fn a_check_outwaits_nameservers_that_are_down_but_not_a_resolver_that_hangs() {
    for (seconds, is_silent) in [(6, false), (26, false), (31, true)] {
        let addresses = addresses(&["router:9"], "", Arc::new(Slow(seconds)));
        assert!(addresses.are_silent(), "none has answered yet");
        let _ = timeout(Duration::from_secs(40), addresses.monitor()).await;
        assert_eq!(addresses.status().len(), 1);
        assert_eq!(addresses.are_silent(), is_silent, "{seconds}");
    }
    assert!(!IsolationAddresses::none().are_silent());
}

#[tokio::test(start_paused = true)]
async fn a_person_waits_five_seconds_for_a_resolver() {
    let begun = Instant::now();
    let addresses = addresses(&["router:9"], "", Arc::new(Slow(6)));
    assert!(addresses.check_thoroughly().await[0].problem.is_some());
    assert_eq!(begun.elapsed().as_secs(), 5);
}
