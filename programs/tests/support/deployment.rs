//! Servers with both protocols on loopback, for the contract's table and the stress test: their
//! addresses, their options, and the variables of their clients.

use std::fmt::{self, Display, Formatter};
use std::io;
use std::path::Path;

use lockservice::clerk::{RoleName, is_whole};
use lockservice::testkit::Reserved;
use lockservice::transport::Addr;
use lockservice::{Clerk, ClerkBuilder};

use crate::wait::{Verdict, until};

/// Environment variables.
pub type Variables = Vec<(&'static str, String)>;

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Engine {
    Pair,
    Cluster,
}

impl Engine {
    pub const BOTH: [Self; 2] = [Self::Pair, Self::Cluster];

    pub const fn servers(self) -> usize {
        [2, 3][self as usize]
    }

    /// The arguments of a `lockd` that gives a peer up after so many seconds of `silence`.
    pub fn arguments(self, ports: &Ports, dir: &Path, server: usize, silence: u32) -> Vec<String> {
        let role = match self {
            Self::Pair => format!("{} --peer-timeout={silence}", ["primary", "backup"][server]),
            Self::Cluster => format!(
                "member --bootstrap --listen={} --election-timeout={silence}",
                ports.rpc[server]
            ),
        };
        let mut words: Vec<_> = role.split(' ').map(Into::into).collect();
        if self == Self::Cluster {
            words.push(format!("--data-dir={}/data{server}", dir.display()));
        }
        words.push(format!("--servers={}", list("", &ports.rpc)));
        words.push(format!("--http={}", ports.http[server]));
        words
    }
}

impl Display for Engine {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        f.write_str(["pair", "cluster"][*self as usize])
    }
}

/// The options of a server for the files that `lockc cert init tls` has made in `dir`.
pub fn tls_options(dir: &Path) -> [String; 3] {
    let dir = dir.display();
    [
        format!("--tls-cert={dir}/tls/127.0.0.1.pem"),
        format!("--tls-key={dir}/tls/127.0.0.1-key.pem"),
        format!("--tls-ca={dir}/tls/ca.pem"),
    ]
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

/// How a client reaches the servers.
pub struct Access<'a> {
    pub rpc: &'a [Addr],
    pub http: &'a [Addr],
    pub discovers: bool,
    /// With TLS, the servers' directory, and the path of the certificate in it, without `.pem`.
    pub certificate: Option<(&'a Path, &'a str)>,
}

impl Access<'_> {
    pub fn variables(&self) -> Variables {
        let scheme = self.certificate.map_or("http://", |_| "https://");
        let mut variables = vec![
            ("LOCK_SERVERS", list("", self.rpc)),
            ("LOCK_URLS", list(scheme, self.http)),
            ("LOCK_NO_DISCOVERY", (!self.discovers).to_string()),
            ("no_proxy", "*".to_owned()),
        ];
        if let Some((dir, name)) = self.certificate {
            let dir = dir.display();
            variables.extend([
                ("LOCK_TLS_CA", format!("{dir}/tls/ca.pem")),
                ("LOCK_TLS_CERT", format!("{dir}/{name}.pem")),
                ("LOCK_TLS_KEY", format!("{dir}/{name}-key.pem")),
            ]);
        }
        variables
    }
}

/// The builder that a process with these variables would get.
pub fn builder_from(variables: &Variables) -> Verdict<ClerkBuilder> {
    let look_up = |name| variables.iter().find(|it| it.0 == name);
    let builder = ClerkBuilder::from_variables(|name| Some(look_up(name)?.1.clone().into()))?;
    Ok(builder)
}

/// Waits until any server of `clerk` can be lost, and returns the one that leads.
pub async fn leader_once_whole(clerk: &Clerk) -> Verdict<usize> {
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

fn list(prefix: &str, addresses: &[Addr]) -> String {
    let addresses: Vec<_> = addresses.iter().map(|it| format!("{prefix}{it}")).collect();
    addresses.join(",")
}
