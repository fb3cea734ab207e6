//! The `lockd` processes that many cells share, and the fault that all of them meet at once.

use std::cell::RefCell;
use std::fmt::Write as _;
use std::fs;

use lockservice::transport::Addr;
use lockservice::{Clerk, Error, LockGuard, Unavailable};
use lockservice_test_support::deployment::{Deployment, Engine};
use lockservice_test_support::launch::{programs, succeed};
use lockservice_test_support::testbed::Testbed;
use lockservice_test_support::wait::{PATIENCE, Verdict, ensure, until};
use rustix::process::Signal;
use tokio::sync::{OnceCell, watch};

use crate::situations::LONG_LEASE;

pub(crate) const LOCKC: &str = env!("CARGO_BIN_EXE_lockc");

const JUDGE: &str = "judge";

/// The identities of [`Fault::Policy`]. Apart from the judge's, they say what strikes them.
const IDENTITIES: [&str; 4] = [JUDGE, "sessions", "calls", "leaver"];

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

impl Fault {
    /// Returns after how many seconds a server gives a peer up.
    ///
    /// Long timeouts keep a busy machine from causing a failover, which in a pair would be a split
    /// brain. A cluster whose leader is to fail keeps the default election timeout, because each
    /// failed election takes longer than the last.
    const fn silence(self, engine: Engine) -> u32 {
        match (self, engine) {
            (Self::LeaderHung | Self::LeaderKilled, Engine::Cluster) => 1,
            (Self::LeaderHung, Engine::Pair) => 2,
            _ => 20,
        }
    }

    /// Returns the further options of `lockd`, whose limits have room for so many cells.
    fn options(self, cells: usize) -> Vec<String> {
        match self {
            // A cell has up to three sessions.
            Self::SessionLimit => vec![format!("--max-clients={}", 3 * cells + 8)],
            // A cell has up to two connections, and HTTP may use only 25 % of the limit.
            Self::ConnectionLimit => vec![format!("--max-connections={}", 8 * cells + 16)],
            Self::Policy => vec!["--tls-crl=crl".into(), "--access=access".into()],
            _ => Vec::new(),
        }
    }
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
    fault: Fault,
    pub(crate) deployment: Deployment,
}

/// Delays the fault until it is dropped.
pub(crate) type Preparing = watch::Receiver<()>;

impl Servers {
    /// Starts servers whose limits have room for so many cells.
    pub(crate) async fn start(engine: Engine, fault: Fault, cells: usize) -> Verdict<Self> {
        // The data is kept in memory if possible, because a sync on a busy disk can stall a cluster
        // for a whole lease.
        let dir = tempfile::tempdir_in("/dev/shm").or_else(|_| tempfile::tempdir())?;
        let has_policy = fault == Fault::Policy;
        let deployment =
            Deployment::new(Testbed::new(&programs(), dir), engine, has_policy).await?;
        if has_policy {
            create_policy(&deployment).await?;
        }
        deployment.start(fault.silence(engine), |lockd| {
            lockd.args(fault.options(cells))
        });
        deployment.leader_once_whole(JUDGE).await?;
        let judge = deployment
            .client(JUDGE, &deployment.ports.rpc)?
            .timeout(PATIENCE);
        let judge = judge.lease(LONG_LEASE).connect().await?;
        Ok(Self {
            _session: judge.acquire("judge").await?,
            judge,
            crowd: RefCell::default(),
            preparing: watch::Sender::new(()),
            struck: OnceCell::new(),
            fault,
            deployment,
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
        let rpc = &self.deployment.ports.rpc;
        match self.fault {
            Fault::LeaderHung => self.signal_leader(Signal::STOP).await,
            Fault::LeaderKilled => self.signal_leader(Signal::KILL).await,
            Fault::SessionLimit => self.fill(JUDGE, rpc).await,
            Fault::ConnectionLimit => {
                for server in rpc.chunks(1) {
                    self.fill(JUDGE, server).await?;
                }
                Ok(())
            }
            Fault::Policy => {
                tighten_policy(&self.deployment).await?;
                self.fill("sessions", rpc).await
            }
            Fault::None => Ok(()),
        }
    }

    async fn signal_leader(&self, signal: Signal) -> Verdict {
        let leader = self.deployment.leader_once_whole(JUDGE).await?;
        self.deployment.testbed().signal(leader, signal);
        Ok(())
    }

    /// Connects clients until one is refused.
    async fn fill(&self, identity: &str, servers: &[Addr]) -> Verdict {
        loop {
            let client = self.deployment.client(identity, servers)?;
            let connected = client.timeout(PATIENCE).connect().await;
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

async fn create_policy(deployment: &Deployment) -> Verdict {
    let dir = &deployment.dir;
    let cert = |verb, name| {
        succeed(
            deployment
                .testbed()
                .lockc_command(&["cert", verb, "tls", name]),
        )
    };
    let mut policy = "[role.all]\n'*' = ['lock', 'look', 'break']\n".to_owned();
    // A first revocation creates the CRL file, which `--tls-crl` needs when a server starts.
    cert("revoke", "client").await?;
    for name in IDENTITIES {
        cert("client", name).await?;
        // The files are copied, because revoking a certificate removes them.
        for file in [format!("{name}.pem"), format!("{name}-key.pem")] {
            fs::copy(dir.join("tls").join(&file), dir.join(file))?;
        }
        writeln!(
            policy,
            "[[identity]]\nname = '{name}'\nsan = ['{name}']\nroles = ['all']"
        )?;
    }
    fs::copy(dir.join(NEXT_CRL), dir.join("crl"))?;
    cert("revoke", "leaver").await?;
    fs::write(dir.join("access"), &policy)?;
    Ok(fs::write(dir.join(NEXT_POLICY), policy + QUOTAS)?)
}

async fn tighten_policy(deployment: &Deployment) -> Verdict {
    for (next, file) in [(NEXT_CRL, "crl"), (NEXT_POLICY, "access")] {
        fs::rename(deployment.dir.join(next), deployment.dir.join(file))?;
    }
    let servers = 0..deployment.engine.servers();
    for server in servers.clone() {
        deployment.testbed().signal(server, Signal::HUP);
    }
    let has_reloaded = |server| {
        let log = deployment.testbed().log(server);
        log.contains("the access policy have changed")
    };
    until("the reload", async || Ok(servers.clone().all(has_reloaded))).await
}
