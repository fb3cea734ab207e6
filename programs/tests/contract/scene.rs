//! One cell while it runs: its driver, the proxies on the driver's path, and the judge's checks.
//!
//! A check with a bound on time runs beside a [`Control`]. The others do not depend on being
//! scheduled promptly: work that must have stopped is asked after the judge has got its lock.

use std::fs;
use std::time::Duration;

use futures::future::try_join_all;
use lockservice::testkit::Proxy;
use lockservice::transport::Addr;
use lockservice::{LockGuards, LockInfo, Token};
use lockservice_test_support::wait::{Verdict, ensure, until, within};
use tokio::sync::{Semaphore, SemaphorePermit};
use tokio::time::sleep;

use crate::control::Control;
use crate::driver::{Driver, Launcher};
use crate::protocol::{Order, Report};
use crate::servers::{Preparing, Servers};
use crate::situations::Situation;
use crate::ways::{Ability, Way};

/// How long a lock must stay held for work that is slow to stop.
const LINGER: Duration = Duration::from_secs(1);

/// How soon a lock that was given up must be free, once a server can be reached. No lease ends
/// so soon after its last renewal, not even that of a waiter, so only a release is in time.
const FREED: Duration = Duration::from_secs(3);

pub(crate) struct Scene<'a> {
    pub(crate) way: &'a Way,
    pub(crate) driver: Driver,
    pub(crate) launcher: &'a Launcher,
    pub(crate) control: Control<'a>,
    servers: &'a Servers,
    proxies: Vec<Proxy>,
    /// The tokens of the driver's latest grant, by the listing.
    tokens: Vec<Token>,
    preparing: Option<Preparing>,
    starting: Option<SemaphorePermit<'a>>,
}

