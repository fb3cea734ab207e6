//! A client of the HTTP API that follows `docs/http.md`. Unlike the examples, it keeps its
//! connection alive, and acquires without a session.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use lockservice_test_support::http::{Connection, Request};
use lockservice_test_support::wait::{PATIENCE, Verdict};
use rustls::pki_types::pem::PemObject as _;
use rustls::pki_types::{CertificateDer, PrivateKeyDer, ServerName};
use rustls::{ClientConfig, RootCertStore};
use serde_json::Value;
use tokio::net::TcpStream;
use tokio::time::{Instant, sleep, sleep_until, timeout, timeout_at};
use tokio_rustls::TlsConnector;

use super::lockc::work;
use super::{Launcher, Link};
use crate::protocol::{Order, Report};

/// How long a server may be silent beyond the time limit of a request.
const MARGIN: Duration = Duration::from_secs(2);

/// The longest wait of one request, as a server that hangs looks like a long wait.
const LONGEST_WAIT: Duration = Duration::from_secs(8);

/// The pause before the next server is asked.
const PAUSE: Duration = Duration::from_millis(200);

/// The status and the body of a response.
type Response = (u16, Value);

struct Client {
    /// The first is the one in use.
    addresses: Vec<String>,
    tls: Option<TlsConnector>,
    connection: Option<Connection>,
    session: String,
    /// How long a server may be silent before the next one is asked.
    silence: Duration,
    /// Why the last connection failed.
    failure: String,
}

pub(super) async fn serve(launcher: &Launcher, link: &mut Link) -> Verdict {
    let mut client = Client::new(launcher)?;
    client
        .ask("GET /v1/lock?name=-", Instant::now() + PATIENCE)
        .await;
    link.say(Report::Ready);
    loop {
        let limit = link.next_attempt().await;
        let report = attempt(&mut client, limit, launcher, link).await;
        link.say(report.unwrap_or_else(|report| report));
    }
}

async fn attempt(
    client: &mut Client,
    limit: Option<Duration>,
    launcher: &Launcher,
    link: &mut Link,
) -> Result<Report, Report> {
    let token = tokio::select! {
        biased;
        token = client.acquire(limit, launcher) => token?,
        _ = link.order() => return Ok(Report::Cancelled),
    };
    // The lease counts from when a request was sent, and the request that was granted may be old. A
    // renewal gives the lease a recent start.
    let renewed = client.renew(token, Instant::now() + launcher.lease).await?;
    link.say(Report::parse(&format!("held {token}")));
    let order = tokio::select! {
        biased;
        lost = client.keep(token, renewed, launcher.lease) => return Ok(lost),
        order = work(link) => order,
    };
    if order == Order::Kill {
        return Ok(Report::Defunct("the client was killed".to_owned()));
    }
    let deadline = Instant::now() + launcher.lease;
    let held = client.renew(token, deadline).await;
    client.ask("DELETE /v1/sessions", deadline).await;
    held?;
    Ok(if order == Order::Release {
        Report::Released
    } else {
        Report::Cancelled
    })
}

impl Client {
    fn new(launcher: &Launcher) -> Verdict<Self> {
        let urls = launcher.variable("LOCK_URLS").unwrap_or_default();
        let addresses = urls.split(',').filter_map(|url| url.split_once("://"));
        let files = ["CA", "CERT", "KEY"].map(|it| launcher.variable(&format!("LOCK_TLS_{it}")));
        Ok(Self {
            addresses: addresses.map(|it| it.1.to_owned()).collect(),
            tls: match files {
                [Some(ca), Some(cert), Some(key)] => Some(connector(ca, cert, key)?),
                _ => None,
            },
            connection: None,
            session: String::new(),
            silence: LONGEST_WAIT.min(launcher.lease / 4),
            failure: String::new(),
        })
    }

