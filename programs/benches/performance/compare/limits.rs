//! Compares callers that have a time limit with patient ones, at a lock that most of them miss.

use std::time::Duration;

use lockservice::testkit::{Proxy, Uplink};
use lockservice::{AcquireError, Clerk};
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep, sleep_until};

use super::System;
use super::load::Span;
use crate::deployment::Deployment;
use crate::{Common, TIMEOUT, spread};

/// How long each caller holds the lock.
const WORK: Duration = Duration::from_millis(5);

/// Clients that take one lock again and again.
#[derive(Debug, Clone, Copy)]
struct Crowd {
    clients: u32,
    round_trip: Duration,
    limit: Duration,
}

const CROWDS: [Crowd; 2] = [
    Crowd {
        clients: 40,
        round_trip: Duration::from_millis(40),
        limit: Duration::from_millis(500),
    },
    Crowd {
        clients: 100,
        round_trip: Duration::from_millis(2),
        limit: Duration::from_millis(200),
    },
];

/// Prints a row for each crowd, and each of the `systems` that has time limits.
pub(super) async fn measure(common: &Common, systems: &[(String, System)], measured: Duration) {
    println!("| load | system | patient | with the limit | share | lowest | highest |");
    println!("{}|", "|---".repeat(7));
    for crowd in CROWDS.into_iter().take(common.scale(usize::MAX, 1)) {
        let Crowd {
            clients,
            round_trip,
            limit,
        } = crowd;
        let span = Span {
            warm_up: 2 * limit,
            measured,
        };
        // The clerks are this program's, so only the first of our systems counts as itself.
        let rivals = systems
            .iter()
            .filter(|(_, it)| matches!(it, System::Rival(it) if it.is_postgres()));
        for (name, system) in systems.iter().take(1).chain(rivals) {
            let mut rounds = Vec::new();
            for _ in 0..common.runs(3) {
                let patient = Crowd {
                    limit: TIMEOUT,
                    ..crowd
                }
                .run(system, span)
                .await;
                rounds.push([patient, crowd.run(system, span).await].map(f64::from));
            }
            let [patient, limited] = [0, 1].map(|at| spread(rounds.iter().map(|it| it[at]))[1]);
            let [lowest, share, highest] = spread(rounds.iter().map(|it| it[1] / it[0]));
            println!(
                "| {clients} clients at {round_trip:?}, limit {limit:?} | {name} | {patient} \
                 | {limited} | {share:.2} | {lowest:.2} | {highest:.2} |"
            );
        }
    }
}

impl Crowd {
    /// Returns the completions in the measured time.
    async fn run(self, system: &System, span: Span) -> u32 {
        let rival = match system {
            System::Ours(deployment) => return self.run_clerks(deployment, span).await,
            System::Rival(rival) => rival,
        };
        let proxy = Proxy::start(rival.address().clone()).await.expect("a port");
        proxy.set_round_trip(self.round_trip);
        let times = [self.limit, WORK, span.warm_up, span.measured];
        let mut client = tokio::process::Command::from(rival.client());
        client.arg("postgres-limits").arg(proxy.addr().to_string());
        client.arg(self.clients.to_string());
        client.args(times.map(|it| it.as_millis().to_string()));
        let output = client.output().await.expect("the client runs");
        let count = String::from_utf8_lossy(&output.stdout).trim().parse();
        count.unwrap_or_else(|_| panic!("{output:?}"))
    }

    async fn run_clerks(self, deployment: &Deployment, span: Span) -> u32 {
        let uplink = Uplink::to(&deployment.leader_first().await).await;
        let mut clerks = Vec::new();
        for _ in 0..self.clients {
            clerks.push(uplink.builder().connect().await.expect("a clerk"));
        }
        uplink.delay(self.round_trip);
        let from = Instant::now() + span.warm_up;
        let mut callers = JoinSet::new();
        for clerk in clerks {
            callers.spawn(self.call(clerk, from, from + span.measured));
            // Callers that began together would also give up together, which hides a collapse.
            sleep(span.warm_up / 2 / self.clients).await;
        }
        callers.join_all().await.into_iter().sum()
    }

    async fn call(self, clerk: Clerk, from: Instant, until: Instant) -> u32 {
        let mut done = 0;
        loop {
            let acquired = tokio::select! {
                biased;
                () = sleep_until(until) => break,
                acquired = clerk.request("limits").timeout(self.limit).acquire() => acquired,
            };
            match acquired {
                Ok(guard) => {
                    done += u32::from(Instant::now() >= from);
                    sleep(WORK).await;
                    guard.release().await.expect("it was held");
                }
                Err(AcquireError::TimedOut { .. } | AcquireError::Unavailable(_)) => {}
                Err(error) => panic!("{error}"),
            }
        }
        clerk.close().await;
        done
    }
}
