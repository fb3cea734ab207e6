//! The status of the servers: a table for people, or JSON.

mod summary;
#[cfg(test)]
pub(crate) mod tests;
mod timing;

use std::ops::Not;

use serde::Serialize;

use self::timing::Timing;
use super::table::{Column, table};
use crate::escape::escaped;
use lockservice::clerk::{AttemptError, DialError, ServerReport, is_whole, mix};
use lockservice::service::{MemberStatus, RoleName, ServerStatus};

/// The rows of the table. Each server has a column, so addresses and numbers fit into 80 columns.
const ROWS: [&str; 10] = [
    "address", "role", "view", "op", "in sync", "clients", "locks", "waiters", "memory", "uptime",
];

/// The rows that members have beside these.
const MEMBER_ROWS: [&str; 6] = ["member", "committed", "applied", "lag", "snapshot", "data"];

/// In seconds.
const DAY: u64 = 24 * 60 * 60;

/// How many days before the end of a certificate to warn.
const WARNING_DAYS: u64 = 21;

/// The servers of the list, as each sees itself. Field names are a contract.
#[derive(Debug, Clone, Serialize)]
pub(crate) struct ClusterStatus {
    whole: bool,
    /// Whether a majority of the members answers requests; only for a cluster that has members.
    #[serde(skip_serializing_if = "Option::is_none")]
    serves: Option<bool>,
    /// The cluster of each server, if they differ.
    #[serde(skip_serializing_if = "Option::is_none")]
    mixed_clusters: Option<String>,
    /// The limits that differ between the servers, by their options.
    #[serde(skip_serializing_if = "Option::is_none")]
    different_limits: Option<String>,
    /// Whether the servers have different access policies, or only some have one.
    #[serde(skip_serializing_if = "Not::not")]
    different_access_policies: bool,
    servers: Vec<ServerLine>,
    /// Why servers did not answer.
    #[serde(skip)]
    errors: Vec<AttemptError>,
}

#[derive(Debug, Clone, Serialize)]
struct ServerLine {
    server: String,
    address: String,
    reachable: bool,
    /// Why it is not reachable.
    #[serde(skip_serializing_if = "Option::is_none")]
    error: Option<String>,
    #[serde(flatten)]
    state: Option<Known>,
}

#[derive(Debug, Clone, Serialize)]
struct Known {
    /// None while it is starting.
    cluster: Option<String>,
    role: &'static str,
    /// A primary without a backup.
    alone: bool,
    view: Option<u64>,
    view_primary: Option<String>,
    op: u64,
    acked: Option<u64>,
    in_sync: bool,
    /// Whether the others must confirm it before it answers.
    unconfirmed: bool,
    /// Why it cannot pair with the other server.
    #[serde(skip_serializing_if = "Option::is_none")]
    obstacle: Option<String>,
    clients: u64,
    locks: u64,
    /// Those of them that no session owns.
    unowned_locks: u64,
    waiters: u64,
    state_bytes: u64,
    state_limit_bytes: Option<u64>,
    memory_limit_bytes: Option<u64>,
    /// In hexadecimal, as not every JSON parser reads 64-bit numbers.
    digest: String,
    uptime_seconds: u64,
    cpu_seconds: f64,
    /// How long it polls for the next message before its thread parks.
    busy_poll_us: u64,
    version: String,
    /// How long its certificate is still valid.
    #[serde(skip_serializing_if = "Option::is_none")]
    certificate_seconds: Option<u64>,
    /// The digest of its access policy.
    #[serde(skip_serializing_if = "Option::is_none")]
    access_policy: Option<String>,
    /// What only a member has.
    #[serde(skip_serializing_if = "Option::is_none")]
    member: Option<Member>,
    #[serde(skip_serializing_if = "Option::is_none")]
    timing: Option<Timing>,
}

