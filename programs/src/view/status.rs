//! The status of the servers: a table for people, or JSON.

mod clocks;
mod summary;
#[cfg(test)]
pub(crate) mod tests;
mod timing;
mod verdict;

use std::ops::Not;

use serde::Serialize;

use self::timing::Timing;
use super::table::{Column, table};
use lockservice::clerk::{
    AttemptError, DialError, DifferentLimits, IsolationAddressStatus, MemberStatus, Obstacle,
    PeerStatus, RoleName, ServerReport, ServerStatus, SyncProgress, is_whole, mix,
};
use lockservice::internals::server::TokenLead;

/// The rows of the table. Each server has a column, so addresses and numbers fit into 80 columns.
const ROWS: [&str; 10] = [
    "address", "role", "view", "op", "in sync", "clients", "locks", "waiters", "memory", "uptime",
];

/// The rows that members have beside these.
const MEMBER_ROWS: [&str; 6] = ["member", "committed", "applied", "lag", "snapshot", "data"];

/// The state of a member that lacks only a leader.
const NO_LEADER: &str = "no leader";

/// In seconds.
const DAY: u64 = 24 * 60 * 60;

/// How many days before the end of a certificate to warn.
const WARNING_DAYS: u64 = 21;

/// The servers of the list, as each sees itself. Field names are a contract.
#[derive(Debug, Clone, Serialize)]
pub(crate) struct ClusterStatus {
    whole: bool,
    /// Whether some server says that requests are executed.
    serves: bool,
    /// If the servers are not whole, what that means for the service.
    #[serde(skip_serializing_if = "Option::is_none")]
    reason: Option<String>,
    /// The cluster of each server, if they differ.
    #[serde(skip_serializing_if = "Option::is_none")]
    mixed_clusters: Option<String>,
    /// The limits that differ between the servers, by their options.
    #[serde(skip_serializing_if = "Option::is_none")]
    different_limits: Option<String>,
    /// Whether the servers have different access policies, or only some have one.
    #[serde(skip_serializing_if = "Not::not")]
    different_access_policies: bool,
    /// Whether tokens keep up with the clock, if a leader has said so.
    #[serde(skip_serializing_if = "Option::is_none")]
    tokens_follow_clock: Option<bool>,
    /// How far tokens are ahead of the clock of some server, if by more than a minute.
    #[serde(skip_serializing_if = "Option::is_none")]
    tokens_ahead_seconds: Option<u64>,
    servers: Vec<ServerLine>,
    /// Why servers did not answer.
    #[serde(skip)]
    errors: Vec<AttemptError>,
    /// The other members, as the leader sees them.
    #[serde(skip)]
    followers: Vec<PeerStatus>,
}

#[derive(Debug, Clone, Serialize)]
struct ServerLine {
    server: String,
    address: String,
    reachable: bool,
    /// Why it is not reachable.
    #[serde(skip_serializing_if = "Option::is_none")]
    error: Option<String>,
    /// The id of a member that is not reachable, if another one knows it.
    #[serde(skip_serializing_if = "Option::is_none")]
    member_id: Option<String>,
    #[serde(flatten)]
    state: Option<Known>,
}

