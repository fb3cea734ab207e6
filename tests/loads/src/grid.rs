//! The cells of the table: which combinations of load, distance and fault are run.

use std::collections::BTreeSet;
use std::fmt;
use std::time::Duration;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Callers {
    /// They share one clerk.
    Tasks(u32),
    Clerks(u32),
    /// Each of the clerks has as many tasks.
    Groups {
        clerks: u32,
        tasks: u32,
    },
}

impl Callers {
    pub(crate) const fn count(self) -> u32 {
        match self {
            Self::Tasks(count) | Self::Clerks(count) => count,
            Self::Groups { clerks, tasks } => clerks * tasks,
        }
    }
}

#[derive(Debug, Clone, Copy)]
enum Patience {
    Unlimited,
    RoundTrips(u32, Ending),
    Millis(u64, Ending),
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Names {
    One,
    Hundred,
    /// One for each caller.
    Own,
    /// A few callers share one. The others are a patient batch, each on a name of its own.
    HotBesideBatch,
}

/// How a caller ends a request when its patience is over.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Ending {
    /// By the request's own `timeout`, or by the clerk's if the request does not wait.
    Limit,
    /// By dropping the future, so the clerk does not know the limit.
    Drop,
    /// Every other caller drops its requests.
    Mixed,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Requests {
    Writers,
    Readers,
    Both,
    /// Each keeps a shared lock until the end, with this lease.
    Holders(Duration),
    /// `lock` and `unlock`.
    Unowned,
    /// Tries, with a lease so long that no renewal falls into the cell.
    Tries,
}

impl Requests {
    pub(crate) const fn can_wait(self) -> bool {
        !matches!(self, Self::Unowned | Self::Tries)
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Addresses {
    All,
    /// Only the first primary's. The clerk discovers the other.
    One,
    /// All, behind one at which no dial ever ends.
    BlackHole,
    /// One that leads to each server in turn, without discovery.
    Balancer,
    /// Only a name of the first primary that the servers do not advertise.
    Alias,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Event {
    None,
    /// All callers begin at once, with clerks that have not connected.
    ColdStart,
    Kill,
    Hang,
    Drain,
    /// A follower is removed from its cluster, and runs on.
    Removal,
    /// A follower is cut off from the other members, but not from its clients.
    Cut,
}

/// The round trip, and the sync time of a cluster, in milliseconds.
const LATENCIES: [(&str, u64, Option<u64>); 7] = [
    ("1ms", 1, None),
    ("40ms", 40, None),
    ("150ms", 150, None),
    ("sync-100ms", 1, Some(100)),
    ("sync-200ms", 1, Some(200)),
    ("sync-300ms", 1, Some(300)),
    ("sync-5ms", 1, Some(5)),
];
const CALLERS: [(&str, Callers); 9] = [
    ("1-task", Callers::Tasks(1)),
    ("16-tasks", Callers::Tasks(16)),
    ("300-tasks", Callers::Tasks(300)),
    ("1000-tasks", Callers::Tasks(1_000)),
    ("16-clerks", Callers::Clerks(16)),
    ("50-clerks", Callers::Clerks(50)),
    ("200-clerks", Callers::Clerks(200)),
    ("100-tasks", Callers::Tasks(100)),
    (
        "8x12-tasks",
        Callers::Groups {
            clerks: 8,
            tasks: 12,
        },
    ),
];
const NAMES: [(&str, Names); 4] = [
    ("1-name", Names::One),
    ("100-names", Names::Hundred),
    ("own-names", Names::Own),
    ("hot+batch", Names::HotBesideBatch),
];
const REQUESTS: [(&str, Requests); 7] = [
    ("writers", Requests::Writers),
    ("readers", Requests::Readers),
    ("both", Requests::Both),
    ("hold-3s", Requests::Holders(Duration::from_secs(3))),
    ("hold-10s", Requests::Holders(Duration::from_secs(10))),
    ("lock+unlock", Requests::Unowned),
    ("try-5m", Requests::Tries),
];
const PATIENCE: [(&str, Patience); 10] = [
    ("patient", Patience::Unlimited),
    ("3-trips", Patience::RoundTrips(3, Ending::Limit)),
    ("7-trips", Patience::RoundTrips(7, Ending::Limit)),
    ("12-trips", Patience::RoundTrips(12, Ending::Limit)),
    ("3-drop", Patience::RoundTrips(3, Ending::Drop)),
    ("7-drop", Patience::RoundTrips(7, Ending::Drop)),
    ("7-mixed", Patience::RoundTrips(7, Ending::Mixed)),
    ("2s", Patience::Millis(2_000, Ending::Limit)),
    ("250ms-limit", Patience::Millis(250, Ending::Limit)),
    ("250ms-drop", Patience::Millis(250, Ending::Drop)),
];
const ADDRESSES: [(&str, Addresses); 5] = [
    ("all", Addresses::All),
    ("one", Addresses::One),
    ("black-hole", Addresses::BlackHole),
    ("balancer", Addresses::Balancer),
    ("alias", Addresses::Alias),
];
const EVENTS: [(&str, Event); 7] = [
    ("none", Event::None),
    ("cold", Event::ColdStart),
    ("kill", Event::Kill),
    ("hang", Event::Hang),
    ("drain", Event::Drain),
    ("removal", Event::Removal),
    ("cut", Event::Cut),
];

/// Every cell that has all labels of one of these sets is in the table. `a|b` stands for either.
const COVERED_FULLY: [&[&str]; 6] = [
    &["150ms", "all", "none", USUAL_NAMES, USUAL_PATIENCE],
    &["own-names", "hold-3s", "7-trips"],
    &["own-names", "hold-10s", "patient", "16-tasks|50-clerks"],
    &[
        "40ms",
        "300-tasks|50-clerks",
        "1-name|100-names",
        "writers",
        "7-trips",
        "all",
    ],
    &["150ms", "1-name", "writers|both", "7-mixed", "all", "none"],
    &[
        "40ms",
        "1000-tasks",
        "hot+batch",
        "writers",
        "7-trips|12-trips|7-drop",
        "all",
        "none",
    ],
];

/// Further sets, which are the only ones with [`RARE`] values.
const EXTRAS: [&[&str]; 7] = [
    &[
        "sync-100ms|sync-200ms|sync-300ms",
        "100-tasks|8x12-tasks|50-clerks",
        "1-name",
        "writers",
        "2s",
        "all",
        "none",
    ],
    &[
        "40ms|150ms",
        "50-clerks",
        "own-names",
        "hold-3s|hold-10s",
        "patient",
        "alias",
        "hang",
    ],
    &[
        "sync-5ms",
        "16-clerks",
        "own-names",
        "hold-3s|hold-10s",
        "patient",
        "all|balancer",
        "removal",
    ],
    &[
        "sync-5ms",
        "16-clerks",
        "own-names",
        "writers",
        "patient",
        "all|balancer",
        "kill|cut",
    ],
    &[
        "1ms|40ms|150ms",
        "1-task|16-clerks",
        "own-names",
        "lock+unlock|try-5m",
        "250ms-limit|250ms-drop",
        "all|one|black-hole|balancer",
        "kill|hang|drain",
    ],
    &[
        "sync-5ms",
        "16-clerks",
        "own-names",
        "lock+unlock|try-5m",
        "250ms-drop",
        "all|one",
        "kill|hang",
    ],
    &[
        "150ms",
        "1-task|16-tasks|300-tasks|1000-tasks|50-clerks",
        USUAL_NAMES,
        "lock+unlock",
        "3-drop|7-trips",
        "all",
        "none",
    ],
];
const RARE: &str = "sync-5ms|sync-100ms|sync-200ms|sync-300ms|100-tasks|8x12-tasks|lock+unlock|\
                    try-5m|2s|250ms-limit|250ms-drop|alias|removal|cut";

/// The values that meet all others. The rest were made for one set of [`COVERED_FULLY`].
const USUAL_NAMES: &str = "1-name|100-names|own-names";
const USUAL_PATIENCE: &str = "patient|3-trips|7-trips|3-drop|7-drop";

/// The position of the patience among the labels of a cell.
const PATIENCE_LABEL: usize = 4;

/// One program under one set of conditions.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Cell {
    labels: [&'static str; 7],
    pub(crate) round_trip: Duration,
    /// With a sync time, the servers are a cluster of three. Otherwise they are a pair.
    pub(crate) sync_time: Option<Duration>,
    pub(crate) callers: Callers,
    pub(crate) names: Names,
    pub(crate) requests: Requests,
    pub(crate) patience: Option<(Duration, Ending)>,
    pub(crate) addresses: Addresses,
    pub(crate) event: Event,
}

impl Cell {
    /// Returns the cells of the table. Beyond [`COVERED_FULLY`], every two values meet in one.
    pub(crate) fn grid() -> Vec<Self> {
        let is_covered = |cell: &Self| COVERED_FULLY.iter().any(|labels| cell.has(labels));
        let all = (0..).map_while(Self::nth);
        let common = all.clone().filter(|cell| !cell.has(&[RARE]));
        let (mut grid, mut others): (Vec<_>, Vec<_>) = common.partition(is_covered);
        others.retain(|cell| cell.has(&[USUAL_NAMES, USUAL_PATIENCE]));
        let mut met: BTreeSet<_> = grid.iter().flat_map(Self::pairs).collect();
        let new_pairs =
            |cell: &Self, met: &BTreeSet<_>| cell.pairs().filter(|it| !met.contains(it)).count();
        // A greedy cover: the cells that add the most pairs come first.
        let most = others.iter().map(|cell| new_pairs(cell, &met)).max();
        for least in (1..=most.unwrap_or(0)).rev() {
            for cell in &others {
                if new_pairs(cell, &met) >= least {
                    met.extend(cell.pairs());
                    grid.push(*cell);
                }
            }
        }
        grid.extend(all.filter(|cell| EXTRAS.iter().any(|labels| cell.has(labels))));
        let twins: Vec<_> = grid.iter().filter_map(Self::patient_twin).collect();
        grid.extend(twins);
        let mut seen = BTreeSet::new();
        grid.retain(|cell| seen.insert(cell.labels));
        grid
    }

    /// The same cell with patient callers. Holders need none, as each of them must complete once.
    pub(crate) fn patient_twin(&self) -> Option<Self> {
        let mut twin = *self;
        twin.labels[PATIENCE_LABEL] = PATIENCE[0].0;
        twin.patience = None;
        (!matches!(self.requests, Requests::Holders(_))).then_some(twin)
    }

    /// Returns the combination with this number, in which each dimension is one digit.
    pub(crate) fn nth(mut number: usize) -> Option<Self> {
        let event = digit(&mut number, &EVENTS);
        let addresses = digit(&mut number, &ADDRESSES);
        let patience = digit(&mut number, &PATIENCE);
        let requests = digit(&mut number, &REQUESTS);
        let names = digit(&mut number, &NAMES);
        let callers = digit(&mut number, &CALLERS);
        let distance = LATENCIES.get(number)?;
        let round_trip = Duration::from_millis(distance.1);
        Some(Self {
            labels: [
                distance.0,
                callers.0,
                names.0,
                requests.0,
                patience.0,
                addresses.0,
                event.0,
            ],
            round_trip,
            sync_time: distance.2.map(Duration::from_millis),
            callers: callers.1,
            names: names.1,
            requests: requests.1,
            patience: match patience.1 {
                Patience::Unlimited => None,
                // The extra third keeps a deadline from coinciding with a reply.
                Patience::RoundTrips(trips, ending) => {
                    Some((round_trip * trips + round_trip / 3, ending))
                }
                Patience::Millis(limit, ending) => Some((Duration::from_millis(limit), ending)),
            },
            addresses: addresses.1,
            event: event.1,
        })
    }

    pub(crate) fn has(&self, labels: &[&str]) -> bool {
        let has_any = |label: &&str| label.split('|').any(|it| self.labels.contains(&it));
        labels.iter().all(has_any)
    }

    fn pairs(&self) -> impl Iterator<Item = (&'static str, &'static str)> {
        let labels = self.labels.iter().enumerate();
        labels.flat_map(|(index, one)| self.labels[..index].iter().map(|other| (*one, *other)))
    }
}

fn digit<T: Copy>(number: &mut usize, values: &[T]) -> T {
    let value = values[*number % values.len()];
    *number /= values.len();
    value
}

impl fmt::Display for Cell {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.labels.join(" "))
    }
}
