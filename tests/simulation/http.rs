//! Owners that use the gateway, as HTTP clients do: they repeat requests at any server, send
//! several of one session at once, and abandon some, which run on. They share locks and the model
//! with the clerks. Some turns are jobs, whose acquires arrive again in later turns.
//! Parsing HTTP is left out.

use std::collections::BTreeMap;
use std::num::NonZeroU32;
use std::sync::{Arc, Mutex};
use std::time::{Duration, UNIX_EPOCH};

use futures::future::select_ok;
use futures::{FutureExt as _, TryFutureExt as _};
use lockservice::Server;
use lockservice::clerk::Refusal;
use lockservice::inspect::LockMode;
use lockservice::internals::clerk::{Occasion, Remember};
use lockservice::internals::record::Record;
use lockservice::internals::server::{Gateway, GatewayClient, GatewayError, GatewaySession};
use lockservice::internals::service::AcquireAttributes;
use lockservice::protocol::SessionTerms;
use lockservice::transport::Stream;
use lockservice::types::{Lease, LockName, ServerId, Ticket, Token};
use rustix::process::geteuid;
use tokio::runtime::Handle;
use tokio::sync::oneshot;
use tokio::task::JoinSet;
use tokio::time::timeout;

use super::context::{Context, pass};
use super::lock_model::now;
use super::owners::{Owners, lock_name, name};
use super::rng::Rng;

/// What a request without a response counts as.
const LOST: Refusal = Refusal::Interrupted;

/// The gateway of each server's latest process.
#[derive(Clone, Default)]
pub(crate) struct Gateways(Arc<Mutex<BTreeMap<ServerId, (Handle, Gateway)>>>);

impl Gateways {
    /// Called in the process of the server.
    pub(crate) fn publish(&self, id: ServerId, server: &Server) {
        let mut all = self.0.lock().expect("no panic holds it");
        all.insert(id, (Handle::current(), server.gateway()));
    }

    pub(crate) fn connect(&self, id: ServerId) -> Option<(Handle, Gateway)> {
        self.0.lock().expect("no panic holds it").get(&id).cloned()
    }
}

/// Connects to a server. Returns `None` if it does not run.
pub(crate) fn client_of(gateway: &Gateway) -> Option<GatewayClient> {
    let stream = Stream::of_user(tokio::io::duplex(1).0, geteuid().as_raw());
    gateway
        .connect(&stream, "http".to_owned())?
        .client(None)
        .ok()
}

/// Runs one session of an owner.
pub(crate) async fn session(context: &Context, number: usize, owners: &Owners, rng: Rng) {
    let mut client = Client {
        context,
        number,
        owners,
        rng,
        running: JoinSet::new(),
        done: BTreeMap::new(),
    };
    if let Err(wrong) = client.work().await {
        context.report_violation(format!("HTTP owner {number}: {wrong}"));
    }
}

/// All owners offer the same job for a second.
fn current_job(name: &LockName) -> Record {
    let key = Occasion::Key(now().as_secs().to_string());
    key.record(name, Remember::For(Duration::from_hours(24)), UNIX_EPOCH)
        .expect("a short name")
}

struct Client<'a> {
    context: &'a Context,
    number: usize,
    owners: &'a Owners,
    rng: Rng,
    /// Its requests at the servers.
    running: JoinSet<()>,
    /// For each lock, the last job that it knows to have succeeded.
    done: BTreeMap<LockName, DoneJob>,
}

#[derive(Clone)]
struct DoneJob {
    record: Record,
    /// Whether its recording was acknowledged. A job counts as done as soon as a recording has
    /// begun, but that record ends with its session unless the recording is completed.
    is_kept: bool,
}

