//! What loopback and short requests hide: distance, and a steady load on the same client.

use std::fmt::{self, Display, Formatter};
use std::time::Duration;

use futures::future::join;
use lockservice::testkit::Direction;
use tempfile::NamedTempFile;

use super::has_costly_callers;
use super::programs::fresh_names;
use crate::clients::Driver;
use crate::history::Effect;
use crate::load::{WHOLE_RUN_MS, await_work, pause, settle};
use crate::protocol::Request;
use crate::stage::Stage;
use crate::ways::{Language, Way};

/// It shows whatever a client sends one at a time.
const ROUND_TRIP: Duration = Duration::from_millis(40);

/// The time that a load gets to fill the client's queues.
const WARM_UP_MS: u64 = 500;

const LONG_WAITERS: usize = 200;

#[derive(Debug, Clone, Copy, Default)]
pub(super) struct Conditions {
    is_distant: bool,
    load: Option<Load>,
}

#[derive(Debug, Clone, Copy)]
enum Load {
    /// More tasks than the client has calls in flight cycle locks of their own.
    Batch,
    LongWaiters,
}

impl Conditions {
    /// The libraries take turns at the batch, as one can saturate a processor. The periods of load
    /// and distance are coprime to each other and to those of TLS and nginx, so all of them meet.
    pub(super) fn draw(stage: &Stage, driver: &Driver, turn: usize) -> Self {
        let language = driver.client.language;
        let turn = turn
            + match language {
                Language::Rust | Language::Lockc => 0,
                Language::Python => 1,
                Language::Node => 2,
            };
        let load = [Some(Load::Batch), Some(Load::LongWaiters), None][turn % 3];
        let load = load.filter(|_| !has_costly_callers(stage, driver));
        Self {
            is_distant: turn % 5 < 3,
            // Each `lockc` is a client of its own, which shares no queue with a load.
            load: load.filter(|_| language != Language::Lockc),
        }
    }

    pub(super) const fn has_batch(self) -> bool {
        matches!(self.load, Some(Load::Batch))
    }

    /// Imposes the conditions on `driver` while the `programs` run. Distance needs proxies.
    pub(super) async fn around(self, stage: &Stage, driver: &Driver, programs: impl Future) {
        if self.is_distant {
            set_round_trip(driver, ROUND_TRIP);
        }
        if let Some(load) = self.load {
            let from = stage.now();
            // The load lasts as long as the programs, however slow the machine is.
            let running = NamedTempFile::new_in(&stage.dir).expect("the directory is writable");
            let requests = load.prepare(stage, driver.client.language, &running).await;
            let warmed_up = async {
                pause(WARM_UP_MS).await;
                programs.await;
                drop(running);
            };
            join(settle(driver, requests), warmed_up).await;
            stage.record(from, Effect::Occupied(driver.client));
        } else {
            programs.await;
        }
        set_round_trip(driver, Duration::ZERO);
    }
}

impl Load {
    async fn prepare(
        self,
        stage: &Stage,
        language: Language,
        running: &NamedTempFile,
    ) -> Vec<Request> {
        let running = Some(running.path().display().to_string());
        match self {
            Self::Batch => vec![Request {
                way: Way::Batch,
                names: fresh_names(stage, batch_tasks(language)),
                running,
                ..Request::default()
            }],
            Self::LongWaiters => {
                let names = fresh_names(stage, LONG_WAITERS);
                let hold = |name: &String| Request {
                    running: running.clone(),
                    ..Request::new(Way::Guard, name, WHOLE_RUN_MS)
                };
                await_work(stage, stage.rival(), names.iter().map(hold).collect()).await;
                let wait = |name: &String| Request::new(Way::Closure, name, 0);
                names.iter().map(wait).collect()
            }
        }
    }
}

/// A clerk has 512 calls in flight, and Node has 32 acquires and 32 releases.
const fn batch_tasks(language: Language) -> usize {
    match language {
        Language::Rust | Language::Lockc => 1_200,
        // With more, the event loop would be the longest queue.
        Language::Python => 700,
        Language::Node => 128,
    }
}

fn set_round_trip(driver: &Driver, time: Duration) {
    for proxy in &driver.proxies {
        proxy.delay(Direction::Requests, time / 2);
        proxy.delay(Direction::Replies, time / 2);
    }
}

impl Display for Conditions {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        if self.is_distant {
            write!(f, "{ROUND_TRIP:?} away")?;
        } else {
            f.write_str("on loopback")?;
        }
        f.write_str(match self.load {
            Some(Load::Batch) => ", beside a batch",
            Some(Load::LongWaiters) => ", beside long waiters",
            None => "",
        })
    }
}