    async fn acquire(
        &mut self,
        limit: Option<Duration>,
        launcher: &Launcher,
    ) -> Result<u64, Report> {
        let name = &launcher.names[0];
        let lease = launcher.lease.as_secs();
        let wait = limit.unwrap_or(LONGEST_WAIT);
        let query = format!("name={name}&lease={lease}&wait={}ms", wait.as_millis());
        let request = format!("POST /v1/locks/acquire?{query}");
        let mut answered = Instant::now();
        let margin = limit
            .filter(|it| !it.is_zero())
            .map_or(self.silence, |_| MARGIN);
        self.session.clear();
        loop {
            match self.try_ask(&request, wait + margin).await {
                Some((200, grant)) => {
                    self.session = grant["session"].as_str().unwrap_or_default().into();
                    return Ok(grant["token"].as_u64().unwrap_or_default());
                }
                Some((409, _)) if limit.is_some() => return Err(Report::Busy),
                Some((409, _)) => answered = Instant::now(),
                Some((_, error)) => return Err(Report::Failed(error.to_string())),
                // A retry cannot succeed after a certificate was rejected.
                None if self.failure.contains("Certificate") => {
                    return Err(Report::Failed(self.failure.clone()));
                }
                None if answered.elapsed() < limit.unwrap_or(PATIENCE / 2) => {}
                None => return Err(Report::Unavailable(self.failure.clone())),
            }
        }
    }

    /// Renews the lease until the lock is lost, or only a quarter of the lease is left.
    async fn keep(&mut self, token: u64, mut renewed: Instant, lease: Duration) -> Report {
        loop {
            sleep_until(renewed + lease / 4).await;
            match self.renew(token, renewed + lease * 3 / 4).await {
                Ok(sent) => renewed = sent,
                Err(lost) => return lost,
            }
        }
    }

    /// Returns a time before the renewal was sent.
    async fn renew(&mut self, token: u64, deadline: Instant) -> Result<Instant, Report> {
        let sent = Instant::now();
        match self.ask("POST /v1/sessions/renew", deadline).await {
            Some((200, body)) if body["tokens"][0] == token => Ok(sent),
            Some((200 | 410, _)) | None => Err(Report::Lost),
            Some((_, error)) => Err(Report::Failed(error.to_string())),
        }
    }

    /// Asks one server after the other.
    async fn ask(&mut self, request: &str, deadline: Instant) -> Option<Response> {
        let asking = async {
            loop {
                if let Some(response) = self.try_ask(request, self.silence).await {
                    return response;
                }
            }
        };
        timeout_at(deadline, asking).await.ok()
    }

    /// Asks the server in use. Returns none if the next one should be asked.
    async fn try_ask(&mut self, request: &str, limit: Duration) -> Option<Response> {
        match timeout(limit, self.exchange(request)).await {
            Ok(Ok(response @ (..500, _))) => return Some(response),
            Ok(Err(error)) => self.failure = error.to_string(),
            _ => self.connection = None,
        }
        self.addresses.rotate_left(1);
        sleep(PAUSE).await;
        None
    }

    /// Dropping it hangs up.
    async fn exchange(&mut self, request: &str) -> io::Result<Response> {
        let mut connection = match self.connection.take() {
            Some(connection) => connection,
            None => self.connect().await?,
        };
        let request = Request::new(request).session(&self.session);
        let response = connection.ask(request).await?;
        self.connection = Some(connection);
        Ok((response.status, response.json()))
    }

    async fn connect(&self) -> io::Result<Connection> {
        let stream = TcpStream::connect(&self.addresses[0]).await?;
        let host = ServerName::from(stream.peer_addr()?.ip());
        Ok(match &self.tls {
            Some(tls) => Connection::over(tls.connect(host, stream).await?),
            None => Connection::over(stream),
        })
    }
}

fn connector(ca: &str, cert: &str, key: &str) -> Verdict<TlsConnector> {
    let mut roots = RootCertStore::empty();
    roots.add(CertificateDer::from_pem_file(ca)?)?;
    let cert = CertificateDer::from_pem_file(cert)?;
    let key = PrivateKeyDer::from_pem_file(key)?;
    #[expect(deprecated, reason = "the library uses the same")]
    let provider = Arc::new(rustls::crypto::ring::default_provider());
    let config =
        ClientConfig::builder_with_provider(provider).with_safe_default_protocol_versions()?;
    let config = config.with_root_certificates(roots);
    Ok(Arc::new(config.with_client_auth_cert(vec![cert], key)?).into())
}