/// What a member of a cluster of three or five says beside the rest.
#[derive(Debug, Clone, Serialize)]
struct Member {
    id: String,
    term: u64,
    leader: Option<String>,
    last: Option<u64>,
    committed: Option<u64>,
    applied: Option<u64>,
    snapshot: Option<u64>,
    /// How many entries of the leader's log it lacks. None if no listed server leads.
    lag: Option<u64>,
    log_bytes: u64,
    snapshot_bytes: u64,
    snapshot_age_seconds: Option<u64>,
    members: u64,
}

/// Whether a majority of members answers requests, if the servers are members: then one leads it.
/// That one may be missing in the list.
fn serves(reports: &[ServerReport]) -> Option<bool> {
    let servers = reports
        .iter()
        .filter_map(|report| report.status.as_ref().ok());
    let members = servers.filter_map(|server| Some((server.role, server.member.as_ref()?)));
    let members: Vec<_> = members.collect();
    let is_listed = |leader| members.iter().any(|(_, member)| member.id == leader);
    let is_led = |(role, member): &(RoleName, &MemberStatus)| match role {
        RoleName::Leader => true,
        RoleName::Follower => member.leader.is_some_and(|leader| !is_listed(leader)),
        _ => false,
    };
    (!members.is_empty()).then(|| members.iter().any(is_led))
}

/// Whether the attempt found that nobody listens.
pub(crate) fn is_refused(error: &AttemptError) -> bool {
    matches!(error, AttemptError::Dial(error) if matches!(**error, DialError::Refused(_)))
}

/// The name of a role, without whether a primary is alone.
pub(crate) const fn role_name(role: RoleName) -> &'static str {
    match role {
        RoleName::Starting => "starting",
        RoleName::Standalone | RoleName::Primary => "primary",
        RoleName::Backup => "backup",
        RoleName::Leader => "leader",
        RoleName::Follower => "follower",
        RoleName::Learner => "learner",
        _ => "unknown",
    }
}

impl ClusterStatus {
    pub(crate) fn new(reports: &[ServerReport]) -> Self {
        let mix = mix(reports);
        let errors = reports.iter().filter_map(|it| it.status.as_ref().err());
        Self {
            whole: is_whole(reports),
            serves: serves(reports).map(|serves| serves && mix.is_none()),
            mixed_clusters: mix.map(|mix| mix.to_string()),
            different_limits: reports.iter().find_map(different_limits),
            different_access_policies: have_different_policies(reports),
            servers: lines(reports),
            errors: errors.cloned().collect(),
        }
    }

    pub(crate) fn is_answered(&self) -> bool {
        self.servers.iter().any(|server| server.reachable)
    }

    /// Whether the cluster survives the loss of any one server.
    pub(crate) const fn is_whole(&self) -> bool {
        self.whole
    }

    /// Whether no server runs at all.
    pub(crate) fn is_nobody_there(&self) -> bool {
        !self.is_answered() && self.errors.iter().all(is_refused)
    }

    pub(crate) fn has_full_server(&self) -> bool {
        self.errors.iter().any(AttemptError::is_connection_limit)
    }

    /// Whether limits of connections are all that kept servers from answering.
    fn is_full(&self) -> bool {
        self.has_full_server() && self.errors.iter().all(AttemptError::is_connection_limit)
    }

    pub(crate) fn json(&self) -> serde_json::Result<String> {
        serde_json::to_string_pretty(self)
    }

