//! The situations: the rows of the table. Each is written once, for all ways.

mod ending;
mod hold_limit;
mod network;
mod program;
mod servers;

use std::time::Duration;

use futures::future::LocalBoxFuture;
use lockservice_test_support::wait::Verdict;

use crate::scene::Scene;
use crate::servers::Fault;
use crate::ways::{Ability, Layer, Way};

/// No test waits it out, so a lock that comes free was released.
pub(crate) const LONG_LEASE: Duration = Duration::from_hours(1);

/// The default lease, and the shortest that `lock.sh` takes. Tests wait it out.
const SHORT_LEASE: Duration = Duration::from_secs(10);

/// Tests wait it out too, but it has room for an outage of some seconds on a busy machine.
const ROOMY_LEASE: Duration = Duration::from_secs(24);

/// No test waits it out, so a call fails only if it is refused.
const LONG_TIMEOUT: Duration = Duration::from_mins(10);

/// The timeout of calls that are meant to fail.
const SHORT_TIMEOUT: Duration = Duration::from_secs(4);

/// Usually enough for a driver to act on an order. If it is not, the cell is only easier.
const MOMENT: Duration = Duration::from_millis(300);

type Play = dyn for<'a> Fn(&'a mut Scene<'_>) -> LocalBoxFuture<'a, Verdict>;

/// What happens to a program that waits, holds or releases, and the settings that it has.
#[expect(
    clippy::struct_excessive_bools,
    reason = "they are independent settings"
)]
pub(crate) struct Situation {
    pub(crate) name: &'static str,
    pub(crate) play: Box<Play>,
    needs: &'static [Ability],
    pub(crate) fault: Fault,
    pub(crate) has_proxies: bool,
    /// Who the driver is, if the servers have an access policy.
    pub(crate) identity: &'static str,
    pub(crate) lease: Duration,
    /// The timeout of a call, or none for the way's default.
    pub(crate) timeout: Option<Duration>,
    /// How many locks a way gets that takes any one of several.
    pub(crate) choices: usize,
    /// How a command starts its work, if not in its own process.
    pub(crate) nesting: Option<&'static str>,
    /// The longest time for which the way may hold its lock.
    pub(crate) at_most: Option<Duration>,
    /// Whether the work hangs as soon as it has begun.
    pub(crate) hangs: bool,
    /// Whether the program will be ordered to crash.
    pub(crate) crashes: bool,
    /// The layer of a client that has to cope with it.
    pub(crate) layer: Layer,
    /// Whether it waits for no lease or timeout, and so can start last.
    pub(crate) is_quick: bool,
}

pub(crate) fn all() -> Vec<Situation> {
    let all = [
        servers::all(),
        network::all(),
        program::all(),
        hold_limit::all(),
        ending::all(),
    ];
    all.into_iter().flatten().collect()
}

impl Situation {
    fn new(
        name: &'static str,
        play: impl AsyncFn(&mut Scene<'_>) -> Verdict + Copy + 'static,
    ) -> Self {
        Self {
            name,
            play: Box::new(move |scene| Box::pin(async move { play(scene).await })),
            needs: &[],
            fault: Fault::None,
            has_proxies: false,
            identity: "",
            lease: LONG_LEASE,
            timeout: Some(LONG_TIMEOUT),
            choices: 3,
            nesting: None,
            at_most: None,
            hangs: false,
            crashes: false,
            layer: Layer::Holding,
            is_quick: false,
        }
    }

    /// Whether this can happen to that way, and reaches code that the way has of its own.
    pub(crate) fn meets(&self, way: &Way) -> bool {
        self.layer <= way.layer && self.needs.iter().all(|ability| way.can(*ability))
    }

    fn needing(self, needs: &'static [Ability]) -> Self {
        Self { needs, ..self }
    }

    fn after(self, fault: Fault) -> Self {
        Self {
            fault,
            layer: Layer::Session,
            ..self
        }
    }

    fn lease(self, lease: Duration) -> Self {
        Self { lease, ..self }
    }

    fn timeout(self, timeout: Option<Duration>) -> Self {
        Self { timeout, ..self }
    }

    const fn with_proxies(mut self) -> Self {
        self.has_proxies = true;
        self
    }

    fn layer(self, layer: Layer) -> Self {
        Self { layer, ..self }
    }

    const fn quick(mut self) -> Self {
        self.is_quick = true;
        self
    }
}