#[derive(Debug, Clone, Serialize)]
#[expect(clippy::struct_excessive_bools, reason = "each is a field of the JSON")]
struct Known {
    /// None while it is starting.
    cluster: Option<String>,
    #[serde(skip)]
    advertised: String,
    role: &'static str,
    /// A primary without a backup.
    alone: bool,
    view: Option<u64>,
    view_primary: Option<String>,
    op: u64,
    acked: Option<u64>,
    in_sync: bool,
    /// Whether the other servers must confirm this server's role before it answers clients.
    unconfirmed: bool,
    /// Whether neither its peer nor an isolation address answers it.
    #[serde(skip_serializing_if = "Not::not")]
    cut_off: bool,
    /// For how long it still opens no session, after its pair has started empty.
    #[serde(skip_serializing_if = "Option::is_none")]
    opens_in_seconds: Option<f64>,
    /// How much of the state it has sent to a returning peer.
    #[serde(skip_serializing_if = "Option::is_none")]
    sync_sent_percent: Option<u64>,
    /// How many locks it has received from its peer, before it has a role.
    #[serde(skip_serializing_if = "Option::is_none")]
    sync_received_locks: Option<u64>,
    #[serde(skip)]
    sync: Option<SyncProgress>,
    /// The option that is too small for the state.
    #[serde(skip_serializing_if = "Option::is_none")]
    too_small: Option<&'static str>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    isolation_addresses: Vec<IsolationAddressStatus>,
    /// Whether it was asked to stop.
    #[serde(skip_serializing_if = "Not::not")]
    stopping: bool,
    /// Why its data would not survive a restart.
    #[serde(skip_serializing_if = "Option::is_none")]
    data_fault: Option<String>,
    /// How far its clock is ahead of the middle one, if it is off by more than 5 s.
    #[serde(skip_serializing_if = "Option::is_none")]
    clock_offset_seconds: Option<f64>,
    /// Whether its clock is the middle one.
    #[serde(skip)]
    is_clock_reference: bool,
    #[serde(skip)]
    token_lead: Option<TokenLead>,
    /// The other members, as this one sees them.
    #[serde(skip)]
    peers: Vec<PeerStatus>,
    /// Why it cannot pair with the other server.
    #[serde(skip_serializing_if = "Option::is_none")]
    obstacle: Option<String>,
    /// Why a member serves no client.
    #[serde(skip_serializing_if = "Option::is_none")]
    reason: Option<String>,
    /// Its limit of connections, if all of them are in use.
    #[serde(skip_serializing_if = "Option::is_none")]
    connection_limit_reached: Option<u64>,
    clients: u64,
    locks: u64,
    /// The number of held locks that no session owns.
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
    /// Its role, or for `starting`, what it lacks.
    state: &'static str,
    /// Whether this member itself is in sync. A leader's `in_sync` is about all members.
    up_to_date: bool,
    /// After a restart, a member has only the state of its snapshot until a leader says how much of
    /// its log is committed. Its counts of locks and clients mean nothing then.
    #[serde(skip_serializing_if = "Not::not")]
    has_old_state: bool,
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

/// The role of a member for people: instead of `starting`, what it lacks.
pub(crate) fn member_state(server: &ServerStatus) -> &'static str {
    let is_stalled = server.timing.as_ref().is_some_and(|it| it.disk_stalled);
    match server.role {
        RoleName::Starting if server.cluster.is_none() => "no cluster",
        RoleName::Starting if server.obstacle == Some(Obstacle::Removed) => "removed",
        RoleName::Starting if is_stalled => "disk stalled",
        RoleName::Starting => NO_LEADER,
        role => role_name(role),
    }
}

impl ClusterStatus {
    pub(crate) fn new(reports: &[ServerReport]) -> Self {
        let mix = mix(reports);
        let errors = reports.iter().filter_map(|it| it.status.as_ref().err());
        let servers = reports.iter().filter_map(|it| it.status.as_ref().ok());
        let servers: Vec<_> = servers.collect();
        let leaders = servers.iter().filter(|it| it.role == RoleName::Leader);
        // A deposed leader may still believe that it leads, so the leader with the highest term
        // counts.
        let leader = leaders.max_by_key(|it| it.member.map(|it| it.term));
        let leader = leader.copied();
        let line = |report| ServerLine::new(report, leader, &servers);
        let tokens_ahead = servers.iter().filter_map(|it| it.tokens_ahead).max();
        let mut status = Self {
            whole: is_whole(reports),
            serves: verdict::serves(&servers) && mix.is_none(),
            reason: None,
            mixed_clusters: mix.map(|mix| mix.to_string()),
            different_limits: reports.iter().find_map(|it| different_limits(it, reports)),
            different_access_policies: have_different_policies(reports),
            tokens_follow_clock: servers.iter().filter_map(|it| it.tokens_follow_clock).min(),
            tokens_ahead_seconds: tokens_ahead.map(|ahead| ahead.as_secs()),
            servers: reports.iter().map(line).collect(),
            errors: errors.cloned().collect(),
            followers: leader.map_or_default(|it| it.peers.clone()),
        };
        status.reason = (!status.whole).then(|| status.why_not_whole());
        status
    }

