//! The pair and its environment at one moment.

use std::hash::{BuildHasher as _, Hash as _, Hasher as _};

use foldhash::quality::FixedState;

use super::super::{A, B};
use super::clients::Client;
use super::cores::{Caller, CoreId, Cores, Inspect, Late};
use super::history::History;
use super::names::{CURRENT, MINIMUM};
use super::network::{Conn, Flight, Message};
use super::scope::Scope;
use crate::engine::pair::core::InStream;
use crate::service::RoleName;
use crate::types::{ServerId, View};

/// One of the two servers.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub(super) struct Host {
    /// None while it is halted.
    pub(super) core: Option<CoreId>,
    /// Set while it is paused: how late it will be, at least, when it wakes.
    pub(super) stopped: Option<Late>,
    /// How late it is after a pause, until it checks its clock.
    pub(super) late: Late,
}

/// The worst that has happened to a server since the pair was whole.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(super) enum Failure {
    None,
    /// It may lack the latest state: its peer could replace it during a pause, has dismissed it, or
    /// has not paired with it yet.
    Behind,
    /// Its process has halted, or was asked to stop.
    Ended,
}

/// The faults that may still happen.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub(super) struct Budget {
    pub(super) halts: u8,
    pub(super) stops: u8,
    /// Servers that are asked to stop.
    pub(super) ends: u8,
    /// Halts, stops and ends together.
    pub(super) failures: u8,
    pub(super) resets: u8,
    /// Outages of the network of [`Scope::unplugging`].
    pub(super) unplugs: u8,
    /// Streams that lose everything.
    pub(super) holes: u8,
    /// Connections of clients that break.
    pub(super) drops: u8,
    /// Late copies of clients' requests.
    pub(super) copies: u8,
    /// Leases that end although their clients have steps left.
    pub(super) leases: u8,
    /// Late copies of view announcements.
    pub(super) announcements: u8,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct World {
    pub(super) hosts: [Host; 2],
    /// The server that no packet reaches or leaves. Messages between the servers wait meanwhile.
    pub(super) unplugged: Option<ServerId>,
    pub(super) conns: Vec<Conn>,
    pub(super) flights: Vec<Flight>,
    pub(super) clients: Vec<Client>,
    pub(super) history: History,
    pub(super) budget: Budget,
    /// How many pairs have formed, including each that formed anew from `Starting` servers.
    pub(super) epoch: u8,
    pub(super) failures: [Failure; 2],
    /// The view announcements that were sent, if copies of them may arrive late.
    pub(super) announcements: Vec<(ServerId, View)>,
}

impl World {
    /// Creates a world where both servers are halted and nothing has happened.
    pub(super) fn new(scope: &Scope) -> Self {
        let host = Host {
            core: None,
            stopped: None,
            late: Late::No,
        };
        let clients = scope.clients.iter();
        Self {
            hosts: [host.clone(), host],
            unplugged: None,
            conns: Vec::new(),
            flights: Vec::new(),
            clients: clients.map(|steps| Client::new(steps.len())).collect(),
            history: History::default(),
            budget: scope.budget,
            epoch: 0,
            failures: [Failure::Behind; 2],
            announcements: Vec::new(),
        }
    }

    pub(super) fn fingerprint(&self) -> u64 {
        let state = FixedState::default();
        let sum = |hashes: &mut dyn Iterator<Item = u64>| hashes.fold(0, u64::wrapping_add);
        let conns = sum(&mut self.conns.iter().map(|conn| state.hash_one(conn)));
        let flights = sum(&mut self.flights.iter().map(|flight| state.hash_one(flight)));
        let mut hasher = state.build_hasher();
        (&self.hosts, &self.clients, &self.history, self.budget).hash(&mut hasher);
        (
            self.unplugged,
            self.epoch,
            self.failures,
            &self.announcements,
            conns,
            flights,
        )
            .hash(&mut hasher);
        hasher.finish()
    }

    pub(super) fn host(&self, server: ServerId) -> &Host {
        &self.hosts[server.index()]
    }

    pub(super) fn host_mut(&mut self, server: ServerId) -> &mut Host {
        &mut self.hosts[server.index()]
    }

    pub(super) fn is_halted(&self, server: ServerId) -> bool {
        self.host(server).core.is_none()
    }

