//! Implements each released trait as a user's program does: with only the required items.
//!
//! The list of the public API shows a new required item as an addition, although it breaks every
//! implementation. Here it fails to compile. **Never add an item to an `impl` below**: give it a
//! default in the trait, or put it into a new trait.

use std::future::pending;
use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::task::{self, Poll};

use lockservice::clerk::{Refusal, ServerStatus};
use lockservice::protocol::{
    AcquireOptions, Acquired, CallId, Cursor, Extensible, FoundEntry, Holdings, InView,
    Notifications, Opened, Page, Revision, SessionTerms,
};
use lockservice::service::{Answers, Detailed, Request};
use lockservice::tarpc::context::Context;
use lockservice::testkit::Faults;
use lockservice::transport::{Accept, BoxFuture, Listener, Resolve, Stream};
use lockservice::types::{ClientId, Retention, Seq, View};
use lockservice::{Addr, LockInfo, LockService, Network, ServerId, Servers, SessionId, Token};

/// Never answers.
#[derive(Debug)]
#[expect(dead_code, reason = "only the compiler uses it")]
struct Silent(Servers);

impl Accept for Silent {
    fn poll_accept(&mut self, _: &mut task::Context<'_>) -> Poll<io::Result<(Stream, String)>> {
        Poll::Pending
    }

    fn local_addr(&self) -> Addr {
        self.0.addresses()[0].clone()
    }
}

impl Network for Silent {
    fn connect<'a>(&'a self, _: &'a Addr) -> BoxFuture<'a, io::Result<Stream>> {
        Box::pin(pending())
    }

    fn listen<'a>(&'a self, _: &'a Addr) -> BoxFuture<'a, io::Result<Listener>> {
        Box::pin(pending())
    }
}

impl Resolve for Silent {
    fn resolve<'a>(&'a self, _: &'a str, _: u16) -> BoxFuture<'a, io::Result<Vec<SocketAddr>>> {
        Box::pin(pending())
    }
}

impl Faults for Silent {
    fn servers(&self) -> &Servers {
        &self.0
    }

    async fn leader(&self) -> ServerId {
        pending().await
    }

    async fn wait_whole(&self) {}
    fn run(&mut self, _: ServerId) {}
    fn kill(&mut self, _: ServerId) {}
    fn restart(&mut self, _: ServerId) {}
    fn stop(&mut self, _: ServerId) {}
    fn wake(&mut self, _: ServerId) {}
    async fn terminate(&mut self, _: ServerId) {}
    fn deafen(&mut self, _: ServerId) {}
    fn undeafen(&mut self, _: ServerId) {}
    fn cut_client(&self, _: ServerId) {}
    fn mend_client(&self, _: ServerId) {}
}

/// Defines methods of a tarpc service that never answer.
macro_rules! silent {
    ($($method:ident($($parameter:ty),*) -> $answer:ty;)*) => {
        $(async fn $method(self, _: Context, $(_: $parameter),*) -> $answer {
            pending().await
        })*
    };
}

#[expect(dead_code, reason = "only the compiler uses it")]
type Reply<T> = Result<T, Refusal>;

impl LockService for Silent {
    silent! {
        open_session(ClientId, Option<Arc<SessionTerms>>) -> Reply<Opened>;
        lock(CallId, String) -> Reply<bool>;
        unlock(CallId, String) -> Reply<bool>;
        acquire(CallId, String, AcquireOptions) -> Reply<Acquired>;
        release(CallId, Seq) -> Reply<bool>;
        break_lock(CallId, String, Token, String) -> Reply<bool>;
        show(String) -> Reply<Box<LockInfo>>;
        list(String, Cursor) -> Reply<Box<Page>>;
        poll(ClientId, SessionId, Revision, View) -> Reply<Box<InView<Notifications>>>;
        keep_alive(ClientId, SessionId) -> Reply<()>;
        close_session(ClientId, SessionId) -> Reply<()>;
        status() -> Extensible<ServerStatus>;
        retain(CallId, Seq, Retention) -> Reply<bool>;
        holdings(ClientId, SessionId, Seq) -> Reply<Box<InView<Holdings>>>;
        find_entry(ClientId, SessionId, String) -> Reply<Box<InView<FoundEntry>>>;
        batch(Vec<Request>) -> Detailed<Answers>;
    }
}

#[test]
fn every_released_trait_is_implemented_here() {
    let released = include_str!("public-api.txt").lines();
    let traits = released.filter_map(|line| line.strip_prefix("pub trait "));
    let paths = traits.filter_map(|rest| rest.split([' ', '<']).next());
    let names = paths.filter_map(|path| path.trim_end_matches(':').rsplit("::").next());
    // `IntoLockName` has a blanket implementation, which leaves no room for a user's own.
    let names: Vec<_> = names.filter(|name| *name != "IntoLockName").collect();
    assert!(names.contains(&"Network"), "{names:?}");
    for name in names {
        let is_implemented = include_str!("released_traits.rs").contains(&format!("impl {name} "));
        assert!(is_implemented, "implement `{name}` with its required items");
    }
}
