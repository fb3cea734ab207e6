//! The drivers of the async client. Each way is written as the manual shows it.

use std::pin::{Pin, pin};
use std::sync::OnceLock;
use std::sync::atomic::Ordering;
use std::thread;
use std::time::Duration;

use lockservice::{
    Clerk, CohortGuard, CohortMutex, GuardState, LockGuard, LockGuards, OnceGuard, OnceRequest,
    TicketGuard, Token,
};
use tokio::runtime::{Builder, Handle, Runtime};
use tokio::sync::mpsc;
use tokio::time::timeout;

use super::errors::{acquired, not_due};
use super::{
    CAPACITY, IS_CLOSING, IS_ON_THREAD, Outcome, POLL, answer_check, at_most, block, builder,
    crash, goes_on, hang, hangs, lease, limited, name, names, pause, read_orders, report_running,
    say,
};
use crate::protocol::{Order, Report};

/// The mutex of the ways that use one.
static MUTEX: OnceLock<CohortMutex> = OnceLock::new();

/// What a way gets for one attempt.
struct Attempt {
    clerk: Clerk,
    limit: Option<Duration>,
    /// The orders for the work.
    orders: mpsc::Receiver<Order>,
}

/// An attempt in progress.
struct Running<F> {
    future: Pin<Box<F>>,
    work: mpsc::Sender<Order>,
}

pub(super) fn run(way: &str) {
    let mut orders = read_orders();
    let runtime = current_thread();
    if way == "guard-on-workers" {
        let workers = Builder::new_multi_thread()
            .worker_threads(2)
            .enable_all()
            .build();
        let task = async move { (serve(&connect().await, &mut orders, guard).await, orders) };
        let workers = workers.expect("a runtime");
        let ((running, _), orders) = workers.block_on(workers.spawn(task)).expect("no panic");
        crash_beside(running, workers, orders);
    }
    let clerk = runtime.block_on(connect());
    let attempt = |it| attempt(way.to_owned(), it);
    let (running, order) = runtime.block_on(serve(&clerk, &mut orders, attempt));
    if order == Order::Crash {
        crash_beside(running, runtime, orders);
    }
    runtime.shutdown_background();
    drop(running.future);
    current_thread().block_on(cancelled(&running.work, &mut orders));
    while orders.blocking_recv().is_some() {}
}

/// Panics while the attempt is a task of `runtime`, as the body of `#[tokio::main]` would. The
/// unwinding drops the runtime, which drops its tasks and waits for its blocking threads.
#[expect(clippy::needless_pass_by_value, reason = "the panic drops the runtime")]
fn crash_beside(
    running: Running<impl Future<Output = Outcome> + Send + 'static>,
    runtime: Runtime,
    mut orders: mpsc::Receiver<Order>,
) -> ! {
    let Running { future, work } = running;
    runtime.spawn(future);
    report_running();
    thread::spawn(move || orders.blocking_recv().map(|order| work.try_send(order)));
    crash();
}

fn current_thread() -> Runtime {
    let runtime = Builder::new_current_thread().enable_all().build();
    runtime.expect("a runtime")
}

async fn connect() -> Clerk {
    let clerk = match builder().connect().await {
        Ok(clerk) => clerk,
        Err(_) => builder().connect_lazily().expect("valid settings"),
    };
    say(&Report::Ready);
    clerk
}

/// Executes orders until [`Order::End`] or [`Order::Crash`]. Returns the attempt that the order
/// interrupts, and the order.
async fn serve<F: Future<Output = Outcome>>(
    clerk: &Clerk,
    orders: &mut mpsc::Receiver<Order>,
    way: impl Fn(Attempt) -> F,
) -> (Running<F>, Order) {
    loop {
        let limit = match next(orders).await {
            Order::Acquire(limit) => limit,
            order => {
                super::blocking::answer_idle(order);
                continue;
            }
        };
        let (work, inbox) = mpsc::channel(CAPACITY);
        let future = Box::pin(way(Attempt {
            clerk: clerk.clone(),
            limit,
            orders: inbox,
        }));
        if let Some(interrupted) = supervise(clerk, Running { future, work }, orders).await {
            return interrupted;
        }
    }
}

