//! The events that a leader reports to its operator.

use std::fmt;

use crate::machine::{Command, Machine};
use crate::service::{QueueEntryInfo, Request, Resource};
use crate::types::escape::escape_unprintable;
use crate::types::{ClientAddress, ClientPrefix, LockName, SessionId, SessionName, Token};

/// The owner of a session.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub struct SessionOwner {
    /// The client.
    pub client: ClientPrefix,
    /// The client's session.
    pub session: SessionId,
    /// The client's name for the session.
    pub name: Option<SessionName>,
    /// The address from which the client connected.
    pub address: Option<ClientAddress>,
}

impl SessionOwner {
    fn of_entry(entry: &QueueEntryInfo) -> Self {
        Self {
            client: entry.client,
            session: entry.session,
            name: entry.name.clone(),
            address: entry.address.clone(),
        }
    }

    /// Returns the owner of a session, if the session holds locks or waits for some.
    pub(super) fn of_session(machine: &Machine, session: SessionId) -> Option<Self> {
        let client = machine.session(session)?.client.prefix();
        let terms = machine.terms(session)?;
        let is_owner = machine.queue_entries_of(session) > 0;
        is_owner.then(|| Self {
            client,
            session,
            name: terms.name.clone(),
            address: terms.address.clone(),
        })
    }
}

impl fmt::Display for SessionOwner {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if let Some(name) = &self.name {
            write!(f, "{name:?}, ")?;
        }
        let Self {
            client, session, ..
        } = self;
        write!(f, "session {session} of client {client}")?;
        self.address.iter().try_for_each(|it| from(f, it))
    }
}

fn from(f: &mut fmt::Formatter<'_>, address: &ClientAddress) -> fmt::Result {
    write!(f, " from {}", escape_unprintable(address.as_str()))
}

/// Counts the sessions that some commands expire, for one event.
#[derive(Debug, Default)]
pub(crate) struct Expiries {
    count: usize,
    lost: usize,
    owner: Option<SessionOwner>,
}

impl Expiries {
    /// Notes a command before it is applied, while the session's owner is known. An expiry has no
    /// effect if its session has made a call since.
    pub(crate) fn note(&mut self, machine: &Machine, command: &Command) {
        if let Command::Expire { session, seen } = *command
            && machine
                .session(session)
                .is_some_and(|it| it.next_seq == seen)
        {
            self.count += 1;
            self.lost += usize::from(machine.queue_entries_of(session) > 0);
            if self.owner.is_none() {
                self.owner = SessionOwner::of_session(machine, session);
            }
        }
    }

    pub(crate) fn into_event(self) -> Option<LeaderEvent> {
        let Self { count, lost, owner } = self;
        (count > 0).then_some(LeaderEvent::SessionsExpired { count, lost, owner })
    }
}

/// An event that an operator may want to know about.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub enum LeaderEvent {
    /// A client broke a lock.
    LockBroken {
        /// The lock.
        name: LockName,
        /// The token of its holder.
        token: Token,
        /// The holder.
        holder: Option<SessionOwner>,
        /// The client that broke it.
        client: ClientPrefix,
        /// The address from which that client connected.
        address: Option<ClientAddress>,
        /// The client's reason.
        reason: String,
    },
    /// The server is close to one of its limits.
    NearLimit {
        /// The limit.
        resource: Resource,
        /// How much of the limit is used, in percent.
        percent: u64,
    },
    /// The server refuses requests because it has reached a limit.
    Refusing {
        /// The limit.
        resource: Resource,
    },
    /// The server closed sessions whose clients are gone.
    SessionsExpired {
        /// The number of sessions.
        count: usize,
        /// How many of them held locks or waited for some.
        lost: usize,
        /// The first of them that held locks or waited for some.
        owner: Option<SessionOwner>,
    },
}

impl LeaderEvent {
    /// Returns the event to report if `request` breaks a lock. Call this before the lock is broken,
    /// while its holder is known.
    pub(crate) fn of_break(request: &Request, machine: &Machine) -> Option<Self> {
        let Request::Break {
            id,
            name,
            token,
            reason,
            address,
        } = request
        else {
            return None;
        };
        let holder = machine.holder(name, *token);
        Some(Self::LockBroken {
            name: name.clone(),
            token: *token,
            holder: holder.as_ref().map(SessionOwner::of_entry),
            client: id.client.prefix(),
            address: address.clone(),
            reason: reason.clone(),
        })
    }
}

impl LeaderEvent {
    /// Whether an operator may have to do something.
    pub(crate) const fn needs_attention(&self) -> bool {
        !matches!(self, Self::SessionsExpired { .. })
    }
}

impl fmt::Display for LeaderEvent {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::LockBroken {
                name,
                token,
                holder,
                client,
                address,
                reason,
            } => {
                write!(f, "lock {name:?} with token {token}")?;
                let mut holder = holder.iter();
                holder.try_for_each(|holder| write!(f, ", held by {holder},"))?;
                write!(f, " was broken by client {client}")?;
                address.iter().try_for_each(|it| from(f, it))?;
                write!(f, ": {reason:?}")
            }
            Self::NearLimit { resource, percent } => write!(
                f,
                "{percent} % of the limit of {} is reached; beyond it requests are refused",
                limit_of(*resource)
            ),
            Self::Refusing { resource } => write!(
                f,
                "refusing requests: the limit of {} is reached; reported again after less than 70 \
                 % were used",
                limit_of(*resource)
            ),
            Self::SessionsExpired { count, owner, .. } => {
                write!(f, "closed {count} sessions whose clients had gone silent")?;
                let mut owner = owner.iter();
                owner.try_for_each(|owner| write!(f, ", among them {owner}"))
            }
        }
    }
}

const fn limit_of(resource: Resource) -> &'static str {
    match resource {
        Resource::Calls => "calls in flight",
        Resource::Clients => "clients",
        Resource::Locks => "held locks",
        Resource::Broken => "broken locks of a session",
        Resource::Connections => "connections",
        Resource::Memory => "memory for locks and clients",
        Resource::Quota(_) => "quotas",
    }
}