    pub(crate) fn is_answered(&self) -> bool {
        self.servers.iter().any(|server| server.reachable)
    }

    /// Whether every server is there, in sync, and connected to the others.
    pub(crate) const fn is_whole(&self) -> bool {
        self.whole
    }

    /// Whether requests are executed.
    pub(crate) const fn serves(&self) -> bool {
        self.serves
    }

    pub(crate) fn json(&self) -> serde_json::Result<String> {
        serde_json::to_string_pretty(self)
    }

    /// Returns a table for a terminal with `width` columns; of any width if there is none.
    pub(crate) fn table(&self, width: Option<usize>) -> String {
        let more = MEMBER_ROWS.iter().chain(&timing::ROWS);
        let more = more.filter(|_| self.has_members());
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

    /// The servers that have replied.
    fn states(&self) -> impl Iterator<Item = &Known> {
        self.servers.iter().filter_map(|it| it.state.as_ref())
    }

    fn has_members(&self) -> bool {
        self.states().any(|state| state.member.is_some())
    }
}

/// The limits in which a server differs from another of `all`. The server of a pair knows them even
/// while its peer is down.
fn different_limits(report: &ServerReport, all: &[ServerReport]) -> Option<String> {
    let status = report.status.as_ref().ok()?;
    let (other, limits) = if status.member.is_some() {
        let ours = status.limits?;
        all.iter().find_map(|other| {
            let theirs = other.status.as_ref().ok()?.limits?;
            (theirs != ours).then_some((other.server, DifferentLimits { ours, theirs }))
        })?
    } else {
        (report.server.peer(), status.different_limits?)
    };
    let places = [report.server, other].map(|server| format!("at {server}"));
    Some(limits.options(places.each_ref().map(String::as_str)))
}

fn have_different_policies(reports: &[ServerReport]) -> bool {
    let answered = reports.iter().filter_map(|it| it.status.as_ref().ok());
    let mut policies = answered.map(|it| it.access.as_ref().map(|access| access.policy));
    let first = policies.next();
    policies.any(|other| Some(other) != first)
}

impl ServerLine {
    /// `servers` are all that have replied.
    fn new(
        report: &ServerReport,
        leader: Option<&ServerStatus>,
        servers: &[&ServerStatus],
    ) -> Self {
        let address = report.address.to_string();
        let status = report.status.as_ref();
        let witnesses = leader.iter().chain(servers);
        let mut peers = witnesses.flat_map(|server| &server.peers);
        let peer = peers.find(|peer| status.is_err() && peer.address == address);
        Self {
            server: report.server.to_string(),
            reachable: status.is_ok(),
            error: status.err().map(ToString::to_string),
            member_id: peer.map(|peer| peer.member.to_string()),
            state: status
                .ok()
                .map(|status| Known::new(status, leader, servers)),
            address,
        }
    }

    /// The id of a member.
    fn id(&self) -> Option<&String> {
        let member = self.state.as_ref().and_then(|it| it.member.as_ref());
        member.map(|it| &it.id).or(self.member_id.as_ref())
    }

    /// Warns of a certificate that expires soon.
    fn expiry(&self) -> Option<String> {
        let server = &self.server;
        let left = self.state.as_ref()?.certificate_seconds?;
        match left / DAY {
            _ if left == 0 => Some(format!(
                "The certificate of {server} has expired or was revoked."
            )),
            days @ ..=WARNING_DAYS => Some(format!(
                "The certificate of {server} expires in {days} days."
            )),
            _ => None,
        }
    }

