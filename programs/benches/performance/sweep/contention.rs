//! Lets a few clients take turns at one lock, and flags a dip in their rate or a long tail.

use std::time::{Duration, Instant};

use futures::future::join_all;

use super::Run;
use super::client::Client;
use super::features::LOCK;
use super::interface::Mode;
use crate::name;

const CLIENTS: [usize; 5] = [1, 2, 3, 4, 16];

/// The factor by which the 99th percentile of the cycles may exceed their median.
const MAX_TAIL: f64 = 5.0;

struct Figures {
    clients: usize,
    per_second: f64,
    /// The 99th percentile, divided by the median.
    tail: f64,
}

impl Figures {
    /// Fewer clients may be slower in proportion, as each waits for its round trips.
    fn is_below_half_of(&self, other: &Self) -> bool {
        let share = (self.clients as f64 / other.clients as f64).min(1.0);
        self.per_second < other.per_second * share / 2.0
    }
}

pub(super) async fn sweep(run: &mut Run<'_>) {
    let deployment = run.deploy().await;
    let span = Duration::from_millis(run.common.scale(1_000, 20));
    let counts = run.common.scale::<&[usize]>(&CLIENTS, &CLIENTS[..2]);
    for interface in run.interfaces {
        let mut clients = Vec::new();
        for _ in 0..counts[counts.len() - 1] {
            clients.push(Client::start(*interface, &deployment, run).await);
        }
        for mode in [Mode::Exclusive, Mode::Shared, Mode::Counted] {
            let mut all = Vec::new();
            for &count in counts {
                all.push(take_turns(&mut clients[..count], mode, span).await);
            }
            let text = |it: &Figures| format!("{}: {:.0}/s", it.clients, it.per_second);
            run.report(
                &format!("{} lock by {}", name(&mode), name(interface)),
                &all.iter().map(text).collect::<Vec<_>>().join(", "),
                flags(&all),
            );
        }
    }
}

fn flags(all: &[Figures]) -> Vec<String> {
    let neighbours = all
        .windows(2)
        .flat_map(|it| [[&it[0], &it[1]], [&it[1], &it[0]]]);
    let dips = neighbours.filter(|[one, other]| one.is_below_half_of(other));
    let dips = dips.map(|[one, other]| {
        let share = one.per_second / other.per_second;
        format!(
            "{} clients have {share:.2} of the rate of {}",
            one.clients, other.clients
        )
    });
    let tails = all.iter().filter(|it| it.tail > MAX_TAIL);
    let tails = tails.map(|it| {
        format!(
            "the p99 of {} clients is {:.0} medians",
            it.clients, it.tail
        )
    });
    dips.chain(tails).collect()
}

async fn take_turns(clients: &mut [Client], mode: Mode, span: Duration) -> Figures {
    let begun = Instant::now();
    let cycles = clients.iter_mut().map(async |client| {
        let mut cycles = Vec::new();
        while cycles.is_empty() || begun.elapsed() < span {
            let asked = Instant::now();
            client.acquire(LOCK, mode).await;
            client.release(LOCK).await;
            cycles.push(asked.elapsed());
        }
        cycles
    });
    let mut cycles = join_all(cycles).await.concat();
    let per_second = cycles.len() as f64 / begun.elapsed().as_secs_f64();
    cycles.sort_unstable();
    let percentile = |percent: usize| cycles[(cycles.len() - 1) * percent / 100];
    Figures {
        clients: clients.len(),
        per_second,
        tail: percentile(99).div_duration_f64(percentile(50)),
    }
}