impl Scene<'_> {
    /// Runs the cell `name`, once it has one of the permits to start.
    pub(crate) async fn play(
        name: &str,
        situation: &Situation,
        way: &Way,
        servers: &Servers,
        starting: &Semaphore,
    ) -> Verdict {
        let preparing = Some(servers.prepare());
        let starting = Some(starting.acquire().await?);
        let mut rpc = servers.deployment.ports.rpc.clone();
        let mut http = servers.deployment.ports.http.clone();
        let mut proxies = Vec::new();
        if situation.has_proxies {
            proxies = interpose(rpc.iter_mut().chain(&mut http)).await?;
        }
        let variables = servers
            .deployment
            .variables(situation.identity, &rpc, &http, false);
        let launcher = Launcher::new(name, situation, way, variables)?;
        let (driver, driving) = Driver::new(way, &launcher);
        let mut scene = Scene {
            way,
            driver,
            launcher: &launcher,
            control: Control(&servers.judge),
            servers,
            proxies,
            tokens: Vec::new(),
            preparing,
            starting,
        };
        let played = async {
            scene.driver.expect(Report::Ready).await?;
            (situation.play)(&mut scene).await
        };
        let verdict = tokio::select! {
            biased;
            verdict = played => verdict,
            verdict = driving => verdict,
        };
        scene.preparing = None;
        match verdict {
            Ok(()) => Ok(()),
            Err(failed) => Err(scene
                .explain(failed.message().unwrap_or_default())
                .await
                .into()),
        }
    }

    async fn explain(&self, failure: &str) -> String {
        let locks = self.locks().await.unwrap_or_default();
        let describe = |it: &LockInfo| (it.name.to_string(), tokens_of([it]), it.waiters);
        let locks: Vec<_> = locks.iter().take(4).map(describe).collect();
        let dialogue = self.driver.transcript();
        let stderr = self.launcher.stderr();
        format!("{failure}\n{dialogue}locks, tokens, waiters: {locks:?}\nstderr: {stderr}")
    }

    /// Lets the next cell start.
    pub(crate) fn has_started(&mut self) {
        self.starting = None;
    }

    /// Waits for the fault of the servers, which comes when all their cells wait for it.
    pub(crate) async fn fault(&mut self) -> Verdict {
        self.starting = None;
        self.preparing = None;
        self.servers.fault().await
    }

    /// Injects or ends a fault on all paths between the driver and the servers.
    pub(crate) fn network(&self, change: impl Fn(&Proxy)) {
        assert!(!self.proxies.is_empty(), "the situation needs proxies");
        self.proxies.iter().for_each(change);
    }

    /// The locks of this cell that are held. It asks by name, as a listing visits all locks.
    async fn locks(&self) -> Verdict<Vec<LockInfo>> {
        let names = self.launcher.names.iter();
        let mut locks = try_join_all(names.map(|name| self.servers.judge.show(name))).await?;
        locks.retain(LockInfo::is_held);
        Ok(locks)
    }

    /// The records of successes.
    async fn records(&self) -> Verdict<Vec<LockInfo>> {
        if !self.way.can(Ability::Once) {
            return Ok(Vec::new());
        }
        let prefix = format!("{}/.once", self.launcher.names[0]);
        Ok(self.servers.judge.list(&prefix).await?)
    }

    /// Breaks all locks and records of this cell.
    pub(crate) async fn break_all(&self) -> Verdict {
        for lock in [self.locks().await?, self.records().await?].concat() {
            for token in tokens_of([&lock]) {
                let judge = &self.servers.judge;
                let _ = judge.break_lock(&lock.name, token, "a test").await?;
            }
        }
        Ok(())
    }

    /// Has the judge wait for all locks of this cell.
    pub(crate) async fn take_over(&self) -> Verdict<LockGuards> {
        let acquired = self.servers.judge.acquire_all(&self.launcher.names);
        Ok(within("the judge's turn", acquired).await??)
    }

    /// Has the driver acquire its free lock.
    pub(crate) async fn hold(&mut self) -> Verdict {
        let is_held = async || {
            self.driver.tell(Order::Acquire(None));
            match self.driver.report().await? {
                // A short timeout can expire on a busy machine, so the driver tries again.
                Report::Unavailable(_) => self.break_all().await.map(|()| false),
                report => self.confirm(&report).await.map(|()| true),
            }
        };
        until("the driver's grant", is_held).await?;
        self.has_started();
        Ok(())
    }

    /// Has the judge take the lock, and the driver wait for it.
    pub(crate) async fn wait(&mut self, limit: Option<Duration>) -> Verdict<LockGuards> {
        let held = self.take_over().await?;
        let queues = if self.way.can(Ability::Any) {
            held.len()
        } else {
            1
        };
        self.driver.tell(Order::Acquire(limit));
        let is_queued = async || {
            match self.driver.try_report() {
                // A short wait limit or call timeout can expire on a busy machine, so the driver
                // tries again.
                Some(Report::Busy) if limit.is_some() => self.driver.tell(Order::Acquire(limit)),
                Some(Report::Unavailable(_)) => self.driver.tell(Order::Acquire(limit)),
                Some(report) => return Err(format!("expected it to wait, found `{report}`").into()),
                None => {}
            }
            Ok(self
                .locks()
                .await?
                .iter()
                .filter(|it| it.waiters > 0)
                .count()
                == queues)
        };
        until("the driver in the queue", is_queued).await?;
        self.has_started();
        Ok(held)
    }

    /// Checks that the next report is a grant.
    pub(crate) async fn granted(&mut self) -> Verdict {
        let report = self.driver.report().await?;
        self.confirm(&report).await
    }

    /// Checks that `report` is a grant which the servers list.
    pub(crate) async fn confirm(&mut self, report: &Report) -> Verdict {
        let Report::Held(token) = report else {
            return Err(format!("expected `held`, found `{report}`").into());
        };
        self.holds_its_share().await?;
        let is_listed = token.is_none_or(|token| self.tokens.contains(&token));
        ensure!(is_listed, "the servers list other tokens");
        Ok(())
    }

    /// Waits until exactly as many locks are held as the way takes, and notes their tokens.
    pub(crate) async fn holds_its_share(&mut self) -> Verdict {
        let takes_all = self.way.can(Ability::All);
        let share = if takes_all {
            self.launcher.names.len()
        } else {
            1
        };
        let control = self.control;
        let has_share = async || {
            self.tokens = tokens_of(&self.locks().await?);
            Ok(self.tokens.len() == share)
        };
        let what = "as many held locks as the way takes";
        control.within(FREED, what, until(what, has_share)).await
    }

    /// Lets more than a lease pass, and checks that the driver's grant is still listed.
    pub(crate) async fn outlast_the_lease(&self) -> Verdict {
        sleep(self.launcher.lease + LINGER).await;
        self.is_still_listed().await
    }

    async fn is_still_listed(&self) -> Verdict {
        let tokens = tokens_of(&self.locks().await?);
        ensure!(tokens == self.tokens, "the driver no longer holds its lock");
        Ok(())
    }

    /// Checks that the work still runs, and that its end is a success which frees the lock.
    pub(crate) async fn finish(&mut self) -> Verdict {
        ensure!(self.driver.is_working().await?, "the work has stopped");
        self.driver.tell(Order::Release);
        self.driver.expect(Report::Released).await?;
        self.has_succeeded().await
    }

    /// Checks that the lock comes free, and that a way which records a success has done so by then.
    pub(crate) async fn has_succeeded(&self) -> Verdict {
        self.comes_free().await?;
        let is_recorded = !self.way.can(Ability::Once) || !self.records().await?.is_empty();
        ensure!(is_recorded, "the success was not recorded");
        Ok(())
    }

    pub(crate) async fn has_no_record(&self) -> Verdict {
        ensure!(self.records().await?.is_empty(), "a success was recorded");
        Ok(())
    }

    /// Has the driver give its attempt up. The lock must stay held while the work still runs.
    /// Returns whether the work was cut short.
    pub(crate) async fn give_up(&mut self, order: Order) -> Verdict<bool> {
        self.driver.tell(order);
        let mut report = self.driver.report().await?;
        let is_cut_short = report != Report::Running;
        if !is_cut_short {
            self.stays_held().await?;
            self.driver.tell(Order::Release);
            report = self.driver.report().await?;
        }
        ensure!(
            report == Report::Cancelled,
            "expected `cancelled`, found `{report}`"
        );
        Ok(is_cut_short)
    }

    /// Checks that the lock stays held for work that has not ended.
    pub(crate) async fn stays_held(&self) -> Verdict {
        sleep(LINGER).await;
        let listed = self.is_still_listed().await;
        ensure!(listed.is_ok(), "the lock was freed while its work ran");
        Ok(())
    }

    /// Checks that the judge gets the lock of a dead driver within its lease, and finds no record.
    pub(crate) async fn is_left_to_its_lease(&mut self) -> Verdict {
        let turn = Box::pin(self.take_over());
        let what = "the next holder's turn";
        let _judge = self.control.within(self.launcher.lease, what, turn).await?;
        self.has_stopped().await?;
        self.has_no_record().await
    }

    /// Checks that the work has stopped, or was told to, when the judge gets the lock.
    pub(crate) async fn has_stopped_for_the_judge(&mut self) -> Verdict<LockGuards> {
        let held = self.take_over().await?;
        self.has_stopped().await?;
        Ok(held)
    }

    pub(crate) async fn has_stopped(&mut self) -> Verdict {
        ensure!(
            !self.driver.is_working().await?,
            "the work runs beside the next holder's"
        );
        Ok(())
    }

    /// Checks that the driver reports a loss, and leaves the judge's grant alone.
    pub(crate) async fn has_lost_to(&mut self, judge: LockGuards) -> Verdict {
        self.driver.expect(Report::Lost).await?;
        self.has_no_record().await?;
        let released = judge.release().await;
        ensure!(
            released.is_ok(),
            "the next holder has lost its grant: {released:?}"
        );
        Ok(())
    }

    pub(crate) async fn comes_free(&self) -> Verdict {
        let freed = until("a free lock", async || self.is_free().await);
        self.control.within(FREED, "a free lock", freed).await
    }

    pub(crate) async fn is_free(&self) -> Verdict<bool> {
        Ok(self.locks().await?.is_empty())
    }

    pub(crate) async fn leaves_the_queue(&self) -> Verdict {
        let has_left = async || Ok(self.locks().await?.iter().all(|it| it.waiters == 0));
        let left = until("an empty queue", has_left);
        self.control.within(FREED, "an empty queue", left).await
    }

    /// Waits until the driver has closed all its connections to the servers.
    pub(crate) async fn disconnects(&self) -> Verdict {
        assert!(!self.proxies.is_empty(), "the situation needs proxies");
        let is_closed = async || Ok(self.proxies.iter().all(|it| it.traffic().open == 0));
        until("closed connections", is_closed).await
    }

    pub(crate) fn unblock(&self) -> Verdict {
        Ok(fs::write(self.launcher.unblock(), "")?)
    }
}

/// Replaces each address by that of a proxy for it.
async fn interpose(addresses: impl Iterator<Item = &mut Addr>) -> Verdict<Vec<Proxy>> {
    let mut proxies = Vec::new();
    for address in addresses {
        let proxy = Proxy::start(address.clone()).await?;
        *address = proxy.addr().clone();
        proxies.push(proxy);
    }
    Ok(proxies)
}

fn tokens_of<'a>(locks: impl IntoIterator<Item = &'a LockInfo>) -> Vec<Token> {
    let holders = locks.into_iter().flat_map(LockInfo::holders);
    let mut tokens: Vec<_> = holders.filter_map(|holder| holder.token).collect();
    tokens.sort_unstable();
    tokens
}