    /// Describes in sentences what is wrong, and whether the cluster survives a failure.
    pub(crate) fn sentences(&self) -> Vec<String> {
        // A client may know only two members of a cluster.
        let (group, any) = match (self.serves, self.servers.len()) {
            (None, 1 | 2) => ("pair", "either"),
            _ => ("cluster", "any"),
        };
        let verdict = match (self.whole, self.serves) {
            (true, _) => format!("The {group} is whole: it survives the loss of {any} server."),
            (false, None | Some(true)) if self.is_full() => {
                "The state of the servers is unknown: `--max-connections` is reached.".to_owned()
            }
            (false, None) if self.servers.len() == 1 => {
                "The state of the other servers is unknown.".to_owned()
            }
            (false, None) => {
                format!("The {group} is NOT whole: a failure now can cost the locks.")
            }
            (false, Some(true)) if self.members() < 3 => {
                "The cluster serves, but tolerates no failure: that takes three members. \
                 `lockc members add` adds one."
                    .to_owned()
            }
            (false, Some(true)) if self.servers.len() < 3 => {
                "The cluster serves. Not all members were asked: `lockc members list` shows them."
                    .to_owned()
            }
            (false, Some(true)) => {
                "The cluster is NOT whole. It serves: a majority answers, and the locks are on \
                 disk. `lockc members list` shows every member."
                    .to_owned()
            }
            (false, Some(false)) if !self.has_begun() => {
                "The cluster is not initialized: run `lockc members init`.".to_owned()
            }
            (false, Some(false)) => {
                "The cluster does NOT serve: no member leads a majority. The locks are on \
                 disk."
                    .to_owned()
            }
        };
        let complaints = self.servers.iter().map(|server| self.complaint(server));
        let mut lines: Vec<_> = complaints.flatten().collect();
        lines.extend(self.servers.iter().filter_map(ServerLine::expiry));
        lines.extend(self.servers.iter().filter_map(ServerLine::timing_warning));
        let mix = self.mixed_clusters.as_ref();
        lines.extend(mix.map(|mix| format!("Not a {group}: {mix}.")));
        let limits = self.different_limits.as_ref();
        lines.extend(limits.map(|limits| {
            format!("The limits of the servers differ, and the smaller ones apply: {limits}.")
        }));
        if self.different_access_policies {
            let advice = "The access policies of the servers differ: give them the same file.";
            lines.push(advice.to_owned());
        }
        if self.mixed_clusters.is_none() {
            lines.push(verdict);
        }
        lines
    }

    /// Returns a table for a terminal with `width` columns; of any width if there is none.
    pub(crate) fn table(&self, width: Option<usize>) -> String {
        let more = MEMBER_ROWS.iter().chain(&timing::ROWS);
        let more = more.filter(|_| self.serves.is_some());
        let rows = ROWS.iter().chain(more);
        let mut rows: Vec<_> = rows.map(|row| vec![(*row).to_owned()]).collect();
        let mut columns = vec![Column::Whole("SERVER")];
        for server in &self.servers {
            columns.push(Column::Shrinks(&server.server));
            for (row, cell) in rows.iter_mut().zip(server.cells()) {
                row.push(cell);
            }
        }
        let table = table(&columns, rows, width);
        format!("{table}\n\n{}", self.sentences().join("\n"))
    }

    /// The size of the cluster, according to the member that has applied the most.
    fn members(&self) -> u64 {
        let states = self.servers.iter().filter_map(|it| it.state.as_ref());
        let members = states.filter_map(|state| state.member.as_ref());
        members
            .max_by_key(|it| it.applied)
            .map_or(0, |it| it.members)
    }

    /// Whether any server belongs to a cluster.
    fn has_begun(&self) -> bool {
        let mut states = self.servers.iter().filter_map(|it| it.state.as_ref());
        states.any(|state| state.cluster.is_some())
    }

