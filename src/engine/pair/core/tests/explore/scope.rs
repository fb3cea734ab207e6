//! The scopes: which clients call, and which faults may happen.

use super::super::{A, B};
use super::clients::Step::{
    self, Acquire, Await, Break, Close, Lock, Lose, Open, Permit, Poll, Release, Return, Session,
    Share, Unlock,
};
use super::scripts::{
    BROKEN, CROSSWISE, HOLDER_AND_WAITER, LEAST_PERMITS, PERMITS, QUEUE, QUEUE_BEHIND_A_SILENT_ONE,
    QUEUE_THAT_ONE_LEAVES, RELEASED_AND_BROKEN, RETAINED_AND_BROKEN, RETAINED_AND_RELEASED,
    RETAINED_BY_A_SILENT_HOLDER, SHARED, SHARER_AND_LATE_SHARER, SILENT_HOLDER_AND_WAITER,
    THREE_PERMITS, TWO_CALLS, TWO_CLIENTS,
};
use super::world::Budget;
use crate::types::ServerId;

/// The check that explores a scope.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Level {
    /// `cargo test`.
    Test,
    /// `.ci/run --all`.
    All,
    /// `just explore`, before a release. A scope that names no level has this one.
    Release,
    /// `just refute`, for a patch that needs a large scope. It stops after this many states.
    Patch(usize),
}

#[derive(Debug, Clone, Copy)]
#[expect(clippy::struct_excessive_bools, reason = "each is a choice of its own")]
pub(super) struct Scope {
    pub(super) name: &'static str,
    pub(super) level: Level,
    pub(super) clients: &'static [&'static [Step]],
    /// Whether it begins with a whole pair instead of two halted servers.
    pub(super) begins_whole: bool,
    /// Whether both servers are then paused at once, for long enough to be unconfirmed.
    pub(super) begins_stopped: bool,
    /// How many steps of each client are answered beforehand: first the first steps of all clients,
    /// then the second ones.
    pub(super) before: u8,
    pub(super) budget: Budget,
    /// The servers that may halt, that may be paused, and that may be asked to stop.
    pub(super) halting: &'static [ServerId],
    pub(super) stopping: &'static [ServerId],
    pub(super) ending: &'static [ServerId],
    /// The server whose network may go away.
    pub(super) unplugging: Option<ServerId>,
    /// Whether that server still reaches the isolation address then, and only loses its peer and
    /// the clients.
    pub(super) is_partition: bool,
    /// Whether both servers have an isolation address.
    pub(super) has_isolation_address: bool,
    /// The servers that clients ask.
    pub(super) asked: &'static [ServerId],
    /// Whether a client that one server has answered still waits for the other.
    pub(super) hears_all: bool,
    /// Whether a server may probe its peer without a reason.
    pub(super) idle_probes: bool,
    /// Whether streams carry heartbeats.
    pub(super) beats: bool,
    /// The highest view that may occur. Each failure costs some views, and so does each probe that
    /// is late enough to break off a join.
    pub(super) views: u64,
}

impl Scope {
    pub(super) fn steps(&self) -> Vec<Vec<Step>> {
        self.clients.iter().map(|steps| steps.to_vec()).collect()
    }

    /// Whether an outage can make both servers continue alone, so that rule M13 has to decide. That
    /// rule keeps everything that was acknowledged only if clients use one side.
    pub(super) const fn may_split(&self) -> bool {
        self.unplugging.is_some() && (self.is_partition || !self.has_isolation_address)
    }
}

const NONE: Budget = Budget {
    halts: 0,
    stops: 0,
    ends: 0,
    failures: 0,
    resets: 0,
    unplugs: 0,
    holes: 0,
    drops: 0,
    copies: 0,
    leases: 0,
    announcements: 0,
};

const QUIET: Scope = Scope {
    name: "",
    level: Level::Release,
    clients: &[&[Open, Lock(0)]],
    begins_whole: true,
    begins_stopped: false,
    before: 1,
    budget: NONE,
    halting: &[A, B],
    stopping: &[A, B],
    ending: &[A, B],
    unplugging: None,
    is_partition: false,
    has_isolation_address: false,
    asked: &[A, B],
    hears_all: false,
    idle_probes: false,
    beats: false,
    views: 20,
};

const fn halts(halts: u8) -> Budget {
    Budget {
        halts,
        failures: halts,
        ..NONE
    }
}

const fn stops(stops: u8) -> Budget {
    Budget {
        stops,
        failures: stops,
        ..NONE
    }
}

