//! The floor: the messages of a replicated call, and nothing else.
//!
//! A message goes from a client to the primary, to the backup, and back the same way. The primary
//! writes to the backup once for each wake-up. No pair can be much faster, and the floor's own
//! variation shows how noisy the machine is.

use std::collections::VecDeque;
use std::io::{self, Read as _, Write as _};
use std::net::TcpListener;

use mio::net::TcpStream;
use mio::{Events, Interest, Poll, Token};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};

use crate::{Fallible, Load, Lock};

const MESSAGE_BYTES: usize = 64;

/// The maximum number of connections. Each has one message in flight, so all messages fit into one
/// read, and into the buffer of a socket.
const MAX_CONNECTIONS: usize = 256;

const LISTENER: Token = Token(usize::MAX);
const BACKUP: Token = Token(usize::MAX - 1);

/// Sends back what the primary sends.
pub(crate) fn backup(address: &str) -> Fallible<()> {
    let listener = TcpListener::bind(address)?;
    eprintln!("listening");
    let (mut primary, _) = listener.accept()?;
    primary.set_nodelay(true)?;
    let mut bytes = [0; MAX_CONNECTIONS * MESSAGE_BYTES];
    while let count @ 1.. = primary.read(&mut bytes)? {
        primary.write_all(&bytes[..count])?;
    }
    Ok(())
}

/// Answers each message when the backup has sent it back.
pub(crate) fn primary(address: &str, backup: &str) -> Fallible<()> {
    let backup = std::net::TcpStream::connect(backup)?;
    backup.set_nodelay(true)?;
    backup.set_nonblocking(true)?;
    let mut backup = TcpStream::from_std(backup);
    let mut listener = mio::net::TcpListener::bind(address.parse()?)?;
    let mut poll = Poll::new()?;
    let mut events = Events::with_capacity(MAX_CONNECTIONS);
    let registry = poll.registry().try_clone()?;
    registry.register(&mut listener, LISTENER, Interest::READABLE)?;
    registry.register(&mut backup, BACKUP, Interest::READABLE)?;
    eprintln!("listening");

    let mut clients = Vec::<Option<TcpStream>>::new();
    let mut waiting = VecDeque::<usize>::new();
    let mut forward = Vec::new();
    let mut acknowledged = 0;
    let mut bytes = [0; MAX_CONNECTIONS * MESSAGE_BYTES];
    loop {
        poll.poll(&mut events, None)?;
        for event in &events {
            match event.token() {
                LISTENER => {
                    while let Ok((mut client, _)) = listener.accept() {
                        client.set_nodelay(true)?;
                        registry.register(&mut client, Token(clients.len()), Interest::READABLE)?;
                        clients.push(Some(client));
                    }
                }
                BACKUP => acknowledged += read(&mut backup, &mut bytes)?,
                Token(index) if event.is_read_closed() => clients[index] = None,
                Token(index) => {
                    let client = clients[index].as_mut().ok_or("a closed connection")?;
                    if read(client, &mut bytes)? == MESSAGE_BYTES {
                        forward.extend_from_slice(&bytes[..MESSAGE_BYTES]);
                        waiting.push_back(index);
                    }
                }
            }
        }
        backup.write_all(&forward)?;
        forward.clear();
        for index in waiting.drain(..acknowledged / MESSAGE_BYTES) {
            if let Some(client) = &mut clients[index] {
                client.write_all(&[0; MESSAGE_BYTES])?;
            }
        }
        acknowledged %= MESSAGE_BYTES;
    }
}

/// Reads what is available, which may be nothing: an earlier read may have consumed the data that
/// an event announces.
fn read(stream: &mut TcpStream, bytes: &mut [u8]) -> io::Result<usize> {
    match stream.read(bytes) {
        Err(error) if error.kind() == io::ErrorKind::WouldBlock => Ok(0),
        read => read,
    }
}

pub(crate) struct Exchange(tokio::net::TcpStream);

pub(crate) async fn connect(address: &str, load: Load) -> Fallible<Vec<Exchange>> {
    assert!(load.tasks == 1 && load.connections as usize <= MAX_CONNECTIONS);
    let mut exchanges = Vec::new();
    for _ in 0..load.connections {
        let stream = tokio::net::TcpStream::connect(address).await?;
        stream.set_nodelay(true)?;
        exchanges.push(Exchange(stream));
    }
    Ok(exchanges)
}

impl Lock for Exchange {
    async fn acquire(&mut self) -> Fallible<()> {
        self.0.write_all(&[0; MESSAGE_BYTES]).await?;
        // The buffer is larger than a message, because a short read tells Tokio that the socket is
        // drained.
        let count = self.0.read(&mut [0; 2 * MESSAGE_BYTES]).await?;
        assert_eq!(count, MESSAGE_BYTES, "loopback splits no message");
        Ok(())
    }

    async fn release(&mut self) -> Fallible<()> {
        self.acquire().await
    }
}
