//! The trait for DNS resolvers, and the resolver of the operating system.

use std::net::{SocketAddr, ToSocketAddrs as _};
use std::{fmt, io, thread};

use tokio::sync::{Semaphore, oneshot};

use super::BoxFuture;

/// Limits the threads of look-ups in the process, as each clerk of a fleet has its own look-ups.
/// 512: the size of Tokio's blocking pool.
static THREADS: Semaphore = Semaphore::const_new(512);

/// Looks up host names.
///
/// Implement it to use another resolver than the operating system's.
pub trait Resolve: fmt::Debug + Send + Sync + 'static {
    /// Returns the addresses of `host`, with `port`, the best one first.
    ///
    /// It may take any time. It continues when the connection that needs it has been given up.
    /// There is at most one look-up at a time for each name.
    fn resolve<'a>(
        &'a self,
        host: &'a str,
        port: u16,
    ) -> BoxFuture<'a, io::Result<Vec<SocketAddr>>>;
}

/// The resolver of the operating system: `getaddrinfo`, on a thread of its own.
///
/// Neither the drop of a runtime nor the exit of the process waits for that thread.
#[derive(Debug, Clone, Copy, Default)]
pub struct SystemResolver;

impl Resolve for SystemResolver {
    fn resolve<'a>(
        &'a self,
        host: &'a str,
        port: u16,
    ) -> BoxFuture<'a, io::Result<Vec<SocketAddr>>> {
        let host = host.to_owned();
        let look_up = move || Ok((host, port).to_socket_addrs()?.collect());
        Box::pin(detached(&THREADS, look_up))
    }
}

/// Whether the system's resolver answers that the host of `addr` does not exist, or has no address.
/// A resolver that fails gives no such answer.
#[cfg(feature = "quorum")]
pub(crate) async fn name_is_gone(addr: &super::Addr) -> bool {
    use dns_lookup::LookupErrorKind::{NoData, NoName};

    use super::addr::{Host, host_and_port};

    let super::Addr::Tcp(host_port) = addr else {
        return false;
    };
    let Ok((Host::Name(host), _)) = host_and_port(host_port) else {
        return false;
    };
    let host = host.to_owned();
    let failure = move || Ok(dns_lookup::lookup_host(&host).err().map(|it| it.kind()));
    matches!(detached(&THREADS, failure).await, Ok(Some(NoName | NoData)))
}

/// Runs `look_up` on a detached thread, limited by `threads`. A look-up cannot be interrupted, so
/// in Tokio's blocking pool it would delay the shutdown of the runtime.
async fn detached<T: Send + 'static>(
    threads: &'static Semaphore,
    look_up: impl FnOnce() -> io::Result<T> + Send + 'static,
) -> io::Result<T> {
    let permit = threads.acquire().await.map_err(io::Error::other)?;
    let (reply, found) = oneshot::channel();
    let thread = thread::Builder::new().name("lock-resolver".to_owned());
    thread.spawn(move || {
        let _permit = permit;
        // The send fails if the caller has stopped waiting.
        let _ = reply.send(look_up());
    })?;
    found.await.map_err(io::Error::other)?
}

#[cfg(test)]
mod tests {
    use std::sync::mpsc::sync_channel;
    use std::time::Duration;

    use futures::FutureExt as _;
    use tokio::runtime::Builder;
    use tokio::time::timeout;

    use super::*;

    /// A runtime waits for its blocking pool when it is dropped.
    #[test]
    fn a_look_up_takes_no_thread_of_the_runtime() {
        let mut runtime = Builder::new_current_thread();
        let runtime = runtime.enable_time().max_blocking_threads(1).build();
        let runtime = runtime.expect("a runtime");
        let (_unblock, blocked) = sync_channel::<()>(0);
        runtime.spawn_blocking(move || blocked.recv());
        let found = runtime.block_on(async {
            let found = SystemResolver.resolve("localhost", 7);
            timeout(Duration::from_secs(30), found).await
        });
        let found = found.expect("it does not wait").expect("a known name");
        assert!(found[0].ip().is_loopback() && found[0].port() == 7);
    }

    #[tokio::test]
    async fn an_abandoned_look_up_counts_against_the_limit_until_it_ends() {
        static ONE: Semaphore = Semaphore::const_new(1);
        let (unblock, blocked) = sync_channel::<()>(0);
        let silent = detached(&ONE, move || blocked.recv().map_err(io::Error::other));
        assert!(silent.now_or_never().is_none());
        assert_eq!(ONE.available_permits(), 0);
        drop(unblock);
        assert_eq!(detached(&ONE, || Ok(7)).await.ok(), Some(7));
    }
}