const fn ends(ends: u8) -> Budget {
    Budget {
        ends,
        failures: ends,
        ..NONE
    }
}

const fn both(halts: u8, stops: u8) -> Budget {
    Budget {
        halts,
        stops,
        failures: halts + stops,
        ..NONE
    }
}

/// A halts, and clients ask B.
const A_HALTS: Scope = Scope {
    before: 2,
    budget: halts(1),
    halting: &[A],
    asked: &[B],
    ..QUIET
};

/// A is paused, and clients ask B.
const A_STOPS: Scope = Scope {
    before: 2,
    budget: stops(1),
    stopping: &[A],
    asked: &[B],
    views: 7,
    ..QUIET
};

/// Both servers run, and clients ask A.
const NO_FAILURE: Scope = Scope {
    before: 2,
    asked: &[A],
    views: 1,
    ..QUIET
};

/// The network of `server` goes away and comes back, `times` times.
const fn unplugged(server: ServerId, times: u8) -> Scope {
    Scope {
        unplugging: Some(server),
        budget: Budget {
            unplugs: times,
            ..NONE
        },
        ..QUIET
    }
}

/// A partition separates A from B and the clients, `times` times. Both reach the isolation address.
const fn partitioned(times: u8) -> Scope {
    Scope {
        is_partition: true,
        has_isolation_address: true,
        asked: &[B],
        ..unplugged(A, times)
    }
}

