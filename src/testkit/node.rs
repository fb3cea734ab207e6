//! One server of a pair or a cluster, with its proxies. [`Faults`](super::Faults) documents the
//! methods.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use super::host::Host;
use super::wait::expect_running_clock;
use super::{Proxy, Reserved};
use crate::transport::Addr;
use crate::types::ServerId;

/// How long a server may take to stop: ten times what a loaded machine needs.
const STOP_TIMEOUT: Duration = Duration::from_mins(1);

#[derive(Debug)]
pub(super) struct Node {
    id: ServerId,
    pub(super) host: Option<Host>,
    pub(super) listen: Reserved,
    /// The proxy for clients.
    pub(super) front: Proxy,
    /// The proxy for each other server.
    pub(super) links: BTreeMap<ServerId, Proxy>,
    is_deaf: bool,
    pub(super) is_unplugged: Arc<AtomicBool>,
}

impl Node {
    /// Prepares one of `count` servers.
    pub(super) async fn new(id: ServerId, count: usize, listen: Reserved) -> Self {
        if !matches!(listen.addr(), Addr::Memory(_)) {
            expect_running_clock();
        }
        let mut links = BTreeMap::new();
        for other in ServerId::first(count).filter(|other| *other != id) {
            links.insert(other, proxy(&listen).await);
        }
        Self {
            id,
            host: None,
            front: proxy(&listen).await,
            links,
            listen,
            is_deaf: false,
            is_unplugged: Arc::default(),
        }
    }

    pub(super) fn prepare_to_run(&mut self) {
        assert!(self.host.is_none(), "server {} runs", self.id);
        self.undeafen();
    }

    pub(super) fn kill(&mut self) {
        self.running().kill();
        self.host = None;
    }

    pub(super) fn stop(&mut self) {
        self.running().stop();
    }

    pub(super) fn wake(&mut self) {
        self.running().wake();
    }

    pub(super) fn terminate(&mut self) {
        self.running().terminate();
    }

    pub(super) async fn wait_ended(&mut self) {
        self.running().wait(STOP_TIMEOUT).await;
        self.host = None;
    }

    pub(super) fn deafen(&mut self) {
        self.front.drop_replies();
        self.front.refuse_new();
        self.pair_link().into_iter().for_each(Proxy::refuse_new);
        self.is_deaf = true;
    }

    pub(super) fn undeafen(&mut self) {
        if std::mem::take(&mut self.is_deaf) {
            self.front.pass();
            self.pair_link().into_iter().for_each(Proxy::mend);
        }
    }

    pub(super) fn cut_client(&self) {
        self.front.cut();
    }

    pub(super) fn mend_client(&self) {
        self.front.mend();
    }

    /// Changes the proxies to this server, and those through which it dials the other `nodes`.
    pub(super) fn set_unplugged(&self, is_unplugged: bool, nodes: &[Self]) {
        self.is_unplugged.store(is_unplugged, Ordering::Relaxed);
        self.front.set_server_unplugged(is_unplugged);
        for (other, link) in &self.links {
            link.set_server_unplugged(is_unplugged);
            nodes[other.index()].links[&self.id].set_client_unplugged(is_unplugged);
        }
    }

    pub(super) fn is_unplugged(&self) -> bool {
        self.is_unplugged.load(Ordering::Relaxed)
    }

    /// The proxy for the peer; `None` in a cluster.
    fn pair_link(&self) -> Option<&Proxy> {
        self.links.values().next().filter(|_| self.links.len() == 1)
    }

    fn running(&mut self) -> &mut Host {
        let host = self.host.as_mut();
        host.unwrap_or_else(|| panic!("server {} does not run", self.id))
    }
}

async fn proxy(server: &Reserved) -> Proxy {
    let proxy = Proxy::start(server.addr().clone()).await;
    proxy.expect("an address for a proxy")
}
