//! A [`Testbed`] with both protocols on loopback, for the contract's table and the stress test.

use std::cell::{RefCell, RefMut};
use std::fmt::{self, Display, Formatter};
use std::io;
use std::path::PathBuf;

use clap::ValueEnum;
use lockservice::ClerkBuilder;
use lockservice::clerk::{RoleName, is_whole};
use lockservice::testkit::Reserved;
use lockservice::transport::Addr;

use crate::launch::Launch;
use crate::testbed::Testbed;
use crate::wait::{Verdict, until};

/// Environment variables.
pub type Variables = Vec<(&'static str, String)>;

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, ValueEnum)]
pub enum Engine {
    Pair,
    Cluster,
}

impl Engine {
    pub const BOTH: [Self; 2] = [Self::Pair, Self::Cluster];

    pub const fn servers(self) -> usize {
        [2, 3][self as usize]
    }
}

impl Display for Engine {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        f.write_str(["pair", "cluster"][*self as usize])
    }
}

/// The addresses of both protocols.
pub struct Ports {
    pub rpc: Vec<Addr>,
    pub http: Vec<Addr>,
    _reserved: Vec<Reserved>,
}

impl Ports {
    pub fn reserve(count: usize) -> io::Result<Self> {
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

/// A pair or a cluster that concurrent tasks share.
pub struct Deployment {
    pub engine: Engine,
    pub has_tls: bool,
    pub dir: PathBuf,
    testbed: RefCell<Testbed>,
    pub ports: Ports,
}

impl Deployment {
    /// Gives the testbed its addresses, and certificates if it needs them. No server runs yet.
    pub async fn new(mut testbed: Testbed, engine: Engine, has_tls: bool) -> Verdict<Self> {
        let ports = Ports::reserve(engine.servers())?;
        testbed.addresses = ports.rpc.iter().map(Addr::to_string).collect();
        if has_tls {
            testbed.init_tls().await?;
        }
        Ok(Self {
            engine,
            has_tls,
            dir: testbed.path().to_owned(),
            testbed: RefCell::new(testbed),
            ports,
        })
    }

    /// Starts servers that give a peer up after so many seconds of `silence`.
    pub fn start(&self, silence: u32, adjust: impl Fn(Launch) -> Launch) {
        let timeout = match self.engine {
            Engine::Pair => format!("--peer-timeout={silence}"),
            Engine::Cluster => format!("--election-timeout={silence}"),
        };
        let mut testbed = self.testbed();
        for (server, http) in self.ports.http.iter().enumerate() {
            let mut lockd = testbed
                .bootstrapping(server)
                .log_to(testbed.log_file(server));
            if self.has_tls {
                lockd = lockd.args(testbed.tls_options("127.0.0.1"));
            }
            testbed.spawn(
                server,
                adjust(lockd.args([&timeout, &format!("--http={http}")])),
            );
        }
    }

    /// The caller must drop the result before it awaits anything.
    pub fn testbed(&self) -> RefMut<'_, Testbed> {
        self.testbed.borrow_mut()
    }

    /// Returns the variables of a client that is given these addresses. With TLS, `certificate` is
    /// the path of its certificate in the directory, without `.pem`.
    pub fn variables(
        &self,
        certificate: &str,
        rpc: &[Addr],
        http: &[Addr],
        discovers: bool,
    ) -> Variables {
        let scheme = if self.has_tls { "https://" } else { "http://" };
        let mut variables = vec![
            ("LOCK_SERVERS", list("", rpc)),
            ("LOCK_URLS", list(scheme, http)),
            ("LOCK_NO_DISCOVERY", (!discovers).to_string()),
            ("no_proxy", "*".to_owned()),
        ];
        if self.has_tls {
            let dir = self.dir.display();
            variables.extend([
                ("LOCK_TLS_CA", format!("{dir}/tls/ca.pem")),
                ("LOCK_TLS_CERT", format!("{dir}/{certificate}.pem")),
                ("LOCK_TLS_KEY", format!("{dir}/{certificate}-key.pem")),
            ]);
        }
        variables
    }

    /// Returns the builder of a client that asks only at these addresses.
    pub fn client(&self, certificate: &str, rpc: &[Addr]) -> Verdict<ClerkBuilder> {
        let variables = self.variables(certificate, rpc, &[], false);
        let look_up = |name| variables.iter().find(|it| it.0 == name);
        let builder = ClerkBuilder::from_variables(|name| Some(look_up(name)?.1.clone().into()))?;
        Ok(builder)
    }

    /// Waits until any server can be lost, and returns the one that leads.
    pub async fn leader_once_whole(&self, certificate: &str) -> Verdict<usize> {
        let clerk = self
            .client(certificate, &self.ports.rpc)?
            .connect_lazily()?;
        let mut leader = None;
        let whole = until("whole servers", async || {
            let reports = clerk.status().await;
            let mut roles = reports
                .iter()
                .map(|it| it.status.as_ref().map(|it| it.role));
            leader = roles.position(|it| matches!(it, Ok(RoleName::Primary | RoleName::Leader)));
            Ok(is_whole(&reports))
        });
        whole
            .await
            .map_err(|error| format!("{error:?}:\n{}", self.testbed().log(0)))?;
        Ok(leader.ok_or("the servers are whole, but none leads")?)
    }
}

fn list(prefix: &str, addresses: &[Addr]) -> String {
    let addresses: Vec<_> = addresses.iter().map(|it| format!("{prefix}{it}")).collect();
    addresses.join(",")
}