/// Polls an attempt until it ends. Returns the unfinished attempt and the order, if one ends the
/// runtime first.
async fn supervise<F: Future<Output = Outcome>>(
    clerk: &Clerk,
    mut running: Running<F>,
    orders: &mut mpsc::Receiver<Order>,
) -> Option<(Running<F>, Order)> {
    loop {
        let order = tokio::select! {
            biased;
            outcome = &mut running.future => {
                say(&outcome.err().unwrap_or(Report::Released));
                return None;
            }
            order = next(orders) => order,
        };
        match order {
            Order::Block => block(),
            Order::End | Order::Crash => return Some((running, order)),
            Order::Close => drop(tokio::spawn(close(clerk.clone()))),
            Order::Cancel => {
                drop(running.future);
                cancelled(&running.work, orders).await;
                return None;
            }
            Order::CancelAndBlock => {
                drop(running.future);
                let _ = running.work.try_send(Order::Release);
                block();
                return None;
            }
            // The send fails if the work has ended, and the attempt then reports that end.
            _ => drop(running.work.try_send(order)),
        }
    }
}

async fn close(clerk: Clerk) {
    IS_CLOSING.store(true, Ordering::SeqCst);
    clerk.close().await;
    report_running();
}

async fn next(orders: &mut mpsc::Receiver<Order>) -> Order {
    orders.recv().await.expect("the process exits with stdin")
}

/// Reports a cancellation, once the work has ended.
async fn cancelled(work: &mpsc::Sender<Order>, orders: &mut mpsc::Receiver<Order>) {
    if report_running() {
        let _ = work.send(next(orders).await).await;
        work.closed().await;
    }
    say(&Report::Cancelled);
}

async fn attempt(way: String, it: Attempt) -> Outcome {
    match way.as_str() {
        "guard" => guard(it).await,
        "with-guard" => with_guard(it).await,
        "with-guard-blocking" => with_guard_blocking(it).await,
        "held" => held(it).await,
        "held-all" => held_all(it).await,
        "held-mutex" => held_mutex(it).await,
        "held-once" => held_once(it).await,
        "mutex" => hold_mutex(mutex(&it).lock().await?, it).await,
        "mutex-with-guard" => mutex_with_guard(it).await,
        "mutex-passed" => passed_mutex(it).await,
        "all" => all(it).await,
        "any" => any(it).await,
        "any-on-thread" => any_on_thread(it).await,
        "once" => once(it, for_a_day).await,
        "once-forever" => once(it, OnceRequest::remember_forever).await,
        "once-on-thread" => once_on_thread(it).await,
        "ticket" => hold_ticket(resumed_ticket(&it).await?, it).await,
        "any-ticket" => any_ticket(it).await,
        "ticket-on-thread" => ticket_on_thread(it).await,
        _ => panic!("there is no way `rust-{way}`"),
    }
}

async fn guard(it: Attempt) -> Outcome {
    let request = at_most!(it.clerk.request(name()));
    let guard = match it.limit {
        Some(Duration::ZERO) => acquired(request.try_acquire().await?)?,
        limit => limited!(request, limit).acquire().await?,
    };
    hold(guard, it).await
}

async fn any(it: Attempt) -> Outcome {
    let request = at_most!(it.clerk.request_any(names()));
    let guard = match it.limit {
        Some(Duration::ZERO) => acquired(request.try_acquire().await?)?,
        limit => limited!(request, limit).acquire().await?,
    };
    hold(guard, it).await
}

async fn hold(guard: LockGuard, it: Attempt) -> Outcome {
    tokio::select! {
        biased;
        reason = guard.lost() => Err(reason.into()),
        () = it.work(guard.token(), || guard.state()) => Ok(guard.release().await?),
    }
}

