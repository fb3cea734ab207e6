//! An observer and a watcher follow a lock whose whole history is known.
//!
//! One publisher acquires the lock, sets another value, releases it, and begins again. Each value
//! is the number of its step, so whatever is seen has a place in that history.

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::time::Duration;

use lockservice::{Clerk, LockEvent, LockGuard, QueueEntryInfo, Token, WatchEvent};
use tokio::time::Instant;
use turmoil::Result;

use super::context::{Context, HostAction, pass};
use super::fault_scheduler::{ServerFaults, clerk, schedule};
use super::owners::Owners;
use super::rng::Rng;
use super::run::{RunSpec, run_script};
use super::{cluster, cluster_with, real, seeds};

const NAME: &str = "observed";

/// Steps count from 1; after each third one the lock is free.
#[derive(Default)]
struct Audience {
    begun: Cell<u64>,
    observed: Cell<u64>,
    watched: Cell<u64>,
    gaps: Cell<u64>,
    /// The token of each acquisition, by the step that releases it.
    tokens: RefCell<BTreeMap<u64, Option<Token>>>,
}

impl Audience {
    /// A grant that was shown before it was safe gets another token after a failover.
    fn agree(&self, step: u64, token: Option<Token>) -> Result {
        let mut tokens = self.tokens.borrow_mut();
        match *tokens.entry(step.next_multiple_of(3)).or_insert(token) {
            first if first == token => Ok(()),
            first => Err(format!("step {step} had {first:?}, and now {token:?}").into()),
        }
    }

    fn step_of(&self, holder: &QueueEntryInfo) -> Result<u64> {
        let step = holder.value.as_deref().ok_or("no value")?.parse()?;
        self.agree(step, holder.token)?;
        Ok(step)
    }

    fn advance(&self, who: &str, seen: &Cell<u64>, step: u64) -> Result {
        let expected = seen.replace(step)..=self.begun.get();
        if !expected.contains(&step) {
            return Err(format!("the {who} saw step {step}, expected {expected:?}").into());
        }
        Ok(())
    }

    async fn observe(&self, clerk: Clerk) -> Result {
        let mut observation = clerk.observe(NAME);
        while let Some(holders) = observation.next().await {
            let step = match holders.as_deref() {
                Ok([]) => self.observed.get().next_multiple_of(3),
                Ok([holder]) => self.step_of(holder)?,
                Ok(many) => return Err(format!("several holders: {many:?}").into()),
                Err(_) => continue,
            };
            self.advance("observer", &self.observed, step)?;
        }
        Err("the observation ended".into())
    }

    async fn watch(&self, clerk: Clerk) -> Result {
        let mut watch = clerk.watch("obs");
        let mut may_skip = true;
        loop {
            let event = match watch.event().await {
                Ok(WatchEvent::Change(change)) => change.event,
                Ok(_) => {
                    self.gaps.set(watch.gaps());
                    may_skip = true;
                    continue;
                }
                Err(_) => continue,
            };
            let step = match &event {
                LockEvent::Granted(holder) | LockEvent::Updated(holder) => self.step_of(holder)?,
                LockEvent::Ended(holder) => self.step_of(holder)?.next_multiple_of(3),
                other => return Err(format!("unexpected: {other:?}").into()),
            };
            let last = self.watched.get();
            if step == last || (step != last + 1 && !may_skip) {
                return Err(format!("the watcher saw step {step} after {last}").into());
            }
            // The end of a grant does not show how many acquisitions the gap hid, so the next event
            // may skip steps too.
            may_skip &= step.is_multiple_of(3);
            self.advance("watcher", &self.watched, step)?;
        }
    }

    async fn step(&self, clerk: &Clerk, held: &mut Option<LockGuard>) -> Result {
        let step = self.begun.get() + 1;
        self.begun.set(step);
        match held.take() {
            None => {
                let guard = clerk
                    .request(NAME)
                    .value(step.to_string())
                    .acquire()
                    .await?;
                self.agree(step, Some(held.insert(guard).token()))?;
            }
            Some(guard) if step.is_multiple_of(3) => guard.release().await?,
            Some(guard) => held.insert(guard).set_value(step.to_string()).await?,
        }
        Ok(())
    }

