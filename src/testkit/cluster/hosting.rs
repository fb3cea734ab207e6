//! Starts the members of a cluster, on threads or in memory.

use std::collections::BTreeMap;
use std::io;
use std::path::PathBuf;
use std::sync::Arc;

use tempfile::TempDir;

use super::{Cluster, ClusterOptions};
use crate::server::member::MemberOptions;
use crate::server::simulated::{Names, SimulatedDisk};
use crate::server::{BindError, Server};
use crate::testkit::Reserved;
use crate::testkit::host::Host;
use crate::testkit::in_memory::InMemory;
use crate::testkit::proxy::KitNetwork;
use crate::testkit::seed::seed_thread;
use crate::testkit::task::Task;
use crate::transport::{Addr, BoxFuture, Listener, Network, Stream, SystemNetwork};
use crate::types::ServerId;

/// Where the members run, and what they keep between their runs.
#[derive(Debug)]
pub(super) enum Hosting {
    Threads(TempDir),
    Memory(Vec<SimulatedDisk>),
}

impl Hosting {
    pub(super) fn new(options: &ClusterOptions) -> Self {
        if !options.is_in_memory {
            return Self::Threads(tempfile::tempdir().expect("a directory for data"));
        }
        seed_thread(options.seed);
        // The upper half of a disk's id is the id of its member.
        let disks = (1..).map(|member| SimulatedDisk::new(member << u32::BITS));
        Self::Memory(disks.take(options.count).collect())
    }

    pub(super) fn reserve(&self) -> Reserved {
        match self {
            Self::Threads(_) => Reserved::tcp().expect("an address for the server"),
            Self::Memory(_) => Reserved::memory(),
        }
    }

    pub(super) fn network(&self) -> Arc<dyn Network> {
        match self {
            Self::Threads(_) => Arc::new(SystemNetwork::default()),
            Self::Memory(_) => Arc::new(KitNetwork),
        }
    }
}

impl Cluster {
    /// Makes each sync of the running members take this `time`.
    ///
    /// # Panics
    ///
    /// Unless the cluster is [in memory](ClusterOptions::memory).
    #[doc(hidden)]
    pub fn set_sync_time(&self, time: std::time::Duration) {
        for server in self.servers().ids() {
            self.set_sync_time_of(server, time);
        }
    }

    /// Makes each sync of one running member take this `time`.
    ///
    /// # Panics
    ///
    /// Unless the cluster is [in memory](ClusterOptions::memory).
    #[doc(hidden)]
    pub fn set_sync_time_of(&self, server: ServerId, time: std::time::Duration) {
        let Hosting::Memory(disks) = &self.hosting else {
            panic!("the cluster must be in memory");
        };
        disks[server.index()].set_sync_time(time);
    }

    pub(super) fn spawn(&mut self, server: ServerId) -> Host {
        let mut options = self.member_options(server);
        match &mut self.hosting {
            Hosting::Threads(directory) => {
                options.data_dir = directory.path().join(server.to_string());
                let task = Task::start(format!("server {server}"), |stop| async {
                    let stop = async { stop.await.expect("who asks for the end waits for it") };
                    serve(Server::bind_member(options).await, stop).await;
                });
                Host::Thread(task.expect("a thread"))
            }
            Hosting::Memory(disks) => {
                // The tasks of the last run may not have been dropped yet, so they keep their disk.
                let disk = disks[server.index()].copy();
                disk.lose_power(&[], Names::Lost);
                disks[server.index()] = disk.clone();
                Host::Memory(InMemory::start(|stop| async move {
                    serve(Server::bind_simulated(options, &disk).await, stop).await;
                }))
            }
        }
    }

    /// All options but the data directory.
    fn member_options(&self, server: ServerId) -> MemberOptions {
        let member = &self.nodes[server.index()];
        let mut options = MemberOptions::new(PathBuf::new(), member.listen.addr().clone());
        options.advertise = Some(member.front.addr().clone());
        options.timing = self.options.timing;
        options.limits = self.options.limits;
        let others = self.nodes.iter().filter_map(|other| {
            let link = other.links.get(&server)?;
            Some((other.front.addr().clone(), link.addr().clone()))
        });
        options.network = Arc::new(Routed {
            network: self.network(),
            routes: others.collect(),
        });
        options
    }
}

async fn serve(bound: Result<Server, BindError>, stop: impl Future<Output = ()>) {
    let server = bound.expect("it can be started");
    server.run(stop).await.expect("a server does not fail");
}

/// Dials the other servers through their proxies.
#[derive(Debug)]
struct Routed {
    network: Arc<dyn Network>,
    routes: BTreeMap<Addr, Addr>,
}

impl Network for Routed {
    fn connect<'a>(&'a self, addr: &'a Addr) -> BoxFuture<'a, io::Result<Stream>> {
        self.network.connect(self.routes.get(addr).unwrap_or(addr))
    }

    fn listen<'a>(&'a self, addr: &'a Addr) -> BoxFuture<'a, io::Result<Listener>> {
        self.network.listen(addr)
    }
}
