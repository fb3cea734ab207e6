//! Unix sockets and their files.
//!
//! A server that is killed leaves its socket file behind, and the next one could not bind. So a
//! socket file without a listener is replaced. Other files, and the sockets of running servers, are
//! never deleted. A listener that is dropped removes the file only if it is still its own.
//!
//! macOS also refuses a connection while the listener's backlog is full, so a refusal alone does
//! not prove that a server is dead. A datagram socket tells the two apart: it is refused at a stale
//! file, and fails with `EPROTOTYPE` where a stream socket is bound.

use std::fs;
use std::io;
use std::os::unix::fs::{FileTypeExt, MetadataExt};
use std::os::unix::net::UnixDatagram;
use std::path::{Path, PathBuf};
use std::sync::{Arc, OnceLock};
use std::task::{Context, Poll, ready};

use rustix::io::Errno;
use tokio::net::{UnixListener, UnixStream};

use super::stream::Security;
use super::{Accept, Addr, Listener, Stream};

pub(super) async fn connect(path: &Path) -> io::Result<Stream> {
    match UnixStream::connect(path).await {
        Err(error) if error.kind() == io::ErrorKind::ConnectionRefused && is_bound(path)? => {
            // The server is alive, so its backlog must be full. Linux reports that as `EAGAIN`.
            Err(Errno::AGAIN.into())
        }
        connected => connected.map(Stream::new),
    }
}

/// Whether a process has a stream socket at `path`.
fn is_bound(path: &Path) -> io::Result<bool> {
    let connected = UnixDatagram::unbound()?.connect(path);
    Ok(connected.is_err_and(|error| Errno::from_io_error(&error) == Some(Errno::PROTOTYPE)))
}

pub(super) async fn listen(path: &Path) -> io::Result<Listener> {
    clear(path).await?;
    let listener = UnixListener::bind(path)?;
    Ok(Listener::new(Incoming {
        file: SocketFile::of(path)?,
        listener,
        accepted: 0,
    }))
}

/// Removes the socket file of a server that no longer runs.
async fn clear(path: &Path) -> io::Result<()> {
    let found = match fs::symlink_metadata(path) {
        Ok(found) => found,
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(()),
        Err(error) => return Err(error),
    };
    if !found.file_type().is_socket() {
        return Err(in_use(path, "it exists and is not a socket"));
    }
    match connect(path).await {
        Err(error) if error.kind() == io::ErrorKind::ConnectionRefused => fs::remove_file(path),
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
        _ => Err(in_use(path, "a server is listening on it")),
    }
}

fn in_use(path: &Path, why: &str) -> io::Error {
    io::Error::new(
        io::ErrorKind::AddrInUse,
        format!("cannot listen on `{}`: {why}", path.display()),
    )
}

struct Incoming {
    listener: UnixListener,
    file: SocketFile,
    accepted: u64,
}

impl Accept for Incoming {
    fn poll_accept(&mut self, cx: &mut Context<'_>) -> Poll<io::Result<(Stream, String)>> {
        let (stream, _unnamed) = ready!(self.listener.poll_accept(cx))?;
        self.accepted += 1;
        let from = format!("{}#{}", self.local_addr(), self.accepted);
        let security = Arc::<OnceLock<_>>::default();
        if let Ok(dialer) = stream.peer_cred() {
            let _ = security.set(Security::Local { uid: dialer.uid() });
        }
        Poll::Ready(Ok((Stream::secured(stream, security), from)))
    }

    fn local_addr(&self) -> Addr {
        Addr::Unix(self.file.path.clone())
    }
}

/// The file of a bound socket, removed on drop.
struct SocketFile {
    path: PathBuf,
    identity: (u64, u64),
}

impl SocketFile {
    fn of(path: &Path) -> io::Result<Self> {
        Ok(Self {
            path: path.to_owned(),
            identity: identity(path)?,
        })
    }
}

impl Drop for SocketFile {
    fn drop(&mut self) {
        if identity(&self.path).is_ok_and(|found| found == self.identity)
            && let Err(error) = fs::remove_file(&self.path)
        {
            tracing::warn!(path = %self.path.display(), %error, "the socket file stays behind");
        }
    }
}

fn identity(path: &Path) -> io::Result<(u64, u64)> {
    let found = fs::symlink_metadata(path)?;
    Ok((found.dev(), found.ino()))
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;
    use crate::testkit::wait_until;

    fn socket_path() -> (tempfile::TempDir, PathBuf) {
        let dir = tempfile::tempdir().expect("a directory");
        let path = dir.path().join("lockd.sock");
        (dir, path)
    }

    #[tokio::test]
    async fn the_socket_file_of_a_killed_server_is_replaced() {
        let (_dir, path) = socket_path();
        drop(std::os::unix::net::UnixListener::bind(&path).expect("bound"));
        assert!(
            path.exists(),
            "std leaves the file, as a killed server does"
        );
        let _listener = listen(&path).await.expect("replaced");
        connect(&path).await.expect("somebody listens");
    }

    #[tokio::test]
    async fn the_socket_of_a_live_server_is_refused() {
        let (_dir, path) = socket_path();
        let _first = listen(&path).await.expect("bound");
        let error = listen(&path).await.expect_err("in use");
        assert_eq!(error.kind(), io::ErrorKind::AddrInUse);
        assert!(
            error.to_string().contains("a server is listening"),
            "{error}"
        );
        connect(&path).await.expect("the first one still listens");
    }

    /// A socket that does not listen refuses connections, as one with a full backlog does on macOS.
    #[tokio::test]
    async fn a_live_socket_that_refuses_connections_is_neither_dead_nor_stale() {
        let (_dir, path) = socket_path();
        let socket = tokio::net::UnixSocket::new_stream().expect("a socket");
        socket.bind(&path).expect("bound");
        let kind = async || connect(&path).await.expect_err("nobody accepts").kind();
        assert_eq!(kind().await, io::ErrorKind::WouldBlock);
        let error = listen(&path).await.expect_err("in use");
        assert_eq!(error.kind(), io::ErrorKind::AddrInUse);
        drop(socket);
        // Another test may have forked, and its child keeps the socket open until it calls `exec`.
        let is_dead = async || kind().await == io::ErrorKind::ConnectionRefused;
        wait_until("it is refused", Duration::from_mins(1), is_dead).await;
    }

    #[tokio::test]
    async fn a_file_that_is_not_a_socket_is_never_deleted() {
        let (_dir, path) = socket_path();
        fs::write(&path, "precious").expect("written");
        let error = listen(&path).await.expect_err("in use");
        assert!(error.to_string().contains("not a socket"), "{error}");
        assert_eq!(fs::read(&path).expect("still there"), b"precious");
    }

    #[tokio::test]
    async fn a_listener_removes_its_file_when_it_is_dropped() {
        let (_dir, path) = socket_path();
        drop(listen(&path).await.expect("bound"));
        assert!(!path.exists());
    }

    #[tokio::test]
    async fn a_listener_leaves_the_file_of_its_successor() {
        let (_dir, path) = socket_path();
        let first = listen(&path).await.expect("bound");
        fs::rename(&path, path.with_extension("old")).expect("moved away");
        let _second = listen(&path).await.expect("bound");
        drop(first);
        connect(&path).await.expect("the second one listens");
    }
}