fn mutex(it: &Attempt) -> &'static CohortMutex {
    MUTEX.get_or_init(|| it.clerk.mutex(name()).expect("a name").turn(Duration::MAX))
}

async fn mutex_with_guard(it: Attempt) -> Outcome {
    let mutex = mutex(&it);
    let work = async |guard: &CohortGuard| it.work(guard.token(), || guard.state()).await;
    Ok(mutex.with_guard(work).await?)
}

/// Works as the second of three local holders, so that the mutex passes the lock on under the
/// cell's fault. The third holder releases the lock at once.
async fn passed_mutex(it: Attempt) -> Outcome {
    let mutex = mutex(&it);
    // All three callers join the queue before any of them holds the lock, so this task does not
    // wait for a lock that it holds itself.
    let first = async { mutex.lock().await.map(drop) };
    let mut third = pin!(mutex.lock());
    let ((), second) = tokio::select! {
        biased;
        both = futures::future::try_join(first, mutex.lock()) => both?,
        early = &mut third => {
            drop(early?);
            return Err(Report::Failed("the third task came before the second".to_owned()));
        }
    };
    let token = second.token();
    let Err(report) = hold_mutex(second, it).await else {
        return Ok(third.await?.release().await?);
    };
    match timeout(POLL, third).await {
        Ok(Ok(third)) if third.token() == token => Err(Report::Failed(format!(
            "the lock was passed on after `{report}`"
        ))),
        _ => Err(report),
    }
}

async fn hold_mutex(guard: CohortGuard, it: Attempt) -> Outcome {
    tokio::select! {
        biased;
        reason = guard.lost() => Err(reason.into()),
        () = it.work(guard.token(), || guard.state()) => Ok(guard.release().await?),
    }
}

async fn all(it: Attempt) -> Outcome {
    let request = at_most!(it.clerk.request_all(names()));
    let guards = match it.limit {
        Some(Duration::ZERO) => acquired(request.try_acquire().await?)?,
        limit => limited!(request, limit).acquire().await?,
    };
    tokio::select! {
        biased;
        reason = guards.lost() => Err(reason.into()),
        () = it.work(guards[0].token(), || guards[0].state()) => Ok(guards.release().await?),
    }
}

async fn with_guard(it: Attempt) -> Outcome {
    let request = limited!(at_most!(it.clerk.request(name())), it.limit);
    let work = async |guard: &LockGuard| it.work(guard.token(), || guard.state()).await;
    Ok(request.with_guard(work).await?)
}

async fn with_guard_blocking(it: Attempt) -> Outcome {
    let request = limited!(at_most!(it.clerk.request(name())), it.limit);
    let work = |guard: &LockGuard| it.work_on_thread(guard.token(), || guard.state());
    Ok(request.with_guard_blocking(work).await?)
}

async fn once(it: Attempt, remember: fn(OnceRequest) -> OnceRequest) -> Outcome {
    let request = limited!(remember(at_most!(it.clerk.once(name(), "key"))), it.limit);
    let job = async |job: &OnceGuard| {
        it.work(job.token(), || job.state()).await;
        Ok(())
    };
    request.run(job).await?.ok_or_else(not_due)?
}

async fn held(it: Attempt) -> Outcome {
    let request = limited!(at_most!(it.clerk.request(name())), it.limit);
    let guard = request.acquire().await?;
    let work = async |guard: &LockGuard| it.work(guard.token(), || guard.state()).await;
    Ok(guard.with_guard(work).await?)
}

async fn held_all(it: Attempt) -> Outcome {
    let request = limited!(at_most!(it.clerk.request_all(names())), it.limit);
    let guards = request.acquire().await?;
    let work = async |all: &LockGuards| it.work(all[0].token(), || all[0].state()).await;
    Ok(guards.with_guards(work).await?)
}

