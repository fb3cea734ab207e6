//! Decides when a running server reads its files again.
//!
//! SIGHUP and `lockd reload` read all files. The certificates and the access policy are also read
//! every 10 s, and so is the configuration for as long as a reload of it is refused. One task does
//! all of that, so a reply to `lockd reload` describes a reload that began after the request.

use std::path::PathBuf;
use std::time::Duration;

use futures::future::OptionFuture;
use tokio::signal::unix::{Signal, SignalKind, signal};
use tokio::task::spawn_blocking;
use tokio::time::interval;

use super::socket::ReloadSocket;
use super::{NEXT_START, RELOADS, ReloadError, TrustFiles};
use crate::lockd::args::Cli;
use crate::lockd::config::{Reloaded, Running};
use lockservice::internals::server::AUDIT;

/// How often to look at the files.
const POLL_INTERVAL: Duration = Duration::from_secs(10);

/// Keeps the servers up to date with their files.
pub(in crate::lockd) struct Reloader<'a> {
    config: Option<Running<'a>>,
    trust: &'a TrustFiles,
    hang_ups: Option<Signal>,
    /// Why the certificates and the policy were refused the last time, if they were.
    refused: Option<String>,
    /// Whether a reload of all files was refused, and has not succeeded since.
    is_retrying: bool,
    /// What was last said about the expiry of the certificate.
    warned: Option<&'static str>,
    /// What was last said about the rules of the policy.
    policy_warnings: Vec<String>,
}

impl<'a> Reloader<'a> {
    /// Catches SIGHUP from now on.
    pub(in crate::lockd) fn new(cli: &'a Cli, trust: &'a TrustFiles) -> Self {
        // A server catches SIGHUP even without files, so that the signal does not kill it.
        // `lockd dev` then exits with its terminal.
        let is_caught = !cli.is_dev() || !trust.is_empty();
        Self {
            config: Running::new(cli, trust.tls.is_some()),
            trust,
            hang_ups: is_caught.then(hang_ups).flatten(),
            refused: None,
            is_retrying: false,
            warned: None,
            policy_warnings: Vec::new(),
        }
    }

    /// Reloads for as long as it is polled.
    pub(in crate::lockd) async fn run(mut self, mut socket: Option<ReloadSocket>) {
        let mut polls = interval(POLL_INTERVAL);
        loop {
            let hang_up = OptionFuture::from(self.hang_ups.as_mut().map(Signal::recv));
            let request = OptionFuture::from(socket.as_mut().map(ReloadSocket::accept));
            tokio::select! {
                biased;
                _ = polls.tick() => self.look().await,
                Some(Some(())) = hang_up => drop(self.reload_all("SIGHUP").await),
                Some(request) = request => {
                    request.reply(&self.reload_all("`lockd reload`").await).await;
                }
            }
        }
    }

    /// A retry reads the configuration again, because the refused file may be one that it names.
    async fn look(&mut self) {
        if self.is_retrying {
            self.read_all().await;
        } else {
            self.reload_trust(None).await;
        }
    }

    /// Reads all files again on request. Returns why something that they say is not in effect.
    async fn reload_all(&mut self, cause: &str) -> Vec<String> {
        // Forget the last error, so that an explicit reload logs it again.
        self.refused = None;
        if let Some(config) = &mut self.config {
            config.problem = None;
        }
        self.read_all().await;
        if !self.trust.is_empty() {
            tracing::info!("{cause}: the files for TLS and access were read again");
        }
        let problem = self.config.as_ref().and_then(|it| it.problem.clone());
        problem.into_iter().chain(self.refused.clone()).collect()
    }

    async fn read_all(&mut self) {
        let config = OptionFuture::from(self.config.as_mut().map(Running::reload));
        let (crl, is_refused) = match config.await {
            Some(Reloaded::Read { crl }) => (crl, false),
            Some(Reloaded::Refused) => (None, true),
            None => (None, false),
        };
        self.reload_trust(crl.clone()).await;
        if let Some(config) = &mut self.config {
            config.has_crl |= crl.is_some() && self.refused.is_none();
        }
        self.is_retrying = is_refused || self.refused.is_some();
    }

    async fn reload_trust(&mut self, crl: Option<PathBuf>) {
        if self.trust.is_empty() {
            return;
        }
        let files = self.trust.clone();
        // The files are read on a blocking thread, so that a hung disk does not stall the server.
        let reloading = spawn_blocking(move || files.reload(crl));
        match reloading.await.expect("it does not panic") {
            Ok((has_changed, warnings)) => self.note_success(has_changed, warnings),
            Err(error) => self.note_refusal(&error),
        }
        let soon = self.trust.expiry();
        if let Some(text) = soon.filter(|_| soon != self.warned) {
            tracing::warn!("a certificate in this server's chain {text}: replace it");
        }
        self.warned = soon;
    }

    fn note_success(&mut self, has_changed: bool, warnings: Vec<String>) {
        self.refused = None;
        if warnings != self.policy_warnings {
            for warning in &warnings {
                tracing::warn!("{warning}");
            }
            self.policy_warnings = warnings;
        }
        if has_changed {
            self.warned = None;
            RELOADS.add("applied");
            tracing::info!(target: AUDIT, "the certificates or the access policy have changed");
        }
    }

    fn note_refusal(&mut self, error: &ReloadError) {
        RELOADS.add("refused");
        let problem = format!(
            "the certificates and the access policy stay as they were: {error} ({NEXT_START})"
        );
        if self.refused.as_ref() != Some(&problem) {
            tracing::error!(target: AUDIT, "{problem}");
            self.refused = Some(problem);
        }
    }
}

/// Catches SIGHUP. Before this call, the signal ends the process.
fn hang_ups() -> Option<Signal> {
    let caught = signal(SignalKind::hangup());
    let caught = caught.inspect_err(|error| tracing::error!("cannot catch SIGHUP: {error}"));
    caught.ok()
}
