//! `lockc cert`: makes certificates for TLS.

use std::collections::BTreeSet;
use std::fmt::Write as _;
use std::net::IpAddr;
use std::path::{Path, PathBuf};

use clap::{Args, Subcommand};

use super::{exit_after, print};
use crate::certificates::{Authority, CertificateError, Subject};
use crate::escape::quoted;
use crate::exit::{Exit, complain};
use lockservice::transport::{Addr, Servers, TlsFiles};

#[derive(Debug, Args)]
pub(in crate::lockc) struct CertOptions {
    #[command(subcommand)]
    command: Command,
}

#[derive(Debug, Subcommand)]
enum Command {
    /// Create a CA, a certificate for each listed server, and a client certificate
    Init {
        /// Output directory
        dir: PathBuf,
        #[command(flatten)]
        names: Names,
    },
    /// Issue a server certificate
    Server {
        /// Directory of the CA
        dir: PathBuf,
        /// The host, as --servers lists it
        host: String,
        #[command(flatten)]
        names: Names,
    },
    /// Issue a client certificate
    Client {
        /// Directory of the CA
        dir: PathBuf,
        /// The client's name or URI, for `san` in the access policy
        name: String,
    },
    /// Replace a certificate of this CA by one that is valid for two years from now
    ///
    /// The key and the names stay the same, so only the certificate's file changes. The old
    /// certificate is valid until it expires; `revoke` revokes both. It warns if the CA expires
    /// before the new certificate.
    Renew {
        /// Directory of the CA
        dir: PathBuf,
        /// The name of the client, or the host of the server
        name: String,
    },
    /// Revoke a certificate of this CA, and remove its files
    Revoke {
        /// Directory of the CA
        dir: PathBuf,
        /// The name of the client, or the host of the server
        name: String,
    },
}

#[derive(Debug, Args)]
struct Names {
    /// An additional DNS name or IP address for server certificates, such as a load balancer's
    #[arg(long, value_name = "HOST", value_delimiter = ',', value_parser = host)]
    san: Vec<String>,
}

#[derive(Debug, thiserror::Error)]
#[error("expected a DNS name or an IP address, without a port; a list must be separated by commas")]
struct HostError;

fn host(text: &str) -> Result<String, HostError> {
    let text = text.trim();
    let is_allowed = |it: char| it.is_ascii_alphanumeric() || "-_".contains(it);
    let relative = text.strip_suffix('.').unwrap_or(text);
    let mut labels = relative.strip_prefix("*.").unwrap_or(relative).split('.');
    let is_name = labels.all(|label| !label.is_empty() && label.chars().all(is_allowed));
    let is_host = is_name || text.parse::<IpAddr>().is_ok();
    is_host.then(|| text.to_owned()).ok_or(HostError)
}

pub(super) async fn run(servers: &Servers, options: CertOptions) -> Exit {
    match carry_out(servers, &options.command) {
        Ok(text) => exit_after(print(&text).await, Exit::Yes),
        Err(error) => {
            complain("lockc", &error);
            Exit::No
        }
    }
}

fn carry_out(servers: &Servers, command: &Command) -> Result<String, CertificateError> {
    Ok(match command {
        Command::Init { dir, names } => init(servers, dir, names)?,
        Command::Server { dir, host, names } => {
            sign(dir, |ca| ca.issue(Subject::Server(host, &names.san)))?
        }
        Command::Client { dir, name } => sign(dir, |ca| ca.issue(Subject::Client(name)))?,
        Command::Renew { dir, name } => sign(dir, |ca| ca.renew(name))?,
        Command::Revoke { dir, name } => {
            let list = Authority::open(dir)?.revoke(name)?;
            format!(
                "# on each server:\nexport LOCK_TLS_CRL={}",
                quoted(&list.display())
            )
        }
    })
}

/// Has the CA in `dir` make a certificate, and warns if the CA expires first.
fn sign(
    dir: &Path,
    make: impl FnOnce(&Authority) -> Result<TlsFiles, CertificateError>,
) -> Result<String, CertificateError> {
    let authority = Authority::open(dir)?;
    let files = make(&authority)?;
    if let Some(warning) = authority.expiry_warning() {
        complain("lockc", &format_args!("warning: {warning}"));
    }
    Ok(exports(&files))
}

fn init(servers: &Servers, dir: &Path, names: &Names) -> Result<String, CertificateError> {
    let authority = Authority::create(dir)?;
    let mut text = String::new();
    let hosts: BTreeSet<_> = servers.addresses().iter().filter_map(Addr::host).collect();
    for host in hosts {
        let files = authority.issue(Subject::Server(&host, &names.san))?;
        write!(text, "# on the server {host}:\n{}\n\n", exports(&files))
            .expect("a string takes it");
    }
    let files = authority.issue(Subject::Client("client"))?;
    write!(text, "# for clients:\n{}", exports(&files)).expect("a string takes it");
    Ok(text)
}

/// Returns the `export` command with which a shell uses a certificate.
fn exports(files: &TlsFiles) -> String {
    let [cert, key, ca] = [&files.cert, &files.key, &files.ca].map(|path| quoted(&path.display()));
    format!("export LOCK_TLS_CERT={cert} LOCK_TLS_KEY={key} LOCK_TLS_CA={ca}")
}
