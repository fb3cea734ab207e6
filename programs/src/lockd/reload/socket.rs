//! `lockd reload`, and the Unix socket on which a server answers it.
//!
//! A signal has no reply, and only the running server knows what is in effect. So a connection to
//! this socket asks for a reload. The server reads nothing from it. It replies with [`IN_EFFECT`]
//! or with a line for each problem, and closes the connection.

use std::io;
use std::path::{Path, PathBuf};
use std::time::Duration;

use clap::Args;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::time::{sleep, timeout};

use crate::cluster::network;
use crate::escape::escaped;
use crate::exit::{Exit, block_on, complain};
use crate::options;
use lockservice::transport::{Addr, Listener, Stream};

/// The only reply that means success. A server that exits during the reload sends nothing.
const IN_EFFECT: &str = "ok\n";

/// How long `lockd reload` waits. It is less than the 90 s of systemd, so that the cause is logged.
const REPLY_TIMEOUT: Duration = Duration::from_mins(1);

/// How long a server waits to write its reply, or to accept again after an error. A client that
/// does not read delays the next reload by no more than that.
const WRITE_TIMEOUT: Duration = Duration::from_secs(1);

#[derive(Debug, Args)]
pub(in crate::lockd) struct ReloadOptions {
    /// Unix socket on which the server answers `lockd reload`
    ///
    /// Whoever may write to it can make the server read its files again, and learns what is wrong
    /// with them.
    #[arg(
        long = "reload-socket",
        value_name = "FILE",
        env = "LOCK_RELOAD_SOCKET",
        global = true,
        help_heading = options::GLOBAL
    )]
    pub(in crate::lockd) socket: Option<PathBuf>,
}

/// The server's end.
pub(in crate::lockd) struct ReloadSocket(Listener);

/// A client that waits for the result of a reload.
pub(super) struct Request(Stream);

impl ReloadSocket {
    pub(in crate::lockd) async fn bind(path: &Path) -> io::Result<Self> {
        let address = Addr::Unix(path.to_owned());
        network(None).listen(&address).await.map(Self)
    }

    pub(super) async fn accept(&mut self) -> Request {
        loop {
            match self.0.accept().await {
                Ok((stream, _)) => return Request(stream),
                Err(_) => sleep(WRITE_TIMEOUT).await,
            }
        }
    }
}

impl Request {
    pub(super) async fn reply(mut self, problems: &[String]) {
        let reply = if problems.is_empty() {
            IN_EFFECT.to_owned()
        } else {
            problems
                .iter()
                .map(|it| escaped(it).to_string() + "\n")
                .collect()
        };
        // A client that is gone needs no reply.
        let _ = timeout(WRITE_TIMEOUT, self.0.write_all(reply.as_bytes())).await;
    }
}

/// Runs `lockd reload`.
pub(in crate::lockd) fn run(options: &ReloadOptions) -> Exit {
    let Some(path) = &options.socket else {
        complain(
            "lockd",
            &"`lockd reload` needs the server's --reload-socket, and reads no configuration file",
        );
        return Exit::Usage;
    };
    block_on("lockd", async {
        match ask(path).await {
            Ok(reply) if reply == IN_EFFECT => Exit::Yes,
            Ok(reply) => {
                for problem in reply.lines() {
                    complain("lockd", &problem);
                }
                Exit::No
            }
            Err(error) => {
                let problem = format!(
                    "no server confirmed the reload at {}: {error}; it must run with this \
                     --reload-socket, so restart it if it has run since before an upgrade",
                    path.display()
                );
                complain("lockd", &problem);
                Exit::Unavailable
            }
        }
    })
}

async fn ask(path: &Path) -> io::Result<String> {
    let asking = async {
        let mut stream = network(None).connect(&Addr::Unix(path.to_owned())).await?;
        let mut reply = String::new();
        if stream.read_to_string(&mut reply).await? == 0 {
            return Err(io::ErrorKind::UnexpectedEof.into());
        }
        Ok(reply)
    };
    timeout(REPLY_TIMEOUT, asking).await?
}