    pub(super) fn runs(&self, server: ServerId) -> bool {
        let host = self.host(server);
        host.core.is_some() && host.stopped.is_none()
    }

    /// Forgets what no server or client can observe.
    pub(super) fn tidy(&mut self, cores: &Cores) {
        for server in [A, B] {
            let core = self.host(server).core.map(|core| cores.core(core));
            if !core.is_some_and(Inspect::is_probing) {
                self.void_probe(server);
            }
            self.flights.retain(|flight| match flight.message {
                Message::Relayed { who, .. } if flight.to == server => core.is_some_and(|core| {
                    let waits = |(_, caller): (_, &Caller)| *caller == Caller::Client(who);
                    core.relays.callers().any(waits)
                }),
                _ => true,
            });
        }
        for conn in &mut self.conns {
            let closed = conn.forth.ended && conn.forth.queue.is_empty();
            if conn.forth.read && closed && conn.accepted != CURRENT {
                conn.close_by_acceptor();
            }
        }
        self.conns.retain(|conn| !conn.is_over());
        self.renumber_streams(A);
        self.renumber_streams(B);
        if self.is_whole(cores) {
            self.failures = [Failure::None; 2];
        }
    }

    /// Pauses both servers, as a snapshot of both machines does.
    pub(super) fn stop_both(&mut self) {
        for server in [A, B] {
            self.host_mut(server).stopped = Some(Late::Unconfirmed);
            self.note_failure(server, Failure::Behind);
        }
    }

    pub(super) fn note_failure(&mut self, server: ServerId, failure: Failure) {
        let worst = &mut self.failures[server.index()];
        *worst = failure.max(*worst);
    }

    /// Whether one copy of the state has ended with its process, and the other may be gone or old.
    pub(super) fn may_lose_state(&self) -> bool {
        self.failures.contains(&Failure::Ended) && !self.failures.contains(&Failure::None)
    }

    /// Whether both servers report that the pair is whole.
    pub(super) fn is_whole(&self, cores: &Cores) -> bool {
        let core_of = |server: ServerId| {
            let host = self.host(server);
            let core = host.core?;
            let awake = host.stopped.is_none() && host.late == Late::No;
            awake.then(|| cores.status(core))
        };
        let (Some(a), Some(b)) = (core_of(A), core_of(B)) else {
            return false;
        };
        let roles = [a.role, b.role];
        let paired = roles == [RoleName::Primary, RoleName::Backup]
            || roles == [RoleName::Backup, RoleName::Primary];
        paired && a.view == b.view && a.in_sync && b.in_sync
    }

    /// The highest view of a server.
    pub(super) fn view(&self, cores: &Cores) -> u64 {
        let hosts = self.hosts.iter();
        let views = hosts.filter_map(|host| cores.status(host.core?).view);
        views.map(|view| view.number).max().unwrap_or_default()
    }

    /// Whether the pair is whole and every client has finished.
    pub(super) fn is_done(&self, cores: &Cores) -> bool {
        self.is_whole(cores) && self.clients.iter().all(Client::is_finished)
    }

    /// The connections that `server` accepts, or will accept.
    pub(super) fn accepted(&mut self, server: ServerId) -> impl Iterator<Item = &mut InStream> {
        let conns = self.conns.iter_mut();
        let conns = conns.filter(move |conn| conn.from != server && conn.forth.read);
        let probes = self.flights.iter_mut();
        let probes = probes.filter_map(move |flight| match &mut flight.message {
            Message::Probe { stream, .. } if flight.to == server => Some(stream),
            _ => None,
        });
        conns.map(|conn| &mut conn.accepted).chain(probes)
    }

    /// Renumbers the connections that are newer than all that `server` knows.
    pub(super) fn renumber_streams(&mut self, server: ServerId) {
        let mut newer: Vec<InStream> = self.accepted(server).map(|stream| *stream).collect();
        newer.retain(|stream| *stream > MINIMUM);
        if newer.is_empty() {
            return;
        }
        newer.sort_unstable();
        newer.dedup();
        for stream in self.accepted(server).filter(|stream| **stream > MINIMUM) {
            stream.0 = MINIMUM.0 + 1 + newer.partition_point(|other| other < stream) as u64;
        }
    }
}
