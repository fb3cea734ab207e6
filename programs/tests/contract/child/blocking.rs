//! The drivers of the blocking client. A cancellation is an early return, which drops the guard.

use std::sync::atomic::Ordering;
use std::thread;
use std::time::Duration;

use lockservice::blocking::{Clerk, LockGuard, OnceRequest};
use lockservice::{GuardState, Ticket, Token};
use tokio::sync::mpsc;

use super::errors::{acquired, not_due};
use super::{
    CAPACITY, IS_CLOSING, IS_ON_THREAD, Outcome, answer_check, at_most, block, builder, crash,
    goes_on, hang, hangs, lease, limited, name, names, pause, read_orders, report_running, say,
};
use crate::protocol::{Order, Report};

struct Driver {
    clerk: Clerk,
    orders: mpsc::Receiver<Order>,
    limit: Option<Duration>,
}

/// Runs the attempts on another thread, so that this one can close the clerk or crash beside them.
pub(super) fn run(way: &str) {
    let mut orders = read_orders();
    // A blocking clerk cannot connect lazily, and a short timeout may expire on a busy machine, so
    // the driver retries until it is connected.
    let clerk = std::iter::repeat_with(|| Clerk::connect_with(builder())).find_map(Result::ok);
    let clerk = clerk.expect("it tries until it is connected");
    let (work, inbox) = mpsc::channel(CAPACITY);
    let driver = Driver {
        clerk: clerk.clone(),
        orders: inbox,
        limit: None,
    };
    let way = way.to_owned();
    thread::spawn(move || driver.serve(&way));
    say(&Report::Ready);
    while let Some(order) = orders.blocking_recv() {
        match order {
            Order::Close => {
                IS_CLOSING.store(true, Ordering::SeqCst);
                clerk.clone().close();
                report_running();
            }
            Order::Crash => crash(),
            _ => work.blocking_send(order).expect("the attempts go on"),
        }
    }
}

pub(super) fn answer_idle(order: Order) {
    match order {
        Order::Check => say(&Report::Idle),
        Order::Cancel => say(&Report::Cancelled),
        _ => {}
    }
}

impl Driver {
    fn serve(mut self, way: &str) {
        while let Some(order) = self.orders.blocking_recv() {
            let Order::Acquire(limit) = order else {
                answer_idle(order);
                continue;
            };
            self.limit = limit;
            match self.attempt(way) {
                Ok(()) => say(&Report::Released),
                Err(Report::Blocked) => block(),
                Err(report) => say(&report),
            }
        }
    }

    fn attempt(&mut self, way: &str) -> Outcome {
        match way {
            "guard" => self.guard(),
            "with-lock" => self.with_lock(),
            "all" => self.all(),
            "any" => self.any(),
            "once" => {
                let day = Duration::from_hours(24);
                self.once(self.clerk.once(name(), "key").remember(day))
            }
            "once-forever" => self.once(self.clerk.once(name(), "key").remember_forever()),
            "any-ticket" => self.any_ticket(),
            "ticket" => self.ticket(),
            _ => panic!("there is no way `blocking-{way}`"),
        }
    }

    fn guard(&mut self) -> Outcome {
        let request = at_most!(self.clerk.request(name()));
        self.hold(match self.limit {
            Some(Duration::ZERO) => acquired(request.try_acquire()?)?,
            limit => limited!(request, limit).acquire()?,
        })
    }

    fn any(&mut self) -> Outcome {
        let request = at_most!(self.clerk.request_any(names()));
        self.hold(match self.limit {
            Some(Duration::ZERO) => acquired(request.try_acquire()?)?,
            limit => limited!(request, limit).acquire()?,
        })
    }

    fn hold(&mut self, guard: LockGuard) -> Outcome {
        self.work(guard.token(), || guard.state())?;
        Ok(guard.release()?)
    }

    fn with_lock(&mut self) -> Outcome {
        let request = limited!(at_most!(self.clerk.request(name())), self.limit);
        request.with_lock(|guard| self.work_in_closure(guard.token(), || guard.state()))?
    }

    fn all(&mut self) -> Outcome {
        let clerk = self.clerk.clone();
        clerk.with_locks(names(), |all| {
            self.work_in_closure(all[0].token(), || all[0].state())
        })?
    }

    fn once(&mut self, request: OnceRequest) -> Outcome {
        let request = at_most!(request);
        let once = match self.limit {
            Some(Duration::ZERO) => acquired(request.try_begin()?)?,
            limit => limited!(request, limit).begin()?,
        };
        let job = once.due().ok_or_else(not_due)?;
        self.work(job.token(), || job.state())?;
        Ok(job.succeed()?)
    }

    fn ticket(&mut self) -> Outcome {
        let request = self.clerk.request(name());
        let (ticket, _) = match self.limit {
            Some(Duration::ZERO) => acquired(request.try_acquire_ticket(lease())?)?,
            limit => limited!(request, limit).acquire_ticket(lease())?,
        };
        self.resume(&ticket)
    }

    fn any_ticket(&mut self) -> Outcome {
        let request = self.clerk.request_any(names());
        let (ticket, ..) = match self.limit {
            Some(Duration::ZERO) => acquired(request.try_acquire_ticket(lease())?)?,
            limit => limited!(request, limit).acquire_ticket(lease())?,
        };
        self.resume(&ticket)
    }

    fn resume(&mut self, ticket: &Ticket) -> Outcome {
        let guard = self.clerk.resume_ticket(ticket)?;
        self.work(guard.token(), || guard.state())?;
        Ok(guard.release()?)
    }

    fn work_in_closure(&mut self, token: Token, state: impl Fn() -> GuardState) -> Outcome {
        IS_ON_THREAD.store(true, Ordering::SeqCst);
        let outcome = self.work(token, state);
        IS_ON_THREAD.store(false, Ordering::SeqCst);
        outcome
    }

    /// Works until an order ends that. Returns `Ok` after a loss, so the way must report it.
    fn work(&mut self, token: Token, state: impl Fn() -> GuardState) -> Outcome {
        say(&Report::Held(Some(token)));
        if hangs() {
            hang();
            return Ok(());
        }
        while goes_on(&state) {
            match self.orders.try_recv() {
                Ok(Order::Check) => answer_check(state()),
                Ok(Order::Block) => block(),
                Ok(Order::Again) => drop(self.clerk.acquire(name())),
                Ok(Order::Cancel) => return Err(Report::Cancelled),
                Ok(Order::CancelAndBlock) => return Err(Report::Blocked),
                Ok(_) => break,
                Err(_) => pause(),
            }
        }
        Ok(())
    }
}
