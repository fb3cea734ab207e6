//! The driver of the Rust library. Each way is written as the manual shows it.

use std::cell::{Cell, RefCell};
use std::collections::HashMap;
use std::path::PathBuf;
use std::rc::Rc;
use std::sync::OnceLock;
use std::time::Duration;
use std::{io, slice};

use lockservice::{
    Clerk, ClerkBuilder, CohortMutex, GuardState, LockGuard, LossReason, Token, blocking,
};
use tokio::runtime::Builder;
use tokio::task::{JoinSet, spawn_blocking};

use super::work::Work;
use super::{after, block_on, report, serve};
use crate::protocol::{Event, LEASE, Outcome, Request};
use crate::ways::Way;

/// How long the success of a job is remembered: longer than any run.
const REMEMBER: Duration = Duration::from_hours(24);

/// Any outcome but [`Outcome::Done`] is an error.
type Attempted = Result<(), Outcome>;

/// Applies the time limits of a [`Request`] to a request of the library, of any type.
macro_rules! limited {
    ($builder:expr, $request:expr) => {{
        let mut builder = $builder;
        if let Some(ms) = $request.wait_ms {
            builder = builder.timeout(Duration::from_millis(ms));
        }
        if let Some(ms) = $request.at_most_ms {
            builder = builder.at_most(Duration::from_millis(ms));
        }
        builder
    }};
}

struct Program {
    clerk: Clerk,
    mutexes: RefCell<HashMap<String, CohortMutex>>,
}

pub(super) fn run(runtime: &mut Builder) {
    let logs = tracing_subscriber::fmt().with_env_filter("lockservice=warn");
    logs.with_ansi(false).with_writer(io::stderr).init();
    block_on(runtime, async {
        let program = Rc::new(Program {
            clerk: builder().connect_lazily().expect("valid settings"),
            mutexes: RefCell::default(),
        });
        serve(|request| Rc::clone(&program).attempt(request)).await;
    });
}

fn builder() -> ClerkBuilder {
    ClerkBuilder::from_env().expect("valid settings")
}

impl Program {
    async fn attempt(self: Rc<Self>, request: Request) -> Outcome {
        tokio::select! {
            biased;
            result = Box::pin(self.hold(&request)) => result.err().unwrap_or(Outcome::Done),
            () = after(request.cancel_ms) => Outcome::GaveUp,
        }
    }

    async fn hold(&self, it: &Request) -> Attempted {
        let names = it.names.iter().map(String::as_str);
        let one = limited!(self.clerk.request(it.names[0].as_str()), it);
        let one = if it.shared { one.shared() } else { one };
        let work = async |guard: &LockGuard| begin(it, guard).run().await;
        match it.way {
            Way::Guard => {
                let guard = one.acquire().await?;
                unless(guard.lost(), work(&guard)).await?;
                Ok(guard.release().await?)
            }
            Way::Closure => Ok(one.with_guard(work).await?),
            Way::Mutex => self.lock_mutex(it).await,
            Way::MutexClosure => self.with_mutex(it).await,
            Way::All => {
                let all = limited!(self.clerk.request_all(names), it);
                Ok(all
                    .with_guards(async |all| begin_all(it, all).run().await)
                    .await?)
            }
            Way::Any => Ok(limited!(self.clerk.request_any(names), it)
                .with_guard(work)
                .await?),
            Way::Once => {
                let job = self.clerk.once(it.names[0].as_str(), &it.key);
                let job = limited!(job.remember(REMEMBER), it);
                let ran = job.with_guard(async |job| -> Attempted {
                    work(job).await;
                    Ok(())
                });
                ran.await??.ok_or(Outcome::Skipped)
            }
            Way::Ticket => {
                let (ticket, token) = one.acquire_ticket(LEASE).await?;
                let guard = self.clerk.resume_ticket(&ticket).await?;
                Ok(guard
                    .with_guard(async |guard| work_with(it, token, || guard.state()).await)
                    .await?)
            }
            Way::OnThread => {
                let it = it.clone();
                Ok(one
                    .with_guard_blocking(move |guard| begin(&it, guard).run_on_thread())
                    .await?)
            }
            Way::OnceOnThread => {
                let job = self.clerk.once(it.names[0].as_str(), &it.key);
                let job = limited!(job.remember(REMEMBER), it);
                let it = it.clone();
                let ran = job.with_guard_blocking(move |job| -> Attempted {
                    begin(&it, job).run_on_thread();
                    Ok(())
                });
                ran.await??.ok_or(Outcome::Skipped)
            }
            Way::Batch => self.batch(it).await,
            Way::Blocking | Way::BlockingOnce => {
                let it = it.clone();
                spawn_blocking(move || hold_blocking(&it)).await?
            }
            Way::Generator => panic!("Rust has no generators"),
        }
    }

