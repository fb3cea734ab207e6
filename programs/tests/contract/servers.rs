//! The `lockd` processes that many cells share, and the fault that all of them meet at once.

use std::cell::RefCell;
use std::fmt::Write as _;
use std::fs;
use std::path::Path;

use lockservice::testkit::Process;
use lockservice::transport::Addr;
use lockservice::{Clerk, ClerkBuilder, Error, LockGuard, Unavailable};
use lockservice_test_support::deployment::{
    Access, Engine, Ports, Variables, builder_from, leader_once_whole, tls_options,
};
use lockservice_test_support::wait::{PATIENCE, Verdict, ensure, until};
use rustix::process::{Pid, Signal, kill_process};
use tempfile::TempDir;
use tokio::process::Command;
use tokio::sync::{OnceCell, watch};

use crate::situations::LONG_LEASE;

pub(crate) const LOCKC: &str = env!("CARGO_BIN_EXE_lockc");
const LOCKD: &str = env!("CARGO_BIN_EXE_lockd");

/// The identities of [`Fault::Policy`]. The first is the judge's; the others say what strikes them.
const IDENTITIES: [&str; 4] = ["judge", "sessions", "calls", "leaver"];

/// The files that [`Fault::Policy`] puts in place.
const NEXT_CRL: &str = "tls/revoked.crl";
const NEXT_POLICY: &str = "access.next";

const QUOTAS: &str = "[quota.sessions]\nsessions = 1\n\
                      [quota.calls]\ncalls-per-second = 1\nlocks = 1\n";

/// What happens to the servers once all their cells are ready for it.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Fault {
    LeaderHung,
    LeaderKilled,
    /// Other clients take all remaining sessions.
    SessionLimit,
    /// Other clients take all remaining connections.
    ConnectionLimit,
    /// A reload lowers quotas, and revokes a certificate.
    Policy,
    None,
}

/// A pair or a cluster.
pub(crate) struct Servers {
    pub(crate) judge: Clerk,
    /// Keeps the judge's session open, as a limit would refuse it a new one.
    _session: LockGuard,
    /// The clients that use up a limit.
    crowd: RefCell<Vec<Clerk>>,
    /// Has a receiver for each cell that is not ready for the fault.
    preparing: watch::Sender<()>,
    struck: OnceCell<Verdict>,
    pub(crate) site: Site,
}

/// The processes of [`Servers`], with their addresses and files.
pub(crate) struct Site {
    fault: Fault,
    processes: Vec<Process>,
    ports: Ports,
    dir: TempDir,
}

/// Delays the fault until it is dropped.
pub(crate) type Preparing = watch::Receiver<()>;

impl Servers {
    /// Starts servers whose limits have room for so many cells.
    pub(crate) async fn start(engine: Engine, fault: Fault, cells: usize) -> Verdict<Self> {
        let site = Site::start(engine, fault, cells).await?;
        site.leader().await?;
        let judge = site.client(IDENTITIES[0], &site.rpc())?;
        let judge = judge.lease(LONG_LEASE).connect().await?;
        Ok(Self {
            _session: judge.acquire("judge").await?,
            judge,
            crowd: RefCell::default(),
            preparing: watch::Sender::new(()),
            struck: OnceCell::new(),
            site,
        })
    }

    pub(crate) fn prepare(&self) -> Preparing {
        self.preparing.subscribe()
    }

    /// Waits until no cell prepares any more, and the fault is in effect.
    pub(crate) async fn fault(&self) -> Verdict {
        self.preparing.closed().await;
        self.struck.get_or_init(|| self.strike()).await.clone()
    }

    async fn strike(&self) -> Verdict {
        let site = &self.site;
        match site.fault {
            Fault::LeaderHung => site.signal(site.leader().await?, Signal::STOP),
            Fault::LeaderKilled => site.signal(site.leader().await?, Signal::KILL),
            Fault::SessionLimit => self.fill(IDENTITIES[0], &site.rpc()).await,
            Fault::ConnectionLimit => {
                for server in site.rpc() {
                    self.fill(IDENTITIES[0], &[server]).await?;
                }
                Ok(())
            }
            Fault::Policy => {
                site.tighten_policy().await?;
                self.fill("sessions", &site.rpc()).await
            }
            Fault::None => Ok(()),
        }
    }

    /// Connects clients until one is refused.
    async fn fill(&self, identity: &str, servers: &[Addr]) -> Verdict {
        loop {
            let connected = self.site.client(identity, servers)?.connect().await;
            match connected.map_err(Error::from) {
                Ok(clerk) => self.crowd.borrow_mut().push(clerk),
                Err(error) => {
                    let is_full =
                        matches!(error.unavailable(), Some(Unavailable::Overloaded { .. }));
                    ensure!(is_full, "expected a limit, found: {error}");
                    return Ok(());
                }
            }
        }
    }
}

impl Site {
    async fn start(engine: Engine, fault: Fault, cells: usize) -> Verdict<Self> {
        let mut site = Self {
            fault,
            processes: Vec::new(),
            ports: Ports::reserve(engine.servers())?,
            // The data is kept in memory if possible, because a sync on a busy disk can stall a
            // cluster for a whole lease.
            dir: tempfile::tempdir_in("/dev/shm").or_else(|_| tempfile::tempdir())?,
        };
        if fault == Fault::Policy {
            site.create_policy().await?;
        }
        for server in 0..engine.servers() {
            let words = site.command_line(engine, server, cells);
            let log = site.dir.path().join(format!("log{server}"));
            let process = Process::start("lockd", "env".as_ref(), words, log)?;
            site.processes.push(process);
        }
        Ok(site)
    }