impl Client<'_> {
    /// Sends a request to any server. It runs on if the response is dropped or comes too late.
    fn send<T, F, R>(
        &mut self,
        request: R,
    ) -> impl Future<Output = Result<T, GatewayError>> + use<T, F, R>
    where
        T: Send + 'static,
        F: Future<Output = Result<T, GatewayError>> + Send,
        R: FnOnce(GatewayClient) -> F + Send + 'static,
    {
        let (respond, response) = oneshot::channel();
        let server = self.context.any_server(&mut self.rng);
        let delay = self.rng.pick(&[5, 5, 5, 30, 200]);
        let delay = self.rng.millis(0..delay);
        let hangs_up = self.rng.one_in(10).then(|| self.rng.millis(0..100));
        if let Some((process, gateway)) = self.context.gateways().connect(server) {
            let faults = self.context.faults();
            let serve = async move {
                pass(delay).await;
                faults.deliver(server).await;
                let request = request(client_of(&gateway)?);
                let result = timeout(hangs_up.unwrap_or(Duration::from_hours(1)), request).await;
                faults.deliver(server).await;
                respond.send(result.ok()?).ok()
            };
            self.running.spawn_on(serve.map(drop), &process);
        }
        let response = timeout(4 * self.owners.lease, response);
        async move {
            pass(Duration::from_millis(5)).await;
            response.await.map_err(|_| LOST)?.map_err(|_| LOST)?
        }
    }

    async fn work(&mut self) -> Result<(), String> {
        let terms = SessionTerms::nameless(Lease::new(self.owners.lease).expect("a lease"));
        let terms = Arc::unwrap_or_clone(terms);
        let open = async move |client| Ok(GatewaySession::open(&client, terms).await?);
        let Ok(secret) = self.send(open).await else {
            pass(self.owners.hedge_delay).await;
            return Ok(());
        };
        for turn in 0..self.rng.within(1..12) {
            if self.context.is_over() || !self.take_turn(secret, turn == 0).await? {
                break;
            }
        }
        let close =
            async move |client| Ok(GatewaySession::new(&client, secret).close(None).await?);
        // If the close fails, the session ends when its lease expires.
        let _ = self.send(close).await;
        Ok(())
    }

    /// Tries to acquire, hold and release a lock. Returns whether the session can be used again.
    ///
    /// Short waits can starve behind clerks, so only a patient client must be served.
    async fn take_turn(&mut self, secret: Ticket, is_patient: bool) -> Result<bool, String> {
        let name = lock_name(name(self.rng.within(0..self.owners.locks)));
        let mode = match self.rng.within(0..9) {
            0 => LockMode::Shared,
            1 => LockMode::Permits(NonZeroU32::MIN.saturating_add(1)),
            _ => LockMode::Exclusive,
        };
        let is_job = mode == LockMode::Exclusive && self.rng.one_in(2);
        let job = is_job.then(|| current_job(&name));
        let (sent, token) = loop {
            let sent = now();
            match self
                .acquire(secret, &name, mode, job.as_ref(), is_patient)
                .await
            {
                Ok(token) => break (sent, token),
                Err(GatewayError::Refused(Refusal::UnknownSession)) => return Ok(false),
                Err(done @ (GatewayError::Done | GatewayError::DoneButHeld(_))) => {
                    self.context.note_owner_answer(self.number);
                    if let Some(record) = job {
                        self.note_done(&name, record, false);
                    }
                    return Ok(match done {
                        GatewayError::DoneButHeld(token) => {
                            self.release(secret, &name, token).await
                        }
                        _ => true,
                    });
                }
                Err(_) if is_patient => pass(self.owners.hedge_delay).await,
                Err(_) => return Ok(now() < sent + Duration::from_secs(1)),
            }
        };
        self.context.note_owner_answer(self.number);
        let model = self.context.model();
        let until = sent + self.owners.lease;
        model.granted_over_http(&name, token, mode, until)?;
        self.repeat_done_job(secret, &name).await?;
        if let Some(job) = job {
            self.record(secret, &name, token, job).await?;
        }
        self.hold(secret, &name, token, until).await?;
        model.given_up_over_http(&name, token);
        Ok(self.release(secret, &name, token).await)
    }

    fn note_done(&mut self, name: &LockName, record: Record, is_kept: bool) {
        let known = self.done.get(name);
        let was_kept = known.is_some_and(|it| it.is_kept && it.record.name == record.name);
        let is_kept = is_kept || was_kept;
        self.done.insert(name.clone(), DoneJob { record, is_kept });
    }

    /// Delivers late copies of an earlier job's acquire.
    async fn repeat_done_job(&mut self, secret: Ticket, name: &LockName) -> Result<(), String> {
        let Some(DoneJob { record, is_kept }) = self.done.get(name).cloned() else {
            return Ok(());
        };
        let copies = self.acquire(secret, name, LockMode::Exclusive, Some(&record), false);
        match copies.await {
            Ok(token) if is_kept => Err(format!("{} is due again, by token {token}", record.name)),
            Ok(_) | Err(_) => Ok(()),
        }
    }

    /// Records a success by a few requests at once.
    async fn record(
        &mut self,
        secret: Ticket,
        name: &LockName,
        token: Token,
        job: Record,
    ) -> Result<(), String> {
        let attempts = (0..self.rng.within(1..4)).map(|_| {
            let name = name.clone();
            let job = job.clone();
            let record = async move |client| {
                let session = GatewaySession::new(&client, secret);
                session.record(&name, token, &job).await
            };
            self.send(record).boxed_local()
        });
        match select_ok(attempts).await {
            Ok(_) => self.note_done(name, job, true),
            Err(GatewayError::NotHeld) => self.context.model().taken_over_http(name, token)?,
            Err(_) => {}
        }
        Ok(())
    }

    /// Sends a few requests at once, and returns the first grant.
    async fn acquire(
        &mut self,
        secret: Ticket,
        name: &LockName,
        mode: LockMode,
        job: Option<&Record>,
        is_patient: bool,
    ) -> Result<Token, GatewayError> {
        let copies = if is_patient { 1 } else { self.rng.within(1..5) };
        let attempts = (0..copies).map(|_| {
            let short = self.rng.pick(&[1, 50, 200, self.owners.lease_millis()]);
            let wait = if is_patient {
                Duration::from_hours(1)
            } else {
                self.rng.millis(0..short)
            };
            let name = name.clone();
            let job = job.cloned();
            let is_poll = !is_patient && self.rng.one_in(4);
            let acquire = async move |client| {
                let session = GatewaySession::new(&client, secret).for_job(job.as_ref());
                let attributes = AcquireAttributes::default();
                if is_poll && let Some(grant) = session.poll(&name, mode, &attributes, wait).await?
                {
                    return Ok(grant);
                }
                session.acquire(&name, mode, &attributes, wait).await
            };
            self.send(acquire).boxed_local()
        });
        select_ok(attempts).map_ok(|(it, _)| it.token).await
    }

    /// Holds a lock for a while, and checks that renewals report it.
    async fn hold(
        &mut self,
        secret: Ticket,
        name: &LockName,
        token: Token,
        mut until: Duration,
    ) -> Result<(), String> {
        let model = self.context.model();
        for _ in 0..self.rng.within(1..3) {
            pass(self.rng.millis(0..self.owners.hold)).await;
            let sent = now();
            let renew =
                async move |client| Ok(GatewaySession::new(&client, secret).renew().await?);
            match self.send(renew).await {
                Ok(tokens) if tokens.contains(&token) => {
                    until = sent + self.owners.lease;
                    model.renewed_over_http(name, token, until);
                }
                Ok(_) => return model.taken_over_http(name, token),
                Err(GatewayError::Refused(Refusal::UnknownSession)) if now() < until => {
                    return Err(format!("its session has ended before {until:?}"));
                }
                Err(_) => {}
            }
        }
        Ok(())
    }

    /// Returns whether the lock is certainly released. Only a release by token may be abandoned.
    async fn release(&mut self, secret: Ticket, name: &LockName, token: Token) -> bool {
        let (token, copies) = self
            .rng
            .pick(&[(None, 1), (Some(token), 1), (Some(token), 3)]);
        let attempts = (0..copies).map(|_| {
            let name = name.clone();
            let release = async move |client| {
                let session = GatewaySession::new(&client, secret);
                session.release(&name, token, None).await
            };
            self.send(release).boxed_local()
        });
        select_ok(attempts).await.is_ok()
    }
}
