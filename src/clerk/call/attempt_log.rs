//! The attempts of one request at each server, and whether any of them may have been executed.

use std::sync::Arc;

use super::FailedAttempts;
use crate::clerk::connection::{Connection, Sent};
use crate::clerk::error::{AttemptError, AttemptReport, ServerAttempts};
use crate::service::Resource;
use crate::types::{PerServer, ServerId};

/// Records the attempts of a request, for its error.
#[derive(Debug, Default)]
pub(super) struct AttemptLog {
    pub(super) servers: PerServer<ServerLog>,
    /// Whether an attempt that has ended may have been executed.
    pub(super) may_have_happened: bool,
}

/// The attempts at one server.
#[derive(Debug)]
pub(super) struct ServerLog {
    pub(super) connection: Arc<Connection>,
    attempts: u32,
    pub(super) outstanding: Option<Arc<Sent>>,
    /// Whether an attempt has timed out.
    pub(super) was_overdue: bool,
    pub(super) last: Option<AttemptError>,
    /// The last attempt that the server refused.
    pub(super) refused: Option<AttemptError>,
}

impl AttemptLog {
    /// Appends a server, unless it is known or no id is left. Returns whether it did.
    pub(super) fn add(&mut self, connection: &Arc<Connection>) -> bool {
        let has_id = ServerId::at(self.servers.ids().len()).is_ok();
        let is_added = has_id && self.id_of(connection).is_none();
        if is_added {
            self.servers.push(ServerLog {
                connection: connection.clone(),
                attempts: 0,
                outstanding: None,
                was_overdue: false,
                last: None,
                refused: None,
            });
        }
        is_added
    }

    pub(super) fn id_of(&self, connection: &Arc<Connection>) -> Option<ServerId> {
        let mut ids = self.servers.ids();
        ids.find(|id| Arc::ptr_eq(&self.servers[*id].connection, connection))
    }

    pub(super) fn begin(&mut self, server: ServerId, sent: Arc<Sent>) {
        let log = &mut self.servers[server];
        log.attempts += 1;
        log.outstanding = Some(sent);
    }

    pub(super) fn end(&mut self, server: ServerId, error: AttemptError) {
        self.may_have_happened |= error.may_have_executed();
        let log = &mut self.servers[server];
        log.outstanding = None;
        if matches!(error, AttemptError::Refused(_) | AttemptError::Busy) {
            log.refused = Some(error.clone());
        }
        log.last = Some(error);
    }

    pub(super) fn end_outstanding(&mut self) {
        for server in self.servers.ids() {
            let log = &mut self.servers[server];
            if let Some(sent) = log.outstanding.take()
                // If it was still connecting, the attempt before says more.
                && (sent.is_sent() || log.last.is_none())
            {
                self.end(server, sent.without_answer());
            }
        }
    }

    /// Whether no attempt was executed, nor will be once the outstanding ones are dropped.
    pub(super) fn is_certain(&self) -> bool {
        let mut outstanding = self.servers.iter().filter_map(|it| it.outstanding.as_ref());
        !self.may_have_happened && !outstanding.any(|sent| sent.is_sent())
    }

    /// What the servers have too many of, if that is why the request was not executed.
    pub(super) fn overload(&self) -> Option<Resource> {
        if self.may_have_happened {
            return None;
        }
        let mut last = self.servers.iter().filter_map(|it| it.last.as_ref());
        last.find_map(AttemptError::overload)
    }

    pub(super) fn report(self) -> FailedAttempts {
        let logs = self.servers.ids().zip(self.servers);
        let attempts = logs.map(|(server, log)| ServerAttempts {
            server,
            address: log.connection.addr().clone(),
            attempts: log.attempts,
            last: log.last,
            refused: log.refused,
        });
        FailedAttempts {
            report: AttemptReport::new(attempts),
            may_have_happened: self.may_have_happened,
        }
    }
}
