//! The `lockd` processes of a run. Unlike the test kit's, they serve HTTP and TLS.

use std::cell::{RefCell, RefMut};
use std::path::{Path, PathBuf};
use std::{fs, io};

use lockservice::Clerk;
use lockservice::testkit::Process;
use lockservice::transport::Addr;
use lockservice_test_support::deployment::{
    Access, Engine, Ports, Variables, builder_from, leader_once_whole, tls_options,
};
use lockservice_test_support::wait::{Verdict, ensure};
use tokio::process::Command;

use crate::settings::root;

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
            ports: Ports::reserve(engine.servers())?,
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
        let silence = match self.engine {
            Engine::Pair => 2,
            Engine::Cluster => 1,
        };
        let mut words = vec!["-i".to_owned(), format!("--chdir={}", self.dir.display())];
        if self.engine == Engine::Cluster {
            words.push("LD_PRELOAD=./disk.so".to_owned());
        }
        words.push(self.lockd.display().to_string());
        words.extend(
            self.engine
                .arguments(&self.ports, &self.dir, server, silence),
        );
        // If a killed client had a session without a lease, that session must expire within the
        // run.
        words.push("--session-ttl=15s".to_owned());
        if self.has_tls {
            words.extend(tls_options(&self.dir));
        }
        Process::start(
            "lockd",
            "env".as_ref(),
            words,
            self.dir.join(format!("lockd-{server}.log")),
        )
    }

    /// Returns the variables of a client that is given these addresses, of either protocol.
    pub(crate) fn variables(&self, addresses: &[Addr], discovers: bool) -> Variables {
        let access = Access {
            rpc: addresses,
            http: addresses,
            discovers,
            certificate: self.has_tls.then_some((&self.dir, "tls/client")),
        };
        access.variables()
    }

    pub(crate) fn clerk(&self, addresses: &[Addr]) -> Verdict<Clerk> {
        Ok(builder_from(&self.variables(addresses, false))?.connect_lazily()?)
    }

    /// Waits until any server can be lost, and returns the one that leads.
    pub(crate) async fn whole(&self) -> Verdict<usize> {
        leader_once_whole(&self.clerk(&self.ports.rpc)?).await
    }
}

async fn succeed(command: &mut Command, dir: &Path) -> Verdict {
    let output = command.current_dir(dir).output().await;
    let has_succeeded = output.as_ref().is_ok_and(|it| it.status.success());
    ensure!(has_succeeded, "{:?} failed: {output:?}", command.as_std());
    Ok(())
}