    /// Describes what is wrong with a server.
    fn complaint(&self, of: &ServerLine) -> Option<String> {
        let server = &of.server;
        if let Some(error) = &of.error {
            return Some(format!("{server} is unreachable: {}", escaped(error)));
        }
        let state = of.state.as_ref()?;
        if state.member.is_some() && state.cluster.is_none() && self.has_begun() {
            let address = &of.address;
            return Some(format!(
                "{server} belongs to no cluster yet: `lockc members add {address}` adds it"
            ));
        }
        let obstacle = state.obstacle.as_ref().map(|text| escaped(text));
        if state.member.is_some() {
            return obstacle.map(|obstacle| format!("{server} is not participating: {obstacle}"));
        }
        let others = self.servers.iter().filter(|other| other.server != *server);
        let is_alone = others.clone().all(|other| !other.reachable);
        let others: Vec<_> = others.map(|other| other.server.as_str()).collect();
        let others = if others.is_empty() {
            "its peer".to_owned()
        } else {
            others.join(" and ")
        };
        match obstacle {
            Some(obstacle) => Some(format!("{server} cannot pair with {others}: {obstacle}")),
            None if state.unconfirmed => Some(format!(
                "{server} was paused: it is unconfirmed until {others} answers it"
            )),
            None if is_alone && state.role == "starting" => Some(format!(
                "{server} cannot serve until it reaches {others}: start it, or if it is gone \
                 for good, start {server} with --alone"
            )),
            None => None,
        }
    }
}

fn lines(reports: &[ServerReport]) -> Vec<ServerLine> {
    let servers = reports.iter().filter_map(|it| it.status.as_ref().ok());
    let leaders = servers.filter(|server| server.role == RoleName::Leader);
    let leaders = leaders.filter_map(|server| server.member);
    // One that was replaced may not know it yet.
    let leader = leaders.max_by_key(|leader| leader.term);
    let last = leader.and_then(|leader| leader.last);
    let lines = reports.iter().map(|report| ServerLine::new(report, last));
    lines.collect()
}

/// The limits that differ, as one of the servers knows them: also while the other one is away.
fn different_limits(report: &ServerReport) -> Option<String> {
    let limits = report.status.as_ref().ok()?.different_limits?;
    let places = [report.server, report.server.peer()].map(|server| format!("at {server}"));
    Some(limits.options(places.each_ref().map(String::as_str)))
}

fn have_different_policies(reports: &[ServerReport]) -> bool {
    let answered = reports.iter().filter_map(|it| it.status.as_ref().ok());
    let mut policies = answered.map(|it| it.access.as_ref().map(|access| access.policy));
    let first = policies.next();
    policies.any(|other| Some(other) != first)
}

impl ServerLine {
    /// `last`: the last entry of the leader's log.
    fn new(report: &ServerReport, last: Option<u64>) -> Self {
        Self {
            server: report.server.to_string(),
            address: report.address.to_string(),
            reachable: report.status.is_ok(),
            error: report.status.as_ref().err().map(ToString::to_string),
            state: report
                .status
                .as_ref()
                .ok()
                .map(|status| Known::new(status, last)),
        }
    }

    /// Warns of a certificate that expires soon.
    fn expiry(&self) -> Option<String> {
        let server = &self.server;
        let left = self.state.as_ref()?.certificate_seconds?;
        match left / DAY {
            _ if left == 0 => Some(format!("The certificate of {server} has expired.")),
            days @ ..=WARNING_DAYS => Some(format!(
                "The certificate of {server} expires in {days} days."
            )),
            _ => None,
        }
    }

    fn timing_warning(&self) -> Option<String> {
        let warning = self.state.as_ref()?.timing.as_ref()?.warning.as_ref()?;
        Some(format!("At {}, {warning}.", self.server))
    }

    /// In the order of [`ROWS`], [`MEMBER_ROWS`] and [`timing::ROWS`].
    fn cells(&self) -> Vec<String> {
        let address = self.address.clone();
        let Some(state) = &self.state else {
            let mut cells =
                vec!["-".to_owned(); ROWS.len() + MEMBER_ROWS.len() + timing::ROWS.len()];
            cells[0] = address;
            "unreachable".clone_into(&mut cells[1]);
            return cells;
        };
        let of_member = state.member.as_ref().map(Member::cells);
        let of_member = of_member.unwrap_or_else(|| MEMBER_ROWS.map(|_| "-".to_owned()));
        let cells = state.cells(address).into_iter().chain(of_member);
        cells.chain(Timing::cells(state.timing.as_ref())).collect()
    }
}