    async fn batch(&self, it: &Request) -> Attempted {
        let running = PathBuf::from(it.running.as_ref().expect("a batch has a file"));
        let mut tasks = JoinSet::new();
        for name in it.names.clone() {
            let clerk = self.clerk.clone();
            let running = running.clone();
            tasks.spawn(async move {
                while running.exists() {
                    clerk.acquire(name.as_str()).await?.release().await?;
                }
                Ok(())
            });
        }
        tasks.join_all().await.into_iter().collect()
    }

    fn mutex(&self, name: &str) -> CohortMutex {
        let create = || self.clerk.mutex(name).expect("a valid name");
        self.mutexes
            .borrow_mut()
            .entry(name.to_owned())
            .or_insert_with(create)
            .clone()
    }

    async fn lock_mutex(&self, it: &Request) -> Attempted {
        let mutex = self.mutex(&it.names[0]);
        let guard = tokio::select! {
            biased;
            guard = mutex.lock() => guard?,
            () = after(it.wait_ms) => return Err(Outcome::Busy),
        };
        unless(guard.lost(), work_with(it, guard.token(), || guard.state())).await?;
        Ok(guard.release().await?)
    }

    async fn with_mutex(&self, it: &Request) -> Attempted {
        let mutex = self.mutex(&it.names[0]);
        let is_waiting = Cell::new(true);
        let holding = mutex.with_guard(async |guard| {
            is_waiting.set(false);
            work_with(it, guard.token(), || guard.state()).await;
        });
        let has_timed_out = async {
            after(it.wait_ms).await;
            is_waiting.get()
        };
        tokio::select! {
            biased;
            result = holding => Ok(result?),
            true = has_timed_out => Err(Outcome::Busy),
        }
    }
}

fn hold_blocking(it: &Request) -> Attempted {
    static CLERK: OnceLock<blocking::Clerk> = OnceLock::new();
    let clerk = if let Some(clerk) = CLERK.get() {
        clerk
    } else {
        let connected = blocking::Clerk::connect_with(builder());
        // The request's time limit does not cover connecting, so its start is reported again.
        report(it.id, Event::Asked);
        let clerk = connected.map_err(|error| Outcome::Unavailable(error.to_string()))?;
        CLERK.get_or_init(|| clerk)
    };
    let name = it.names[0].as_str();
    if it.way.is_job() {
        let job = clerk.once(name, &it.key).remember(REMEMBER);
        let ran = limited!(job, it).with_lock(|job| -> Attempted {
            begin_with(it, job.token(), || job.state()).run_on_thread();
            Ok(())
        });
        return ran??.ok_or(Outcome::Skipped);
    }
    let request = limited!(clerk.request(name), it);
    let request = if it.shared { request.shared() } else { request };
    Ok(request
        .with_lock(|guard| begin_with(it, guard.token(), || guard.state()).run_on_thread())?)
}

async fn unless(
    lost: impl Future<Output = LossReason>,
    work: impl Future<Output = ()>,
) -> Attempted {
    tokio::select! {
        biased;
        reason = lost => Err(reason.into()),
        () = work => Ok(()),
    }
}

fn begin(it: &Request, guard: &LockGuard) -> Work<impl Fn() -> bool> {
    begin_all(it, slice::from_ref(guard))
}

fn begin_all(it: &Request, guards: &[LockGuard]) -> Work<impl Fn() -> bool> {
    let tokens = guards
        .iter()
        .map(|it| (it.name().to_string(), it.token().to_string()));
    Work::begin(it, tokens.collect(), || {
        guards.iter().any(|it| it.state() == GuardState::Lost)
    })
}

/// Begins work under a guard of another type than [`LockGuard`].
fn begin_with(
    it: &Request,
    token: Token,
    state: impl Fn() -> GuardState,
) -> Work<impl Fn() -> bool> {
    let tokens = [(it.names[0].clone(), token.to_string())];
    Work::begin(it, tokens.into(), move || state() == GuardState::Lost)
}

async fn work_with(it: &Request, token: Token, state: impl Fn() -> GuardState) {
    begin_with(it, token, state).run().await;
}
