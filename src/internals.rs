//! What `lockd`, `lockc`, the Python package and the tests need beyond the API.
//!
//! Nothing here is covered by semantic versioning, and neither is a method that is hidden from the
//! documentation. Each module below has the name of the one that its items come from, except
//! `restore`, which has all that works on a state while no server runs.

#[cfg(feature = "quorum")]
pub mod administration {
    pub use crate::administration::*;
}

#[cfg(feature = "server")]
pub mod checker {
    pub use crate::checker::{history, holders, invariants, linearizability, rounds};
}

pub mod clerk {
    pub use crate::clerk::call::server_list::advertised;
    pub use crate::clerk::hold::once::{Occasion, Remember, outage_time_left};
}

pub mod config {
    pub use crate::config::*;
}

#[cfg(feature = "server")]
pub mod descriptors {
    pub use crate::descriptors::raise_limit;
}

#[cfg(feature = "server")]
pub mod engine {
    pub use crate::engine::*;
}

#[cfg(feature = "testkit")]
pub mod inspect {
    pub use crate::inspect::samples::*;
}

#[cfg(feature = "server")]
pub mod machine {
    pub use crate::machine::*;
}

#[cfg(feature = "server")]
pub mod metrics {
    pub use crate::metrics::*;
}

pub mod poison {
    pub use crate::poison::{locked, unpoisoned};
}

pub mod record {
    pub use crate::service::record::{
        KeyOrPeriod, Record, import_name, parse_import_name, possible_jobs, prefix_of, prefixes_of,
        split,
    };
}

#[cfg(feature = "quorum")]
pub mod restore {
    pub use crate::engine::{
        DataDirState, PendingRestore, RestorePlan, SourceError, TargetError, read_data_dirs,
    };
    pub use crate::machine::{HolderConflict, SavedHolder, SavedState, saved_time_left};
}

pub mod rpc {
    pub use crate::rpc::*;
}

#[cfg(feature = "server")]
pub mod server {
    pub use crate::server::access::{Access, IdentityUsage};
    pub use crate::server::audit::{AUDIT, AUDITED};
    pub use crate::server::config::ServerConfig;
    #[cfg(feature = "_tls")]
    pub use crate::server::gateway::{
        Gateway, GatewayClient, GatewayConnection, GatewayError, GatewaySession, Grant,
    };
    #[cfg(feature = "quorum")]
    pub use crate::server::member::MemberOptions;
    pub use crate::server::observer::{Observer, SomeLocks};
    pub use crate::server::policy::{Credential, Identity, Policy, PolicyError, Rights, Role};
    pub use crate::server::token_lead::TokenLead;
    pub use crate::server::trust::Trust;
}

pub mod service {
    pub use crate::service::attributes::AcquireAttributes;
    pub use crate::service::batch::{Envelope, MAX_BATCH_REQUESTS};
    pub use crate::service::call::Verb;
    pub use crate::service::detailed::HasAttributes;
    pub use crate::service::dispatch::{Dispatch, RequestHandler};
    pub use crate::service::history::{GrantKind, HistoryFilter, HistoryPage, HistoryRequest};
    pub use crate::service::kind::Kind;
    pub use crate::service::listing::{Records, Search, sort_locks};
    pub use crate::service::outcome::{RunNote, RunNotes};
    pub use crate::service::pause::Pause;
    pub use crate::service::readiness::Unready;
    pub use crate::service::request::EntryChange;
    pub use crate::service::versions::RUNS_VERSION;
    pub use crate::service::watch::{
        EntryState, Position, ScanCursor, Scope, Update, Updates, WatchCursor, WatchRequest,
    };
    pub use crate::service::window::Window;
}

pub mod settings {
    pub use crate::settings::*;
}

pub mod transport {
    pub use crate::transport::servers::Fingerprint;
    #[cfg(feature = "_tls")]
    pub use crate::transport::tls::{AccessToken, ClientCertificate};
    #[cfg(all(feature = "_tls", feature = "server"))]
    pub use crate::transport::tls::{expiry_of_key, serial_number};
}

pub mod types {
    pub use crate::types::access_token::{AccessTokenHash, AccessTokenHashError};
    pub use crate::types::escape::escape_unprintable;
    pub use crate::types::lifetime::Lifetime;
    pub use crate::types::pattern::{LockPattern, LockPatterns, PatternError};
}

#[cfg(feature = "_tls")]
pub mod user_file {
    pub use crate::user_file::*;
}