impl Member {
    fn new(status: &MemberStatus, last: Option<u64>) -> Self {
        Self {
            id: status.id.to_string(),
            term: status.term.0,
            leader: status.leader.map(|leader| leader.to_string()),
            last: status.last,
            committed: status.committed,
            applied: status.applied,
            snapshot: status.snapshot,
            lag: last.map(|last| last.saturating_sub(status.last.unwrap_or_default())),
            log_bytes: status.log_bytes,
            snapshot_bytes: status.snapshot_bytes,
            snapshot_age_seconds: status.snapshot_age.map(|age| age.as_secs()),
            members: status.members,
        }
    }

    /// In the order of [`MEMBER_ROWS`].
    fn cells(&self) -> [String; MEMBER_ROWS.len()] {
        let index = |index: Option<u64>| index.map_or_else(|| "-".to_owned(), |it| it.to_string());
        let bytes = self.log_bytes + self.snapshot_bytes;
        [
            self.id.clone(),
            index(self.committed),
            index(self.applied),
            index(self.lag),
            index(self.snapshot),
            format!("{:.1} MiB", bytes as f64 / f64::from(1 << 20)),
        ]
    }
}

impl Known {
    fn new(status: &ServerStatus, last: Option<u64>) -> Self {
        Self {
            cluster: status.cluster.map(|cluster| cluster.to_string()),
            role: role_name(status.role),
            alone: status.role == RoleName::Standalone,
            view: status.view.map(|view| view.number),
            view_primary: status.view.map(|view| view.primary.to_string()),
            op: status.op.0,
            acked: status.acked.map(|op| op.0),
            in_sync: status.in_sync,
            unconfirmed: status.unconfirmed,
            obstacle: status.obstacle.map(|obstacle| obstacle.to_string()),
            clients: status.clients,
            locks: status.locks,
            unowned_locks: status.unowned_locks,
            waiters: status.waiters,
            state_bytes: status.state_bytes,
            state_limit_bytes: status.state_limit,
            memory_limit_bytes: status.memory_limit,
            digest: status.digest.to_string(),
            uptime_seconds: status.uptime.as_secs(),
            cpu_seconds: status.cpu_time.as_secs_f64(),
            busy_poll_us: u64::try_from(status.busy_poll.as_micros()).unwrap_or(u64::MAX),
            version: status.version.clone(),
            certificate_seconds: status.certificate.map(|left| left.as_secs()),
            access_policy: status.access.as_ref().map(|it| it.policy.to_string()),
            member: status.member.map(|member| Member::new(&member, last)),
            timing: status.timing.as_ref().map(Timing::new),
        }
    }

    /// The memory that locks and clients take, and its limit.
    fn memory(&self) -> String {
        let mebibytes = |bytes: u64| bytes as f64 / f64::from(1 << 20);
        let used = mebibytes(self.state_bytes);
        match self.state_limit_bytes {
            Some(limit) => format!("{used:.1} of {:.1} MiB", mebibytes(limit)),
            None => format!("{used:.1} MiB"),
        }
    }

    /// In the order of [`ROWS`].
    fn cells(&self, address: String) -> [String; ROWS.len()] {
        let view = self.view.zip(self.view_primary.as_ref());
        let view = view.map(|(number, primary)| format!("{number}{primary}"));
        let term = self
            .member
            .as_ref()
            .map(|member| format!("term {}", member.term));
        let uptime = std::time::Duration::from_secs(self.uptime_seconds);
        [
            address,
            format!("{}{}", self.role, if self.alone { " (alone)" } else { "" }),
            view.or(term).unwrap_or_else(|| "-".to_owned()),
            self.op.to_string(),
            if self.in_sync { "yes" } else { "no" }.to_owned(),
            self.clients.to_string(),
            self.locks.to_string(),
            self.waiters.to_string(),
            self.memory(),
            humantime::format_duration(uptime).to_string(),
        ]
    }
}
