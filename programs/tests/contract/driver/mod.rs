//! The table's end of a driver.
//!
//! A library's driver is a process that speaks the [protocol](crate::protocol). A way that is a
//! program itself has an adapter here instead, which turns orders into command lines and signals,
//! and exit codes into reports.

mod http;
mod launcher;
mod lines;
mod lockc;
mod script;

use std::fmt::Write as _;
use std::future::pending;
use std::time::{Duration, Instant};

use lockservice_test_support::wait::{Verdict, ensure, within};
use tokio::sync::mpsc;

pub(crate) use self::launcher::Launcher;
use crate::control::Control;
use crate::protocol::{Order, Report};
use crate::ways::{Kind, Way};

/// More lines than a situation has in flight.
const CAPACITY: usize = 16;

/// How many lines of a dialogue a failed cell shows.
const SHOWN_LINES: usize = 12;

/// Sends orders, and receives reports.
pub(crate) struct Driver {
    orders: mpsc::Sender<Order>,
    reports: mpsc::Receiver<Report>,
    /// A report that was only awaited, or came in place of the answer to a check.
    unread: Option<Report>,
    begun: Instant,
    dialogue: Vec<(Duration, String)>,
}

/// The other end of a [`Driver`].
struct Link {
    orders: mpsc::Receiver<Order>,
    reports: mpsc::Sender<Report>,
}

impl Driver {
    /// Also returns the future that drives the way. It completes only with an error.
    pub(crate) fn new(way: &Way, launcher: &Launcher) -> (Self, impl Future<Output = Verdict>) {
        let (orders, taken) = mpsc::channel(CAPACITY);
        let (said, reports) = mpsc::channel(CAPACITY);
        let driver = Self {
            orders,
            reports,
            unread: None,
            begun: Instant::now(),
            dialogue: Vec::new(),
        };
        let link = Link {
            orders: taken,
            reports: said,
        };
        (driver, drive(&way.kind, launcher, link))
    }

    pub(crate) fn tell(&mut self, order: Order) {
        self.dialogue
            .push((self.begun.elapsed(), format!("> {order}")));
        self.orders
            .try_send(order)
            .expect("the driver takes orders");
    }

    async fn next(&mut self) -> Verdict<Report> {
        if let Some(report) = self.unread.take() {
            return Ok(report);
        }
        let report = within("a report", self.reports.recv()).await?;
        Ok(self.note(report.ok_or("the driver has ended")?))
    }

    fn note(&mut self, report: Report) -> Report {
        self.dialogue
            .push((self.begun.elapsed(), format!("< {report}")));
        report
    }

    /// Returns the next report, but no late answer to a check.
    pub(crate) async fn report(&mut self) -> Verdict<Report> {
        loop {
            match self.next().await? {
                Report::Idle => {}
                report => return Ok(report),
            }
        }
    }

    /// Checks that the next report comes within `bound`, and leaves it unread.
    pub(crate) async fn reports_within(
        &mut self,
        bound: Duration,
        control: Control<'_>,
    ) -> Verdict {
        self.unread = Some(control.within(bound, "a report", self.report()).await?);
        Ok(())
    }

    pub(crate) fn try_report(&mut self) -> Option<Report> {
        let report = self.reports.try_recv().ok()?;
        Some(self.note(report))
    }

    pub(crate) async fn expect(&mut self, expected: Report) -> Verdict {
        let report = self.report().await?;
        ensure!(
            report == expected,
            "expected `{expected}`, found `{report}`"
        );
        Ok(())
    }

    /// Asks whether the work runs, and has not been told to stop.
    pub(crate) async fn is_working(&mut self) -> Verdict<bool> {
        self.tell(Order::Check);
        let report = self.next().await?;
        let is_working = report == Report::Working;
        self.unread = Some(report).filter(|it| !matches!(it, Report::Working | Report::Idle));
        Ok(is_working)
    }

    pub(crate) fn transcript(&self) -> String {
        let mut text = String::new();
        for (time, line) in &self.dialogue[self.dialogue.len().saturating_sub(SHOWN_LINES)..] {
            writeln!(text, "{:7.2} {line}", time.as_secs_f64()).expect("a string takes it");
        }
        text
    }
}

async fn drive(kind: &Kind, launcher: &Launcher, mut link: Link) -> Verdict {
    match kind {
        Kind::Lines(command, dir) => lines::relay(command, dir, launcher, &mut link).await?,
        Kind::Http => http::serve(launcher, &mut link).await?,
        _ => link.say(Report::Ready),
    }
    let mut shell = None;
    loop {
        let limit = link.next_attempt().await;
        let link = &mut link;
        let report = match kind {
            Kind::Lines(..) | Kind::Http => Report::Defunct("the driver has exited".to_owned()),
            Kind::Script(name, text) => script::attempt(name, text, limit, launcher, link).await?,
            Kind::Ticket(options) => lockc::ticket(options, limit, launcher, link).await?,
            Kind::Elect => lockc::elect(launcher, link).await?,
            Kind::Shell => lockc::shell(&mut shell, limit, launcher, link).await?,
        };
        link.say(report);
    }
}

impl Link {
    /// Cancel safe.
    async fn order(&mut self) -> Order {
        match self.orders.recv().await {
            Some(order) => order,
            None => pending().await,
        }
    }

    fn say(&self, report: Report) {
        self.reports
            .try_send(report)
            .expect("the table reads reports");
    }

    /// Answers as an idle driver until it is told to acquire. Returns the time limit.
    async fn next_attempt(&mut self) -> Option<Duration> {
        loop {
            match self.order().await {
                Order::Acquire(limit) => return limit,
                Order::Check => self.say(Report::Idle),
                Order::Release => {}
                _ => self.say(Report::Cancelled),
            }
        }
    }
}
