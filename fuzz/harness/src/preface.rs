//! Reads the input as a preface, as a server and as a dialer.

use std::io;
use std::sync::Mutex;

use futures::FutureExt as _;
use futures::future::BoxFuture;
use lockservice::clerk::{DialError, Versions};
use lockservice::internals::rpc::{GreetError, Purpose, dial, greet};
use lockservice::transport::{Addr, Listener, Network, Stream};
use lockservice::types::ServerId;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _, DuplexStream, duplex};

const MAGIC: &[u8] = b"lockserv";

/// How many bytes arrive at a time.
const PIECE: usize = 5;

/// Checks that a good preface is accepted, and a bad one refused as documented.
///
/// Version 0 stands for the versions of this release, so that the corpus does not age.
pub fn preface(data: &[u8]) {
    let Versions { oldest, newest } = Versions::OURS;
    let [mut dialer, mut server] = [data.to_vec(), data.to_vec()];
    if data.starts_with(b"lockserv\0\0") {
        dialer.splice(8..10, [newest, oldest].map(u16::to_be_bytes).concat());
        server.splice(8..10, newest.to_be_bytes());
    }
    super::block_on(async {
        as_server(&dialer).await;
        as_dialer(&server).await;
    });
}

async fn as_server(data: &[u8]) {
    let (far, near) = duplex(PIECE);
    let mut stream = Stream::new(near);
    let (greeted, told) = tokio::join!(
        async {
            let greeted = greet(&mut stream).await;
            drop(stream);
            greeted
        },
        talk(far, data)
    );
    let known = versions_of(data);
    let purpose = match greeted {
        Ok(greeted) => greeted,
        Err(GreetError::Stranger) => {
            assert!(!MAGIC.starts_with(&data[..data.len().min(MAGIC.len())]));
            assert!(told.starts_with(b"This is a lock server"));
            return;
        }
        Err(GreetError::Version { theirs }) => {
            assert!(known.is_some_and(|(versions, _)| versions == theirs && !is_common(theirs)));
            let oldest = Versions::OURS.oldest.to_be_bytes();
            assert!(told.starts_with(MAGIC) && told.ends_with(&[&[1], &oldest[..]].concat()));
            return;
        }
        Err(GreetError::Malformed) => {
            let (versions, rest) = known.expect("its versions");
            let is_index = |byte: u8| ServerId::try_from(byte).is_ok();
            let is_valid = matches!(rest, [0 | 2 | 3, 0, ..])
                || matches!(rest, [1, index, ..] if is_index(*index));
            return assert!(is_common(versions) && !is_valid);
        }
        Err(_) => return assert!(data.len() < 30, "only a short preface can break off"),
    };
    let (theirs, rest) = known.expect("its versions");
    let version = theirs.newest.min(Versions::OURS.newest).to_be_bytes();
    assert!(is_common(theirs) && told == [MAGIC, &version].concat());
    match purpose {
        Purpose::Client | Purpose::Operator => assert!(rest.len() >= 10 && rest[..2] == [0, 0]),
        Purpose::Peer { from, servers, run } => {
            assert_eq!(rest[..2], [1, from.into()]);
            assert_eq!(servers.0.to_be_bytes(), rest[2..10]);
            assert_eq!(run.0.to_be_bytes(), rest[10..18]);
        }
        Purpose::Member { from, to, cluster } => {
            assert_eq!(rest[..2], [2, 0]);
            assert_eq!(cluster.0.to_be_bytes(), rest[2..10]);
            let ids = [from, to].map(|id| id.0.to_be_bytes()).concat();
            assert_eq!(ids, rest[10..18]);
        }
        Purpose::Administration => assert!(rest.len() >= 10 && rest[..2] == [3, 0]),
    }
}

/// Returns the versions that a dialer names, and what follows them.
fn versions_of(data: &[u8]) -> Option<(Versions, &[u8])> {
    let (newest, rest) = data.strip_prefix(MAGIC)?.split_first_chunk()?;
    let newest = u16::from_be_bytes(*newest);
    if newest <= 11 {
        let oldest = newest;
        return Some((Versions { oldest, newest }, rest));
    }
    let (oldest, rest) = rest.split_first_chunk()?;
    let oldest = u16::from_be_bytes(*oldest);
    Some((Versions { oldest, newest }, rest))
}

/// Whether this release speaks one of the versions.
fn is_common(theirs: Versions) -> bool {
    let mut ours = Versions::OURS.oldest..=Versions::OURS.newest;
    ours.any(|version| (theirs.oldest..=theirs.newest).contains(&version))
}

/// Sends `data`, and returns everything that is sent back.
async fn talk(stream: DuplexStream, data: &[u8]) -> Vec<u8> {
    let (mut from, mut to) = tokio::io::split(stream);
    let mut told = Vec::new();
    let say = async {
        // The write fails if the other side stops reading early, which is no bug.
        let _ = to.write_all(data).await;
        let _ = to.shutdown().await;
    };
    let hear = async { drop(from.read_to_end(&mut told).await) };
    tokio::join!(say, hear);
    told
}

async fn as_dialer(data: &[u8]) {
    let (far, near) = duplex(PIECE);
    let network = OneServer(Mutex::new(Some(near)));
    let anywhere = Addr::Memory("it".to_owned());
    let dialled = dial(&network, &anywhere, Purpose::Client);
    let dialled = dialled.map(|dialled| dialled.map(drop));
    let (dialled, asked) = tokio::join!(dialled, talk(far, data));
    assert!(asked.is_empty() || MAGIC.starts_with(&asked[..asked.len().min(MAGIC.len())]));
    let version_and_verdict = data.strip_prefix(MAGIC);
    match dialled {
        Ok(()) => {
            let welcome = version_and_verdict.expect("the magic");
            let version = u16::from_be_bytes([welcome[0], welcome[1]]);
            let ours = Versions::OURS.oldest..=Versions::OURS.newest;
            assert!(ours.contains(&version) && welcome[2] == 0);
        }
        Err(DialError::Rejected(_)) => assert!(version_and_verdict.is_some()),
        Err(DialError::Refused(_) | DialError::Unreachable(_) | DialError::NotAsked(_)) => {
            panic!("it was reached")
        }
        Err(_) => {}
    }
}

/// A network with one server, which sends the input.
#[derive(Debug)]
struct OneServer(Mutex<Option<DuplexStream>>);

impl Network for OneServer {
    fn connect<'a>(&'a self, _: &'a Addr) -> BoxFuture<'a, io::Result<Stream>> {
        let stream = self.0.lock().expect("no panic").take().map(Stream::new);
        std::future::ready(stream.ok_or_else(|| io::ErrorKind::ConnectionRefused.into())).boxed()
    }

    fn listen<'a>(&'a self, _: &'a Addr) -> BoxFuture<'a, io::Result<Listener>> {
        std::future::ready(Err(io::ErrorKind::Unsupported.into())).boxed()
    }
}
