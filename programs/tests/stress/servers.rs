//! The `lockd` processes of a run. Unlike the test kit's, they serve HTTP and TLS.

use std::cell::{RefCell, RefMut};
use std::fmt::{self, Display, Formatter};
use std::path::{Path, PathBuf};
use std::{fs, io};

use lockservice::clerk::{RoleName, is_whole};
use lockservice::testkit::{Process, Reserved};
use lockservice::transport::Addr;
use lockservice::{Clerk, ClerkBuilder};
use lockservice_test_support::wait::{Verdict, ensure, until};
use tokio::process::Command;

use crate::settings::root;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Engine {
    Pair,
    Cluster,
}

impl Display for Engine {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        f.write_str(["pair", "cluster"][*self as usize])
    }
}

/// The addresses of both protocols.
pub(crate) struct Ports {
    pub(crate) rpc: Vec<Addr>,
    pub(crate) http: Vec<Addr>,
    _reserved: Vec<Reserved>,
}

impl Ports {
    pub(crate) fn reserve(count: usize) -> io::Result<Self> {
        let reserved = (0..2 * count).map(|_| Reserved::tcp());
        let reserved = reserved.collect::<io::Result<Vec<_>>>()?;
        let mut rpc: Vec<_> = reserved.iter().map(|it| it.addr().clone()).collect();
        let http = rpc.split_off(count);
        Ok(Self {
            rpc,
            http,
            _reserved: reserved,
        })
    }
}

pub(crate) struct Servers {
    pub(crate) engine: Engine,
    pub(crate) has_tls: bool,
    pub(crate) ports: Ports,
    processes: RefCell<Vec<Process>>,
    lockd: PathBuf,
    dir: PathBuf,
}

impl Servers {
    pub(crate) async fn start(
        engine: Engine,
        has_tls: bool,
        programs: &Path,
        dir: &Path,
    ) -> Verdict<Self> {
        if has_tls {
            succeed(
                Command::new(programs.join("lockc")).args(["cert", "init", "tls"]),
                dir,
            )
            .await?;
        }
        if engine == Engine::Cluster {
            let source = root().join("programs/tests/system/faults/matrix/faulty_disk.c");
            let options = ["-shared", "-fPIC", "-o", "disk.so"];
            succeed(Command::new("cc").args(options).arg(source), dir).await?;
        }
        let servers = Self {
            engine,
            has_tls,
            ports: Ports::reserve([2, 3][engine as usize])?,
            processes: RefCell::default(),
            lockd: programs.join("lockd"),
            dir: dir.to_owned(),
        };
        for server in 0..servers.count() {
            servers.processes.borrow_mut().push(servers.spawn(server)?);
        }
        Ok(servers)
    }

    pub(crate) const fn count(&self) -> usize {
        self.ports.rpc.len()
    }

    pub(crate) fn process(&self, server: usize) -> RefMut<'_, Process> {
        RefMut::map(self.processes.borrow_mut(), |it| &mut it[server])
    }

    pub(crate) fn restart(&self, server: usize) -> io::Result<()> {
        self.process(server).kill();
        *self.process(server) = self.spawn(server)?;
        Ok(())
    }

    /// Makes the syncs of all members wait, or lets them go on.
    pub(crate) fn hold_syncs(&self, are_held: bool) -> io::Result<()> {
        fs::write(self.dir.join("fault"), if are_held { "1" } else { "" })
    }

    fn spawn(&self, server: usize) -> io::Result<Process> {
        let role = match self.engine {
            Engine::Pair => format!("{} --peer-timeout=2", ["primary", "backup"][server]),
            Engine::Cluster => {
                let address = &self.ports.rpc[server];
                format!("member --bootstrap --data-dir=data{server} --listen={address}")
            }
        };
        let mut words = vec!["-i".to_owned(), format!("--chdir={}", self.dir.display())];
        if self.engine == Engine::Cluster {
            words.push("LD_PRELOAD=./disk.so".to_owned());
        }
        words.push(self.lockd.display().to_string());
        words.extend(role.split(' ').map(Into::into));
        words.push(format!("--servers={}", list("", &self.ports.rpc)));
        words.push(format!("--http={}", self.ports.http[server]));
        // If a killed client had a session without a lease, that session must expire within the
        // run.
        words.push("--session-ttl=15s".to_owned());
        if self.has_tls {
            let files = ["cert=tls/127.0.0.1", "key=tls/127.0.0.1-key", "ca=tls/ca"];
            words.extend(files.map(|it| format!("--tls-{it}.pem")));
        }
        Process::start(
            "lockd",
            "env".as_ref(),
            words,
            self.dir.join(format!("lockd-{server}.log")),
        )
    }

    /// Returns the variables of a client that is given these addresses, of either protocol.
    pub(crate) fn variables(
        &self,
        addresses: &[Addr],
        discovers: bool,
    ) -> Vec<(&'static str, String)> {
        let scheme = if self.has_tls { "https://" } else { "http://" };
        let mut variables = vec![
            ("LOCK_SERVERS", list("", addresses)),
            ("LOCK_URLS", list(scheme, addresses)),
            ("LOCK_NO_DISCOVERY", (!discovers).to_string()),
        ];
        if self.has_tls {
            let file = |name| format!("{}/tls/{name}.pem", self.dir.display());
            variables.extend([
                ("LOCK_TLS_CA", file("ca")),
                ("LOCK_TLS_CERT", file("client")),
                ("LOCK_TLS_KEY", file("client-key")),
            ]);
        }
        variables
    }

    pub(crate) fn clerk(&self, addresses: &[Addr]) -> Verdict<Clerk> {
        let variables = self.variables(addresses, false);
        let look_up = |name| variables.iter().find(|it| it.0 == name);
        let builder = ClerkBuilder::from_variables(|name| Some(look_up(name)?.1.clone().into()))?;
        Ok(builder.connect_lazily()?)
    }

    /// Waits until any server can be lost, and returns the one that leads.
    pub(crate) async fn whole(&self) -> Verdict<usize> {
        let clerk = self.clerk(&self.ports.rpc)?;
        let mut leader = None;
        until("whole servers", async || {
            let reports = clerk.status().await;
            let mut roles = reports
                .iter()
                .map(|it| it.status.as_ref().map(|it| it.role));
            leader = roles.position(|it| matches!(it, Ok(RoleName::Primary | RoleName::Leader)));
            Ok(is_whole(&reports))
        })
        .await?;
        Ok(leader.ok_or("the servers are whole, but none leads")?)
    }
}

async fn succeed(command: &mut Command, dir: &Path) -> Verdict {
    let output = command.current_dir(dir).output().await;
    let has_succeeded = output.as_ref().is_ok_and(|it| it.status.success());
    ensure!(has_succeeded, "{:?} failed: {output:?}", command.as_std());
    Ok(())
}

fn list(prefix: &str, addresses: &[Addr]) -> String {
    let addresses: Vec<_> = addresses.iter().map(|it| format!("{prefix}{it}")).collect();
    addresses.join(",")
}
