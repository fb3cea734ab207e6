//! A child process with clerks that hold one lock each. It answers each [`Order`] on its standard
//! input with a [`Report`], as lines of JSON.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::time::{Duration, Instant, SystemTime};

use futures::{StreamExt as _, stream};
use lockservice::internals::config::LEASE_MARGIN;
use lockservice::{Clerk, ClerkBuilder, Error, GuardState, LockGuard, Unavailable};
use serde::{Deserialize, Serialize};
use tokio::io::{AsyncBufReadExt as _, BufReader, stdin};

use crate::deployment::client_tls;

#[derive(Debug, Serialize, Deserialize)]
pub(super) enum Order {
    Arrive(Arrival),
    Report { since: SystemTime },
}

#[derive(Debug, Serialize, Deserialize)]
pub(super) struct Arrival {
    pub(super) servers: String,
    pub(super) certificates: Option<PathBuf>,
    pub(super) lease: Duration,
    pub(super) clerks: usize,
    pub(super) at_once: usize,
}

#[derive(Debug, Default, Serialize, Deserialize)]
pub(super) struct Report {
    pub(super) held: usize,
    pub(super) lost: usize,
    /// Holders for which no renewal that they sent after `since` has been answered yet.
    pub(super) unrenewed: usize,
    /// The least time for which a held lock is still safe.
    pub(super) margin: Option<Duration>,
    /// The arrivals that failed, by the kind of error.
    pub(super) errors: BTreeMap<String, usize>,
}

impl Report {
    pub(super) fn merge(mut self, other: Self) -> Self {
        self.held += other.held;
        self.lost += other.lost;
        self.unrenewed += other.unrenewed;
        self.margin = self.margin.into_iter().chain(other.margin).min();
        for (kind, count) in other.errors {
            *self.errors.entry(kind).or_default() += count;
        }
        self
    }
}

pub(crate) async fn serve() {
    lockservice::internals::descriptors::raise_limit();
    let mut holders = Holders::default();
    let mut orders = BufReader::new(stdin()).lines();
    while let Some(order) = orders.next_line().await.expect("a pipe") {
        let report = match serde_json::from_str(&order).expect("an order") {
            Order::Arrive(arrival) => holders.arrive(arrival).await,
            Order::Report { since } => holders.report(since),
        };
        println!("{}", serde_json::to_string(&report).expect("plain data"));
    }
}

#[derive(Default)]
struct Holders {
    all: Vec<(Clerk, LockGuard)>,
    /// How long a lock is safe after a renewal was sent.
    safe_for: Duration,
}

impl Holders {
    async fn arrive(&mut self, arrival: Arrival) -> Report {
        let lease = arrival.lease;
        self.safe_for = lease.saturating_sub(lease / LEASE_MARGIN);
        let mut builder = Clerk::builder(arrival.servers.parse().expect("addresses")).lease(lease);
        if let Some(certificates) = &arrival.certificates {
            builder = builder.tls(client_tls(certificates));
        }
        let mut arrivals = stream::iter(0..arrival.clerks)
            .map(|number| hold(builder.clone(), number))
            .buffer_unordered(arrival.at_once);
        let mut report = Report::default();
        while let Some(arrived) = arrivals.next().await {
            match arrived {
                Ok(holder) => self.all.push(holder),
                Err(error) => *report.errors.entry(kind(&error)).or_default() += 1,
            }
        }
        report.merge(self.report(SystemTime::now()))
    }

    fn report(&self, since: SystemTime) -> Report {
        let elapsed = since.elapsed().unwrap_or_default();
        let now = Instant::now();
        let guards = self.all.iter().map(|(_, guard)| guard);
        let margins: Vec<_> = guards
            .filter(|guard| guard.state() != GuardState::Lost)
            .map(|guard| guard.safe_until() - now)
            .collect();
        let is_unrenewed = |margin: &&Duration| **margin + elapsed < self.safe_for;
        Report {
            held: margins.len(),
            lost: self.all.len() - margins.len(),
            unrenewed: margins.iter().filter(is_unrenewed).count(),
            margin: margins.into_iter().min(),
            errors: BTreeMap::new(),
        }
    }
}

async fn hold(builder: ClerkBuilder, number: usize) -> Result<(Clerk, LockGuard), Error> {
    let clerk = builder.connect().await?;
    let name = format!("fleet/{}/{number}", std::process::id());
    let guard = clerk.acquire(&name).await?;
    Ok((clerk, guard))
}

fn kind(error: &Error) -> String {
    match error.unavailable() {
        Some(Unavailable::Overloaded { .. }) => "Overloaded".to_owned(),
        Some(Unavailable::Unanswered { .. }) => "Unanswered".to_owned(),
        _ => error.to_string(),
    }
}
