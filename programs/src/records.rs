//! Reads the successes of jobs from their records.
//!
//! The grant of a record tells when the job succeeded, and who ran it. An import makes a new grant,
//! so it writes both facts into the name of its session. The record's value has no room for them:
//! released servers end a record within a day if its value has more than the lifetime. And the
//! history keeps the session's name when the record has ended.

use serde::{Deserialize, Serialize};

use lockservice::inspect::{EndedGrant, GrantEnd, LockInfo};
use lockservice::internals::record::{KeyOrPeriod, import_name, parse_import_name, split};
use lockservice::types::{ClientAddress, LockName, SessionName, Token, UnixTime};

/// A success of a job. Its JSON is also a line of an export, which later releases must read.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Success {
    pub(crate) record: LockName,
    /// In seconds since 1970.
    pub(crate) at: u64,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) session_name: Option<SessionName>,
    /// Only for a session without a name.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) address: Option<ClientAddress>,
    /// How much longer the record makes the job skip; `None` if it has ended.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) retained_seconds: Option<u64>,
    /// Orders the successes of one second. That of an import says nothing, and is left out.
    #[serde(skip)]
    pub(crate) token: Option<Token>,
}

impl Success {
    /// The successes that `lock` records: none if it is no record, and rarely several.
    pub(crate) fn retained(lock: &LockInfo) -> impl Iterator<Item = Self> {
        lock.holders().filter_map(|holder| {
            Self::of_grant(Self {
                retained_seconds: Some(holder.retained_for?.as_secs()),
                record: lock.name.clone(),
                at: holder.since?.0,
                session_name: holder.name.clone(),
                address: holder.address.clone(),
                token: holder.token,
            })
        })
    }

    /// The success whose record has ended with `grant`, unless somebody has revoked it by a break.
    pub(crate) fn ended(grant: EndedGrant) -> Option<Self> {
        if grant.end != GrantEnd::RetentionEnded {
            return None;
        }
        Self::of_grant(Self {
            record: grant.name,
            at: grant.since.0,
            session_name: grant.session_name,
            address: grant.address,
            retained_seconds: None,
            token: Some(grant.token),
        })
    }

    /// Returns the success that the grant of a retained lock stands for, if that lock is a record.
    pub(crate) fn of_grant(mut grant: Self) -> Option<Self> {
        split(&grant.record)?;
        grant.address.take_if(|_| grant.session_name.is_some());
        if let Some((at, by)) = grant.session_name.as_ref().and_then(parse_import_name) {
            grant.session_name = by.parse().ok();
            grant.at = at.0;
            grant.token = None;
        }
        Some(grant)
    }

    pub(crate) fn is_of(&self, job: &str) -> bool {
        self.occasion(job).is_some()
    }

    /// What `job` has succeeded for; none if this is the success of another job.
    pub(crate) fn occasion(&self, job: &str) -> Option<KeyOrPeriod> {
        KeyOrPeriod::of(&self.record, job)
    }

    /// Who ran the job.
    pub(crate) fn by(&self) -> Option<&str> {
        let name = self.session_name.as_ref().map(SessionName::as_str);
        name.or_else(|| self.address.as_ref().map(ClientAddress::as_str))
    }

    /// A key by which the last success is the greatest.
    pub(crate) fn recency(&self) -> (u64, Option<Token>, LockName) {
        (self.at, self.token, self.record.clone())
    }

    /// The name of the session that imports this success.
    pub(crate) fn import_name(&self) -> SessionName {
        import_name(UnixTime(self.at), self.by())
    }
}

#[cfg(test)]
mod tests {
    use serde_json::{from_value, json};

    use super::*;

    fn success(record: &str, at: u64, by: Option<&str>) -> Success {
        from_value(json!({"record": record, "at": at, "session_name": by})).expect("a success")
    }

    #[test]
    fn a_record_that_several_jobs_share_counts_for_each() {
        let shared = success("a/.once/b/.once/c", 0, None);
        assert!(shared.is_of("a") && shared.is_of("a/.once/b"));
        assert!(!success("a/.oncer/.once/c", 0, None).is_of("a"));
    }

    /// Releases must agree on these names, as they are stored.
    #[test]
    fn the_session_of_an_import_tells_when_the_job_succeeded_and_by_whom() {
        for (by, suffix) in [(None, ""), (Some("a by b"), " by a by b")] {
            let original = success("a/.once/k", 60, by);
            let name = format!("imported success of 1970-01-01T00:01:00Z{suffix}");
            assert_eq!(original.import_name().as_str(), name);
            let grant = success("a/.once/k", 999, Some(&name));
            assert_eq!(Success::of_grant(grant), Some(original));
        }
        let long = success("a/.once/k", 60, Some(&"ロ".repeat(85))).import_name();
        assert_eq!(parse_import_name(&long).map(|it| it.0), Some(UnixTime(60)));
    }
}