async fn held_mutex(it: Attempt) -> Outcome {
    let guard = mutex(&it).lock().await?;
    let work = async |guard: &CohortGuard| it.work(guard.token(), || guard.state()).await;
    Ok(guard.with_guard(work).await?)
}

async fn held_once(it: Attempt) -> Outcome {
    let request = limited!(for_a_day(at_most!(it.clerk.once(name(), "key"))), it.limit);
    let guard = request.begin().await?.due().ok_or_else(not_due)?;
    let job = async |job: &OnceGuard| {
        it.work(job.token(), || job.state()).await;
        Ok(())
    };
    guard.with_guard(job).await?
}

async fn once_on_thread(it: Attempt) -> Outcome {
    let request = limited!(for_a_day(at_most!(it.clerk.once(name(), "key"))), it.limit);
    let job = |job: &OnceGuard| -> Outcome {
        it.work_on_thread(job.token(), || job.state());
        Ok(())
    };
    request.with_guard_blocking(job).await??.ok_or_else(not_due)
}

async fn any_on_thread(it: Attempt) -> Outcome {
    let request = limited!(at_most!(it.clerk.request_any(names())), it.limit);
    let work = |guard: &LockGuard| it.work_on_thread(guard.token(), || guard.state());
    Ok(request.with_guard_blocking(work).await?)
}

async fn resumed_ticket(it: &Attempt) -> Result<TicketGuard, Report> {
    let request = it.clerk.request(name());
    let (ticket, _) = match it.limit {
        Some(Duration::ZERO) => acquired(request.try_acquire_ticket(lease()).await?)?,
        limit => limited!(request, limit).acquire_ticket(lease()).await?,
    };
    Ok(it.clerk.resume_ticket(&ticket).await?)
}

async fn any_ticket(it: Attempt) -> Outcome {
    let request = it.clerk.request_any(names());
    let (ticket, ..) = match it.limit {
        Some(Duration::ZERO) => acquired(request.try_acquire_ticket(lease()).await?)?,
        limit => limited!(request, limit).acquire_ticket(lease()).await?,
    };
    hold_ticket(it.clerk.resume_ticket(&ticket).await?, it).await
}

async fn hold_ticket(guard: TicketGuard, it: Attempt) -> Outcome {
    tokio::select! {
        biased;
        reason = guard.lost() => Err(reason.into()),
        () = it.work(guard.token(), || guard.state()) => Ok(guard.release().await?),
    }
}

async fn ticket_on_thread(it: Attempt) -> Outcome {
    let guard = resumed_ticket(&it).await?;
    let work = |guard: &TicketGuard| it.work_on_thread(guard.token(), || guard.state());
    Ok(guard.with_guard_blocking(work).await?)
}

impl Attempt {
    /// Works until it is told to release, or is dropped.
    async fn work(mut self, token: Token, state: impl Fn() -> GuardState) {
        say(&Report::Held(Some(token)));
        if hangs() {
            return hang();
        }
        loop {
            match next(&mut self.orders).await {
                Order::Check => answer_check(state()),
                Order::Again => match MUTEX.get() {
                    Some(mutex) => drop(mutex.lock().await),
                    None => drop(self.clerk.acquire(name()).await),
                },
                _ => return,
            }
        }
    }

    /// Works until it is told to release, or sees that its lock is lost.
    fn work_on_thread(mut self, token: Token, state: impl Fn() -> GuardState) {
        IS_ON_THREAD.store(true, Ordering::SeqCst);
        say(&Report::Held(Some(token)));
        if hangs() {
            hang();
        }
        while !hangs() && goes_on(&state) {
            match self.orders.try_recv() {
                Ok(Order::Check) => answer_check(state()),
                Ok(Order::Again) => drop(Handle::current().block_on(self.clerk.acquire(name()))),
                Ok(_) => break,
                Err(_) => pause(),
            }
        }
        IS_ON_THREAD.store(false, Ordering::SeqCst);
    }
}

const fn for_a_day(request: OnceRequest) -> OnceRequest {
    request.remember(Duration::from_hours(24))
}