    fn connection_warning(&self) -> Option<String> {
        let limit = self.state.as_ref()?.connection_limit_reached?;
        Some(format!(
            "{} refuses new clients: `--max-connections` is reached, with {limit} in use. Its log \
             names the hosts that have the most.",
            self.server
        ))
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
            if let Some(id) = &self.member_id {
                cells[ROWS.len()].clone_from(id);
            }
            return cells;
        };
        let of_member = state.member.as_ref().map(Member::cells);
        let of_member = of_member.unwrap_or_else(|| MEMBER_ROWS.map(|_| "-".to_owned()));
        let cells = state.cells(address).into_iter().chain(of_member);
        cells.chain(Timing::cells(state.timing.as_ref())).collect()
    }
}

impl Member {
    fn new(server: &ServerStatus, status: &MemberStatus, leader: Option<&ServerStatus>) -> Self {
        let last = leader.and_then(|leader| leader.member?.last);
        let mut followers = leader.iter().flat_map(|leader| &leader.peers);
        let is_missed = followers.any(|it| it.member == status.id && it.problem.is_some());
        Self {
            id: status.id.to_string(),
            state: member_state(server),
            up_to_date: (server.in_sync || server.role == RoleName::Leader)
                && !is_missed
                && !server.stopping
                && server.data_fault.is_none(),
            has_old_state: member_state(server) == NO_LEADER && status.applied < status.last,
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
    fn new(
        status: &ServerStatus,
        leader: Option<&ServerStatus>,
        servers: &[&ServerStatus],
    ) -> Self {
        let reference = clocks::reference(servers);
        let token_lead = status.highest_token.zip(status.tokens_ahead);
        Self {
            cluster: status.cluster.map(|cluster| cluster.to_string()),
            advertised: status.address.clone(),
            role: role_name(status.role),
            alone: status.role == RoleName::Standalone,
            view: status.view.map(|view| view.number),
            view_primary: status.view.map(|view| view.primary.to_string()),
            op: status.op.0,
            acked: status.acked.map(|op| op.0),
            in_sync: status.in_sync,
            unconfirmed: status.unconfirmed,
            cut_off: status.cut_off,
            opens_in_seconds: status.opens_in.map(|it| it.as_secs_f64()),
            sync_sent_percent: match status.sync {
                Some(SyncProgress::Sending { percent }) => Some(percent),
                _ => None,
            },
            sync_received_locks: match status.sync {
                Some(SyncProgress::Receiving { locks }) => Some(locks),
                _ => None,
            },
            sync: status.sync,
            too_small: status.outgrown_option(servers),
            isolation_addresses: status.isolation_addresses.clone(),
            stopping: status.stopping,
            data_fault: status.data_fault.clone(),
            clock_offset_seconds: reference.and_then(|it| clocks::offset(status, it)),
            is_clock_reference: reference.is_some_and(|it| std::ptr::eq(it, status)),
            token_lead: token_lead.map(|(highest, ahead)| TokenLead { highest, ahead }),
            peers: status.peers.clone(),
            obstacle: status.obstacle.map(|obstacle| obstacle.to_string()),
            reason: status.reason.clone(),
            connection_limit_reached: status.connection_limit_reached,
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
            member: status
                .member
                .map(|member| Member::new(status, &member, leader)),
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
        let (role, in_sync) = match &self.member {
            Some(member) => (member.state, member.up_to_date),
            None if self.sync_received_locks.is_some() => ("syncing", false),
            None => (self.role, self.in_sync),
        };
        let is_known = !self.member.as_ref().is_some_and(|it| it.has_old_state);
        let figure = |it: u64| {
            if is_known {
                it.to_string()
            } else {
                "-".to_owned()
            }
        };
        [
            address,
            format!("{role}{}", if self.alone { " (alone)" } else { "" }),
            view.or(term).unwrap_or_else(|| "-".to_owned()),
            self.op.to_string(),
            if in_sync { "yes" } else { "no" }.to_owned(),
            figure(self.clients),
            figure(self.sync_received_locks.unwrap_or(self.locks)),
            figure(self.waiters),
            self.memory(),
            humantime::format_duration(uptime).to_string(),
        ]
    }
}
