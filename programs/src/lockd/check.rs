//! `lockd check`: checks whether a server would start, and whether its peers are compatible.
//!
//! The check works while the server runs, and changes nothing. It briefly binds a free port at the
//! server's host, as only that shows whether the host is this machine.

mod others;

use std::io;
use std::path::{Path, PathBuf};

use rustix::fs::{Access, access};
use rustix::io::Errno;

use self::others::Others;
use super::args::{Cli, ServerOptions, TrustError};
use super::loopback::{LOOK_UP_TIMEOUT, LoopbackError, check_listed, check_peer_reach};
use super::reload::TrustFiles;
use super::tls::{OpenError, check_local_admin};
use super::{hint, isolation, prepare};
use crate::escape::escaped;
use crate::exit::{Exit, block_on, complain};
use crate::output::answer;
use crate::units;
use lockservice::server::BindError;
use lockservice::transport::{Addr, Network as _, SystemNetwork};

/// Why a server would not start, or would be of no use.
#[derive(Debug, thiserror::Error)]
enum CheckError {
    #[error("{source}{}", hint(.source))]
    Bind {
        #[from]
        source: BindError,
    },
    #[error(transparent)]
    Trust(#[from] TrustError),
    #[error(transparent)]
    Loopback(#[from] LoopbackError),
    #[error("--admin: {0}")]
    Admin(#[from] OpenError),
    #[error("--http: {0}")]
    Http(#[source] TrustError),
    #[error("cannot write the {log} log to {}: {source}", .path.display())]
    Log {
        log: &'static str,
        path: PathBuf,
        source: io::Error,
    },
    #[cfg(feature = "otel")]
    #[error(transparent)]
    Traces(#[from] super::traces::TraceError),
}

/// Checks the server of the command line, and prints what it finds.
pub(super) fn run(cli: &Cli) -> Exit {
    for warning in units::warnings(&cli.settings) {
        complain("lockd", &format_args!("warning: {warning}"));
    }
    let Ok((servers, trust)) = prepare(cli, None) else {
        return Exit::Usage;
    };
    block_on("lockd", async {
        let mut lines = vec![];
        for server in servers {
            if let Err(error) = check(cli, &server, &trust).await {
                complain("lockd", &error);
                return Exit::Usage;
            }
            match &server {
                ServerOptions::Pair(config) => {
                    let tried = config.try_isolation_addresses().await;
                    lines.extend(tried.iter().map(ToString::to_string));
                }
                ServerOptions::Member(options) => {
                    lines.extend(check_listed(options).await.err().map(|it| it.to_string()));
                }
            }
            let expiry = trust.expiry();
            lines.extend(expiry.map(|text| format!("a certificate in this server's chain {text}")));
            lines.extend(Others::of(&server, cli, &trust).ask().await);
        }
        lines.push("the server would start".to_owned());
        let lines = lines.iter().map(|line| format!("{}\n", escaped(line)));
        match answer::write(lines.collect()).await {
            Ok(()) => Exit::Yes,
            Err(unwritten) => unwritten.end("lockd", Exit::Yes),
        }
    })
}

async fn check(cli: &Cli, server: &ServerOptions, trust: &TrustFiles) -> Result<(), CheckError> {
    let listen = match server {
        ServerOptions::Pair(config) => {
            config.check()?;
            check_peer_reach(config).await?;
            isolation::check_names(config, LOOK_UP_TIMEOUT).await?;
            config.listen_addr()
        }
        ServerOptions::Member(options) => {
            options.check()?;
            &options.listen
        }
    };
    cli.check_reach(trust, &[local(listen).await?])?;
    if let Some(admin) = &cli.admin.address
        && trust.tls.is_none()
    {
        check_local_admin(&local(admin).await?)?;
    }
    if let Some(http) = &cli.http.address {
        let reach = cli.check_reach(trust, &[local(http).await?]);
        reach.map_err(CheckError::Http)?;
    }
    for (log, path) in [
        ("audit", &cli.logs.audit),
        ("history", &cli.logs.history_log),
    ] {
        let Some(path) = path else { continue };
        check_writable(path).map_err(|errno| CheckError::Log {
            log,
            path: path.clone(),
            source: errno.into(),
        })?;
    }
    #[cfg(feature = "otel")]
    super::traces::endpoint()?;
    Ok(())
}

/// Returns the address that a server would have if it listened there.
async fn local(listen: &Addr) -> Result<Addr, BindError> {
    let host_and_port = match listen {
        Addr::Tcp(address) => address.rsplit_once(':'),
        _ => None,
    };
    let Some((host, port)) = host_and_port else {
        return Ok(listen.clone());
    };
    let free_port = Addr::Tcp(format!("{host}:0"));
    let listener = SystemNetwork::default().listen(&free_port).await;
    let listener = listener.map_err(|source| BindError::Address {
        addr: listen.clone(),
        source,
    })?;
    let local = listener.local_addr().to_string();
    let ip = local.rsplit_once(':').map_or(host, |(ip, _)| ip);
    Ok(Addr::Tcp(format!("{ip}:{port}")))
}

/// Checks that a file can be written, or made.
fn check_writable(path: &Path) -> Result<(), Errno> {
    match access(path, Access::WRITE_OK) {
        Err(Errno::NOENT) => {
            let parent = path.parent().filter(|parent| *parent != Path::new(""));
            let parent = parent.unwrap_or_else(|| Path::new("."));
            access(parent, Access::WRITE_OK | Access::EXEC_OK)
        }
        other => other,
    }
}