    async fn catches_up(&self, context: &Context) -> Result {
        let step = self.begun.get();
        let is_current = |seen: u64| seen == step || (seen % 3, step % 3) == (0, 0);
        let both = || is_current(self.observed.get()) && is_current(self.watched.get());
        context.wait("the observer and the watcher", both).await
    }

    /// Follows the lock while `script` publishes with the clerk that it is given.
    async fn attends(
        &self,
        context: &Context,
        script: impl AsyncFnOnce(&Clerk) -> Result,
    ) -> Result {
        context.wait_whole().await?;
        let publisher = context.clerk("scheduler").lease(Duration::from_mins(10));
        let publisher = publisher.connect().await?;
        let observer = clerk(context).await?;
        let watcher = clerk(context).await?;
        tokio::select! {
            biased;
            failed = self.observe(observer) => failed,
            failed = self.watch(watcher) => failed,
            done = script(&publisher) => done,
        }
    }
}

fn run(
    seed: u64,
    mut spec: RunSpec,
    script: impl AsyncFnOnce(Context, RunSpec) -> Result + 'static,
) {
    spec.plan.owners = Owners::NONE;
    let own = spec.clone();
    let ran = run_script(seed, &spec, async |context| script(context, own).await);
    ran.unwrap_or_else(|error| panic!("{error}"));
}

fn through_faults(seed: u64, spec: RunSpec) {
    run(seed, spec, async move |context, spec| {
        let audience = Audience::default();
        let mut rng = Rng::new(seed);
        let faults = schedule(context.clone(), spec.plan, rng.fork());
        let attending = audience.attends(&context, async |publisher| {
            let mut held = None;
            while !context.is_over() || held.is_none() {
                audience.step(publisher, &mut held).await?;
                if rng.one_in(10) {
                    audience.catches_up(&context).await?;
                    pass(rng.millis(0..200)).await;
                }
            }
            audience.catches_up(&context).await
        });
        futures::try_join!(Box::pin(faults), Box::pin(attending)).map(drop)
    });
}

#[test]
#[ignore = "takes long: `.ci/run exhaustive` runs it"]
fn no_fault_of_a_pair_shows_a_step_back_or_hides_a_gap() {
    seeds(0..2).for_each(|seed| through_faults(seed, real(seed)));
}

#[test]
#[ignore = "takes long: `.ci/run exhaustive` runs it"]
fn no_fault_of_a_cluster_shows_a_step_back_or_hides_a_gap() {
    seeds(0..1).for_each(|seed| through_faults(seed, cluster(seed)));
}

/// A lost wake-up would only be late, by up to the time for which a request is held.
#[test]
fn every_change_is_pushed_at_once_also_after_the_leader_hangs() {
    for mut spec in [real(0), cluster_with(&[], 0)] {
        spec.plan.clients = 0;
        spec.tick = Duration::from_millis(2);
        spec.latency = 1;
        run(0, spec, async |context, spec| {
            if let ServerFaults::Members(members) = &spec.plan.servers {
                members.form(&context).await?;
            }
            let audience = Audience::default();
            let mut held = None;
            let mut step_within = async |publisher: &Clerk, millis| -> Result {
                audience.step(publisher, &mut held).await?;
                let answered = Instant::now();
                audience.catches_up(&context).await?;
                match answered.elapsed() {
                    late if late.as_millis() > millis => Err(format!("{late:?} late").into()),
                    _ => Ok(()),
                }
            };
            let attending = audience.attends(&context, async |publisher| {
                for pause in [100, 0, 0, 700, 2_100, 30] {
                    pass(Duration::from_millis(pause)).await;
                    step_within(publisher, 30).await?;
                }
                assert_eq!(audience.gaps.get(), 0);
                let mut servers = context.servers().ids().zip(context.reports().await);
                let leader =
                    servers.find(|(_, it)| it.status.as_ref().is_ok_and(|it| it.role.leads()));
                context.act(HostAction::Stop(leader.ok_or("nobody leads")?.0));
                pass(Duration::from_millis(10)).await;
                for millis in [4_000, 30, 30, 30] {
                    step_within(publisher, millis).await?;
                }
                Ok(())
            });
            Box::pin(attending).await
        });
    }
}