    /// Returns the arguments of `env` that run a server.
    fn command_line(&self, engine: Engine, server: usize, cells: usize) -> Vec<String> {
        let dir = self.dir.path().display();
        // Long timeouts keep a busy machine from causing a failover, which in a pair would be a
        // split brain. A cluster whose leader is to fail keeps the default election timeout,
        // because each failed election takes longer than the last.
        let silence = match (self.fault, engine) {
            (Fault::LeaderHung | Fault::LeaderKilled, Engine::Cluster) => 1,
            (Fault::LeaderHung, Engine::Pair) => 2,
            _ => 20,
        };
        let mut words = vec!["-i".to_owned(), LOCKD.to_owned()];
        words.extend(engine.arguments(&self.ports, self.path(), server, silence));
        match self.fault {
            // A cell has up to three sessions.
            Fault::SessionLimit => words.push(format!("--max-clients={}", 3 * cells + 8)),
            // A cell has up to two connections, and HTTP may use only 25 % of the limit.
            Fault::ConnectionLimit => words.push(format!("--max-connections={}", 8 * cells + 16)),
            Fault::Policy => {
                words.extend(tls_options(self.path()));
                words.push(format!("--tls-crl={dir}/crl"));
                words.push(format!("--access={dir}/access"));
            }
            _ => {}
        }
        words
    }

    pub(crate) fn rpc(&self) -> Vec<Addr> {
        self.ports.rpc.clone()
    }

    pub(crate) fn http(&self) -> Vec<Addr> {
        self.ports.http.clone()
    }

    /// Returns the variables by which a client reaches the servers at these addresses alone.
    pub(crate) fn variables(&self, identity: &str, rpc: &[Addr], http: &[Addr]) -> Variables {
        let access = Access {
            rpc,
            http,
            discovers: false,
            certificate: (self.fault == Fault::Policy).then(|| (self.path(), identity)),
        };
        access.variables()
    }

    fn client(&self, identity: &str, servers: &[Addr]) -> Verdict<ClerkBuilder> {
        Ok(builder_from(&self.variables(identity, servers, &[]))?.timeout(PATIENCE))
    }

    /// Runs `lockc` in the servers' directory.
    async fn lockc(&self, words: &str) -> Verdict {
        let mut lockc = Command::new(LOCKC);
        lockc
            .env_clear()
            .current_dir(&self.dir)
            .args(words.split(' '));
        lockc.envs(self.variables(IDENTITIES[0], &self.rpc(), &[]));
        let output = lockc.output().await?;
        ensure!(output.status.success(), "lockc {words}: {output:?}");
        Ok(())
    }

    /// Waits until any server can be lost, and returns the one that leads.
    async fn leader(&self) -> Verdict<usize> {
        let variables = self.variables(IDENTITIES[0], &self.rpc(), &[]);
        let leader = leader_once_whole(&builder_from(&variables)?.connect_lazily()?).await;
        Ok(leader.map_err(|error| format!("{error:?}:\n{}", self.processes[0].log()))?)
    }

    fn signal(&self, server: usize, signal: Signal) -> Verdict {
        let pid = Pid::from_raw(self.processes[server].id().cast_signed());
        Ok(kill_process(pid.expect("not zero"), signal)?)
    }

    async fn create_policy(&self) -> Verdict {
        let mut policy = "[role.all]\n'*' = ['lock', 'look', 'break']\n".to_owned();
        self.lockc("cert init tls").await?;
        // A first revocation creates the CRL file, which `--tls-crl` needs when a server starts.
        self.lockc("cert revoke tls client").await?;
        for name in IDENTITIES {
            self.lockc(&format!("cert client tls {name}")).await?;
            // The files are copied, because revoking a certificate removes them.
            for file in [format!("{name}.pem"), format!("{name}-key.pem")] {
                fs::copy(self.path().join("tls").join(&file), self.path().join(file))?;
            }
            writeln!(
                policy,
                "[[identity]]\nname = '{name}'\nsan = ['{name}']\nroles = ['all']"
            )?;
        }
        fs::copy(self.path().join(NEXT_CRL), self.path().join("crl"))?;
        self.lockc("cert revoke tls leaver").await?;
        fs::write(self.path().join("access"), &policy)?;
        Ok(fs::write(self.path().join(NEXT_POLICY), policy + QUOTAS)?)
    }

    async fn tighten_policy(&self) -> Verdict {
        for (next, file) in [(NEXT_CRL, "crl"), (NEXT_POLICY, "access")] {
            fs::rename(self.path().join(next), self.path().join(file))?;
        }
        for server in 0..self.processes.len() {
            self.signal(server, Signal::HUP)?;
        }
        let has_reloaded = |it: &Process| it.log().contains("the access policy have changed");
        until("the reload", async || {
            Ok(self.processes.iter().all(has_reloaded))
        })
        .await
    }

    fn path(&self) -> &Path {
        self.dir.path()
    }
}