pub(super) const SCOPES: &[Scope] = &[
    // These scopes have one client, and one kind of fault.
    Scope {
        name: "forming",
        level: Level::All,
        views: 5,
        begins_whole: false,
        budget: halts(1),
        clients: &[&[Open]],
        ..QUIET
    },
    Scope {
        name: "halt",
        level: Level::All,
        views: 5,
        budget: halts(1),
        ..QUIET
    },
    Scope {
        name: "hole",
        level: Level::Test,
        views: 9,
        budget: Budget { holes: 2, ..NONE },
        asked: &[A],
        ..QUIET
    },
    Scope {
        name: "end",
        level: Level::All,
        views: 5,
        budget: ends(1),
        ..QUIET
    },
    Scope {
        name: "reset",
        level: Level::All,
        views: 1,
        budget: Budget { resets: 2, ..NONE },
        ..QUIET
    },
    Scope {
        name: "stop-primary",
        level: Level::All,
        views: 7,
        budget: stops(1),
        stopping: &[A],
        asked: &[B],
        ..QUIET
    },
    Scope {
        name: "stop-backup",
        level: Level::All,
        views: 7,
        budget: stops(1),
        stopping: &[B],
        asked: &[A],
        ..QUIET
    },
    Scope {
        name: "stop-isolation",
        level: Level::All,
        has_isolation_address: true,
        before: 1,
        ..A_STOPS
    },
    Scope {
        name: "close-session",
        level: Level::All,
        views: 1,
        budget: Budget { copies: 2, ..NONE },
        clients: &[&[Open, Lock(0), Unlock(0), Close]],
        asked: &[A],
        ..QUIET
    },
    // In these scopes, the pauses of both servers overlap freely.
    Scope {
        name: "stops-together",
        level: Level::Test,
        views: 1,
        begins_stopped: true,
        asked: &[B],
        ..QUIET
    },
    Scope {
        name: "stops",
        budget: stops(2),
        clients: &[&[Open]],
        ..QUIET
    },
    Scope {
        name: "stops-isolation",
        level: Level::All,
        views: 1,
        has_isolation_address: true,
        begins_stopped: true,
        ..QUIET
    },
    Scope {
        name: "stops-forming",
        level: Level::Patch(200_000),
        begins_whole: false,
        budget: stops(2),
        clients: &[&[Open]],
        asked: &[A],
        ..QUIET
    },
    // These small scopes have owned locks.
    Scope {
        name: "owned-halt",
        level: Level::All,
        views: 5,
        clients: HOLDER_AND_WAITER,
        ..A_HALTS
    },
    Scope {
        name: "owned-lease",
        level: Level::All,
        budget: Budget {
            resets: 1,
            leases: 1,
            ..NONE
        },
        clients: SILENT_HOLDER_AND_WAITER,
        ..NO_FAILURE
    },
    Scope {
        name: "owned-two",
        level: Level::Test,
        budget: Budget { resets: 1, ..NONE },
        clients: &[
            &[Session, Acquire(0), Acquire(1)],
            &[Session, Acquire(0), Acquire(1), Await],
        ],
        before: 3,
        ..NO_FAILURE
    },
    Scope {
        name: "shared",
        level: Level::All,
        budget: Budget { resets: 1, ..NONE },
        clients: SHARED,
        ..NO_FAILURE
    },
    Scope {
        name: "shared-comer",
        level: Level::All,
        clients: &[
            &[Session, Share(0), Release],
            &[Session, Acquire(0), Await],
            &[Session, Acquire(1), Share(0), Await],
        ],
        ..NO_FAILURE
    },
    Scope {
        name: "broken",
        level: Level::All,
        budget: Budget { resets: 1, ..NONE },
        clients: BROKEN,
        ..NO_FAILURE
    },
    Scope {
        name: "crosswise",
        level: Level::All,
        budget: Budget { resets: 1, ..NONE },
        clients: CROSSWISE,
        before: 3,
        ..NO_FAILURE
    },
    Scope {
        name: "queue",
        level: Level::All,
        budget: Budget { resets: 1, ..NONE },
        clients: QUEUE,
        ..NO_FAILURE
    },
    Scope {
        name: "permits",
        level: Level::All,
        clients: LEAST_PERMITS,
        ..NO_FAILURE
    },
    // In these scopes, large packets are lost between the servers.
    Scope {
        name: "hole-halt",
        budget: Budget {
            holes: 1,
            ..halts(1)
        },
        asked: &[A],
        ..QUIET
    },
    Scope {
        name: "hole-reset",
        budget: Budget {
            holes: 1,
            resets: 1,
            ..NONE
        },
        ..QUIET
    },
    Scope {
        name: "hole-stop",
        level: Level::Patch(50_000),
        budget: Budget {
            holes: 1,
            ..stops(1)
        },
        stopping: &[A],
        asked: &[A],
        ..QUIET
    },
    Scope {
        name: "hole-stop-halt",
        level: Level::Patch(600_000),
        budget: Budget {
            holes: 1,
            ..both(1, 1)
        },
        halting: &[A],
        stopping: &[A],
        asked: &[A],
        ..QUIET
    },
    // In these scopes, both servers may continue alone, and clients use only one of them (M13).
    Scope {
        name: "partition",
        level: Level::All,
        ..partitioned(1)
    },
    Scope {
        name: "partition-twice",
        ..partitioned(2)
    },
    Scope {
        name: "unplug-backup",
        level: Level::All,
        asked: &[A],
        ..unplugged(B, 1)
    },
    Scope {
        name: "unplug-owned",
        clients: &[&[Session, Acquire(0), Poll]],
        before: 2,
        asked: &[A],
        ..unplugged(B, 1)
    },
    Scope {
        name: "unplug-end",
        budget: Budget {
            unplugs: 1,
            ..ends(1)
        },
        ending: &[B],
        asked: &[A],
        ..unplugged(B, 1)
    },
    // In these scopes, the servers have an isolation address, and clients on both hosts.
    Scope {
        name: "cut-off-primary",
        level: Level::All,
        has_isolation_address: true,
        ..unplugged(A, 1)
    },
    Scope {
        name: "cut-off-backup",
        level: Level::All,
        has_isolation_address: true,
        ..unplugged(B, 1)
    },
    // In these scopes, a server is asked to stop.
    Scope {
        name: "end-owned",
        views: 5,
        before: 2,
        budget: ends(1),
        clients: HOLDER_AND_WAITER,
        ending: &[A],
        asked: &[B],
        ..QUIET
    },
    Scope {
        name: "ends",
        budget: ends(2),
        ..QUIET
    },
    Scope {
        name: "end-reset",
        views: 9,
        budget: Budget {
            resets: 1,
            ..ends(1)
        },
        ..QUIET
    },
    Scope {
        name: "end-halt",
        budget: Budget {
            halts: 1,
            failures: 2,
            ..ends(1)
        },
        ..QUIET
    },
    Scope {
        name: "stop-a-end-b",
        level: Level::Patch(100_000),
        budget: Budget {
            stops: 1,
            failures: 2,
            ..ends(1)
        },
        stopping: &[A],
        ending: &[B],
        ..QUIET
    },
    // In these scopes, one client holds a lock, and others wait for it.
    Scope {
        name: "queue-halt",
        clients: QUEUE,
        ..A_HALTS
    },
    Scope {
        name: "queue-stop-backup",
        clients: &[&[Session, Acquire(0), Release], &[Session, Acquire(0)]],
        stopping: &[B],
        asked: &[A],
        ..A_STOPS
    },
    Scope {
        name: "queue-begin",
        views: 1,
        clients: QUEUE,
        asked: &[A],
        ..QUIET
    },
    Scope {
        name: "queue-leave-halt",
        clients: QUEUE_THAT_ONE_LEAVES,
        ..A_HALTS
    },
    Scope {
        name: "queue-dead-halt",
        clients: QUEUE_BEHIND_A_SILENT_ONE,
        ..A_HALTS
    },
    // These scopes have shared locks and permits.
    Scope {
        name: "shared-halt",
        clients: SHARED,
        ..A_HALTS
    },
    Scope {
        name: "shared-late",
        clients: SHARER_AND_LATE_SHARER,
        before: 1,
        ..NO_FAILURE
    },
    Scope {
        name: "shared-late-halt",
        clients: SHARER_AND_LATE_SHARER,
        ..A_HALTS
    },
    Scope {
        name: "shared-at-once",
        clients: &[
            &[Session, Acquire(0), Release],
            &[Session, Share(0), Await],
            &[Session, Share(0), Await],
        ],
        ..A_HALTS
    },
    Scope {
        name: "permits-halt",
        clients: PERMITS,
        ..A_HALTS
    },
    Scope {
        name: "permits-lease",
        budget: Budget { leases: 1, ..NONE },
        clients: &[
            &[Session, Permit(0, 2)],
            &[Session, Permit(0, 2), Release],
            &[Session, Permit(0, 2), Await],
        ],
        ..NO_FAILURE
    },
    Scope {
        name: "permits-three",
        budget: Budget { resets: 1, ..NONE },
        clients: THREE_PERMITS,
        ..NO_FAILURE
    },
    // In these scopes, a client breaks a lock.
    Scope {
        name: "broken-halt",
        clients: BROKEN,
        ..A_HALTS
    },
    Scope {
        name: "broken-stop",
        clients: &[&[Session, Acquire(0), Break(0, 1)]],
        ..A_STOPS
    },
    Scope {
        name: "broken-race",
        budget: Budget {
            resets: 1,
            copies: 1,
            ..NONE
        },
        clients: RELEASED_AND_BROKEN,
        ..NO_FAILURE
    },
    Scope {
        name: "broken-race-halt",
        clients: RELEASED_AND_BROKEN,
        ..A_HALTS
    },
    Scope {
        name: "broken-shared-halt",
        clients: &[&[Session, Share(0)], &[Session, Share(0), Break(0, 1)]],
        ..A_HALTS
    },
    // In these scopes, two clients acquire two locks in opposite orders.
    Scope {
        name: "crosswise-halt",
        clients: CROSSWISE,
        before: 3,
        ..A_HALTS
    },
    Scope {
        name: "crosswise-begin",
        clients: CROSSWISE,
        before: 1,
        ..NO_FAILURE
    },
    Scope {
        name: "crosswise-lease-halt",
        budget: Budget {
            leases: 1,
            ..halts(1)
        },
        clients: &[
            &[Session, Acquire(0), Acquire(1), Await],
            &[Session, Acquire(1), Acquire(0)],
        ],
        before: 3,
        ..A_HALTS
    },
    Scope {
        name: "crosswise-broken-halt",
        clients: &[
            &[Session, Acquire(0), Acquire(1), Break(1, 1), Await],
            &[Session, Acquire(1), Acquire(0), Lose, Return(1), Await],
        ],
        before: 3,
        ..A_HALTS
    },
    // These scopes have retained locks.
    Scope {
        name: "retained",
        level: Level::All,
        clients: RETAINED_AND_RELEASED,
        ..NO_FAILURE
    },
    Scope {
        name: "retained-halt",
        clients: RETAINED_AND_RELEASED,
        ..A_HALTS
    },
    Scope {
        name: "retained-silent",
        clients: RETAINED_BY_A_SILENT_HOLDER,
        ..A_HALTS
    },
    Scope {
        name: "retained-broken",
        clients: RETAINED_AND_BROKEN,
        before: 3,
        ..A_HALTS
    },
    // These scopes have owned locks, and are larger.
    Scope {
        name: "owned-begin",
        views: 1,
        budget: Budget { copies: 1, ..NONE },
        clients: HOLDER_AND_WAITER,
        asked: &[A],
        ..QUIET
    },
    Scope {
        name: "owned-mixed",
        views: 1,
        clients: &[
            &[Session, Acquire(0), Await, Release],
            &[Open, Lock(0), Unlock(0)],
            &[Session, Step::Try(0), Release],
        ],
        asked: &[A],
        ..QUIET
    },
    Scope {
        name: "owned-poll",
        views: 1,
        clients: &[
            &[Session, Acquire(0), Poll, Release],
            &[Session, Acquire(0), Await],
        ],
        before: 2,
        ..QUIET
    },
    Scope {
        name: "owned-stop",
        clients: HOLDER_AND_WAITER,
        ..A_STOPS
    },
    Scope {
        name: "owned-lease-halt",
        budget: Budget {
            leases: 1,
            ..halts(1)
        },
        clients: SILENT_HOLDER_AND_WAITER,
        ..A_HALTS
    },
    Scope {
        name: "owned-lease-stop",
        budget: Budget {
            leases: 1,
            ..stops(1)
        },
        clients: &[&[Session, Acquire(0)], &[Session, Acquire(0)]],
        before: 2,
        stopping: &[A],
        asked: &[B],
        ..QUIET
    },
    Scope {
        name: "owned-reset",
        views: 1,
        budget: Budget { resets: 1, ..NONE },
        clients: HOLDER_AND_WAITER,
        before: 2,
        ..QUIET
    },
    Scope {
        name: "owned-mixed-halt",
        clients: &[
            &[Session, Acquire(0), Release],
            &[Session, Acquire(0), Await],
            &[Open, Unlock(1), Lock(0)],
        ],
        ..A_HALTS
    },
    Scope {
        name: "owned-halt-begin",
        budget: halts(1),
        clients: HOLDER_AND_WAITER,
        halting: &[A],
        asked: &[B],
        ..QUIET
    },
    // These scopes detect the bugs that the mutants plant.
    Scope {
        name: "stop-open",
        level: Level::Patch(50_000),
        budget: stops(1),
        stopping: &[A],
        before: 0,
        ..QUIET
    },
    Scope {
        name: "stop-a-halt-b",
        level: Level::Patch(500_000),
        budget: Budget {
            resets: 1,
            ..both(1, 1)
        },
        stopping: &[A],
        halting: &[B],
        ..QUIET
    },
    Scope {
        name: "stop-a-halt-b-announcement",
        level: Level::Patch(200_000),
        budget: Budget {
            announcements: 1,
            ..both(1, 1)
        },
        stopping: &[A],
        halting: &[B],
        clients: &[&[Open]],
        ..QUIET
    },
    // The remaining scopes combine faults, heartbeats and clients of plain locks.
    Scope {
        name: "stop",
        budget: stops(1),
        ..QUIET
    },
    Scope {
        name: "stop-announcements",
        budget: Budget {
            announcements: 2,
            ..stops(1)
        },
        ..QUIET
    },
    Scope {
        name: "reset-beats",
        budget: Budget { resets: 2, ..NONE },
        beats: true,
        idle_probes: true,
        ..QUIET
    },
    Scope {
        name: "stop-beats",
        budget: stops(1),
        beats: true,
        idle_probes: true,
        stopping: &[A],
        asked: &[A],
        ..QUIET
    },
    Scope {
        name: "halt-reset",
        budget: Budget {
            resets: 1,
            ..halts(1)
        },
        ..QUIET
    },
    Scope {
        name: "stop-reset",
        budget: Budget {
            resets: 1,
            ..stops(1)
        },
        ..QUIET
    },
    Scope {
        name: "halt-calls",
        budget: Budget {
            drops: 1,
            ..halts(1)
        },
        clients: TWO_CALLS,
        hears_all: true,
        ..QUIET
    },
    Scope {
        name: "halt-clients",
        budget: halts(1),
        clients: TWO_CLIENTS,
        ..QUIET
    },
    Scope {
        name: "stop-clients",
        budget: stops(1),
        clients: TWO_CLIENTS,
        stopping: &[B],
        asked: &[A],
        ..QUIET
    },
    Scope {
        name: "halts",
        budget: halts(2),
        ..QUIET
    },
    Scope {
        name: "halts-clients",
        budget: halts(2),
        clients: TWO_CLIENTS,
        asked: &[B],
        halting: &[A],
        ..QUIET
    },
    Scope {
        name: "stop-halt",
        budget: both(1, 1),
        clients: &[&[Open]],
        ..QUIET
    },
];
