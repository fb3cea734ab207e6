//! The languages, and their ways to hold a lock.

use serde::{Deserialize, Serialize};

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Language {
    Rust,
    Lockc,
    Python,
    Node,
}

impl Language {
    pub(crate) const ALL: [Self; 4] = [Self::Rust, Self::Lockc, Self::Python, Self::Node];

    pub(crate) const fn name(self) -> &'static str {
        ["rust", "lockc", "python", "node"][self as usize]
    }

    pub(crate) fn parse(name: &str) -> Option<Self> {
        Self::ALL.into_iter().find(|it| it.name() == name)
    }

    pub(crate) const fn ways(self) -> &'static [Way] {
        use Way::{
            All, Any, Blocking, BlockingOnce, Closure, Generator, Guard, Mutex, MutexClosure,
            OnThread, Once, Ticket,
        };
        match self {
            Self::Rust => &[
                Guard,
                Closure,
                Mutex,
                MutexClosure,
                All,
                Any,
                Once,
                Ticket,
                OnThread,
                Blocking,
                BlockingOnce,
            ],
            Self::Lockc => &[Closure, Any, Once],
            Self::Python => &[
                Closure,
                Generator,
                All,
                Any,
                Once,
                Ticket,
                Blocking,
                BlockingOnce,
            ],
            Self::Node => &[Guard, Closure, Once],
        }
    }

    /// The sessions that an idle driver may keep: one for each of its client objects.
    pub(crate) const fn idle_sessions(self) -> u64 {
        match self {
            Self::Rust | Self::Python => 2,
            Self::Node => 1,
            Self::Lockc => 0,
        }
    }
}

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub(crate) enum Way {
    /// `acquire`, and later `release`.
    Guard,
    /// `with_guard`, `lockc run`, `async with` or Node's `request`.
    #[default]
    Closure,
    Mutex,
    /// `with_guard` of a mutex.
    MutexClosure,
    All,
    Any,
    Once,
    Ticket,
    /// `with_guard_blocking`.
    OnThread,
    /// `with_guard_blocking` of a job. Only a program that ends uses it.
    OnceOnThread,
    /// The blocking client, on a thread for each request.
    Blocking,
    BlockingOnce,
    /// An async generator yields under the lock, and its consumer abandons it.
    Generator,
    /// A task for each name takes and releases it again and again, while `running` exists. The
    /// cycles are not reported, as the reports would be the bottleneck.
    Batch,
}

impl Way {
    /// Whether a task asks for one lock, in one step. Such requests are cheap, and have an order.
    pub(crate) const fn is_plain(self) -> bool {
        matches!(self, Self::Guard | Self::Closure) || self.is_mutex()
    }

    pub(crate) const fn is_mutex(self) -> bool {
        matches!(self, Self::Mutex | Self::MutexClosure)
    }

    pub(crate) const fn is_job(self) -> bool {
        matches!(self, Self::Once | Self::OnceOnThread | Self::BlockingOnce)
    }

    pub(crate) const fn can_share(self) -> bool {
        matches!(self, Self::Guard | Self::Closure | Self::Blocking)
    }

    pub(crate) const fn can_cancel(self) -> bool {
        !matches!(self, Self::Blocking | Self::BlockingOnce)
    }

    pub(crate) const fn has_at_most(self) -> bool {
        !self.is_mutex() && !matches!(self, Self::Ticket)
    }
}
