//! `lockd check`: checks whether a server would start, and whether its peers are compatible.
//!
//! The check works while the server runs, and changes nothing.

mod listeners;
mod others;

use std::io;
use std::path::{Path, PathBuf};

use rustix::fs::{Access, access};
use rustix::io::Errno;

use self::listeners::{SharedAddress, check_distinct, local};
use self::others::{Others, check_only_cluster, data_fault};
use super::args::{Cli, ServerOptions, TrustError};
use super::loopback::{LOOK_UP_TIMEOUT, LoopbackError, check_listed, check_peer_reach};
use super::reload::TrustFiles;
use super::tls::{OpenError, check_local_admin};
use super::{hint, isolation, prepare};
use crate::escape::escaped;
use crate::exit::{Exit, block_on, complain};
use crate::output::answer;
use crate::units;
use lockservice::internals::administration::OtherCluster;
use lockservice::internals::restore::DataDirState;
use lockservice::internals::server::MemberOptions;
use lockservice::server::BindError;
use lockservice::transport::Addr;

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
    #[error("{0}: {1}")]
    Listener(&'static str, #[source] BindError),
    #[error("--admin: {0}")]
    Admin(#[from] OpenError),
    #[error("--http: {0}")]
    Http(#[source] TrustError),
    #[error(transparent)]
    Shared(#[from] SharedAddress),
    #[error(
        "{} is in the data directory, which must be empty at the first start: put it elsewhere",
        .0.display()
    )]
    InNewDataDir(PathBuf),
    #[error("at the server that runs here, {0}")]
    DataFault(String),
    #[error("this server was restored, and {0}")]
    Restored(#[from] OtherCluster),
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
    for warning in trust.access.iter().flat_map(|it| &it.warnings) {
        complain("lockd", &format_args!("warning: {warning}"));
    }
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
            // A deleted directory looks like that of a new server, which would start.
            if let Some(fault) = data_fault(options, trust).await {
                return Err(CheckError::DataFault(fault));
            }
            match options.check()? {
                DataDirState::New => check_stays_empty(cli, options)?,
                DataDirState::Restored(own) => check_only_cluster(options, trust, own).await?,
                DataDirState::WithoutCluster | DataDirState::InCluster => {}
            }
            &options.listen
        }
    };
    cli.check_reach(trust, &[local(listen).await?])?;
    if let Some(admin) = &cli.admin.address {
        let admin = local(admin)
            .await
            .map_err(|error| CheckError::Listener("--admin", error))?;
        if trust.tls.is_none() {
            check_local_admin(&admin)?;
        }
    }
    if let Some(http) = &cli.http.address {
        let http = local(http)
            .await
            .map_err(|error| CheckError::Listener("--http", error))?;
        cli.check_reach(trust, &[http]).map_err(CheckError::Http)?;
    }
    check_distinct(&[
        ("the server", Some(listen)),
        ("--admin", cli.admin.address.as_ref()),
        ("--http", cli.http.address.as_ref()),
    ])
    .await?;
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

/// Checks the files that a start creates before it opens its data directory.
fn check_stays_empty(cli: &Cli, options: &MemberOptions) -> Result<(), CheckError> {
    let Ok(data_dir) = options.data_dir.canonicalize() else {
        return Ok(());
    };
    let socket = match &options.listen {
        Addr::Unix(path) => Some(path),
        _ => None,
    };
    let files = [
        cli.logs.audit.as_ref(),
        cli.logs.history_log.as_ref(),
        socket,
    ];
    for file in files.into_iter().flatten() {
        if directory_of(file)
            .canonicalize()
            .is_ok_and(|it| it == data_dir)
        {
            return Err(CheckError::InNewDataDir(file.clone()));
        }
    }
    Ok(())
}

fn directory_of(file: &Path) -> &Path {
    let parent = file.parent().filter(|parent| *parent != Path::new(""));
    parent.unwrap_or_else(|| Path::new("."))
}

/// Checks that a file can be written, or made.
fn check_writable(path: &Path) -> Result<(), Errno> {
    match access(path, Access::WRITE_OK) {
        Err(Errno::NOENT) => access(directory_of(path), Access::WRITE_OK | Access::EXEC_OK),
        Ok(()) if path.is_dir() => Err(Errno::ISDIR),
        other => other,
    }
}
