//! The metrics, for Prometheus and what reads its formats.
//!
//! Labels have few values, all known in advance: no name of a lock, and of clients only the
//! identities in the access policy. So the number of series has a limit, whatever clients do.

mod output;
mod usage;

use std::fmt;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use futures::future::join_all;
use hyper::{Request, StatusCode, header};
use prometheus_client::collector::Collector;
use prometheus_client::encoding::{DescriptorEncoder, prometheus_text, text};
use prometheus_client::registry::Registry;
use tokio::time::timeout;

use self::output::{Buckets, Output, Sample, Server};
use super::process;
use crate::lockd::http::answer::{Answer, text, typed};
use crate::lockd::reload::RELOADS;
use crate::output::{file, stderr};
use crate::view::status::role_name;
use lockservice::clerk::{RoleName, ServerStatus};
use lockservice::internals::server::Observer;

const PROMETHEUS: &str = "text/plain; version=0.0.4; charset=utf-8";
const OPEN_METRICS: &str = "application/openmetrics-text; version=1.0.0; charset=utf-8";

/// How long a server may take to say what its identities use. Without that, the rest is returned.
const USAGE_TIMEOUT: Duration = Duration::from_secs(1);

/// Returns the metrics in the format that the request accepts.
pub(super) async fn answer<T>(
    request: &Request<T>,
    servers: &[(&Observer, Option<ServerStatus>)],
) -> Answer {
    let has_several = servers.len() > 1;
    let servers = servers.iter().map(async |(observer, status)| Server {
        name: status
            .as_ref()
            .filter(|_| has_several)
            .map(ServerStatus::name),
        status: status.clone(),
        limits: observer.limits(),
        connections: observer.connections(),
        budgets: observer.budgets(),
        throttled: observer.throttled(),
        usage: match status {
            Some(_) => timeout(USAGE_TIMEOUT, observer.usage())
                .await
                .unwrap_or_default(),
            None => vec![],
        },
        metrics: observer.metrics().clone(),
    });
    let mut registry = Registry::default();
    registry.register_collector(Box::new(Scrape(join_all(servers).await)));
    let accepted = request.headers().get(header::ACCEPT);
    let accepted = accepted.and_then(|value| value.to_str().ok());
    let is_open = accepted.is_some_and(|kinds| kinds.contains("application/openmetrics-text"));
    let mut metrics = String::new();
    let (kind, written) = if is_open {
        (OPEN_METRICS, text::encode(&mut metrics, &registry))
    } else {
        (PROMETHEUS, prometheus_text::encode(&mut metrics, &registry))
    };
    match written {
        Ok(()) => typed(StatusCode::OK, kind, metrics),
        Err(error) => text(StatusCode::INTERNAL_SERVER_ERROR, error.to_string()),
    }
}

#[derive(Debug)]
struct Scrape(Vec<Server>);

impl Collector for Scrape {
    fn encode(&self, encoder: DescriptorEncoder<'_>) -> fmt::Result {
        let mut output = Output {
            encoder,
            servers: &self.0,
        };
        identity(&mut output)?;
        state(&mut output)?;
        peers(&mut output)?;
        isolation_addresses(&mut output)?;
        usage::limits(&mut output)?;
        usage::identities(&mut output)?;
        member(&mut output)?;
        timing(&mut output)?;
        counts(&mut output)?;
        process_metrics(&mut output)
    }
}

fn labelled(
    label: &'static str,
    counts: impl IntoIterator<Item = (&'static str, u64)>,
) -> Vec<Sample<f64>> {
    let sample = |(value, count): (&str, u64)| (vec![(label, value.to_owned())], count as f64);
    counts.into_iter().map(sample).collect()
}

fn yes(is: bool) -> f64 {
    f64::from(u8::from(is))
}

/// Which release and which cluster the server is of.
fn identity(output: &mut Output<'_, '_>) -> fmt::Result {
    output.gauges("lockd_build_info", "The version of the server.", |_| {
        vec![(vec![("version", env!("CARGO_PKG_VERSION").to_owned())], 1.0)]
    })?;
    output.gauges(
        "lockd_cluster_info",
        "The id of the server's cluster or pair, which changes when the state is lost or restored.",
        |server| {
            let cluster = server.status.as_ref().and_then(|status| status.cluster);
            let sample = cluster.map(|id| (vec![("id", id.to_string())], 1.0));
            sample.into_iter().collect()
        },
    )
}

/// What the server is, and what it keeps.
fn state(output: &mut Output<'_, '_>) -> fmt::Result {
    output.gauges(
        "lockd_answers",
        "Whether the task that owns the state answers.",
        |server| vec![(vec![], yes(server.status.is_some()))],
    )?;
    output.gauges("lockd_role", "The role of the server.", |server| {
        let role = server.status.as_ref().map(|status| role_name(status.role));
        let sample = |role: &str| (vec![("role", role.to_owned())], 1.0);
        role.map(sample).into_iter().collect()
    })?;
    output.gauge(
        "lockd_alone",
        "Whether the server is a primary without a backup.",
        |status| Some(yes(status.role == RoleName::Standalone)),
    )?;
    output.gauge(
        "lockd_in_sync",
        "Whether the server is in sync with the others.",
        |status| Some(yes(status.in_sync)),
    )?;
    output.gauge(
        "lockd_unconfirmed",
        "Whether the other servers must confirm this one before it answers clients.",
        |status| Some(yes(status.unconfirmed)),
    )?;
    output.gauge(
        "lockd_peer_last_contact_seconds",
        "How long ago the server heard from the other one, its leader or a majority.",
        |status| Some(status.last_contact?.as_secs_f64()),
    )?;
    output.gauge("lockd_view", "The view of a server of a pair.", |status| {
        Some(status.view?.number as f64)
    })?;
    output.gauge(
        "lockd_op",
        "The last op that the server has applied.",
        |status| Some(status.op.0 as f64),
    )?;
    output.gauge(
        "lockd_replication_lag_ops",
        "How many ops the backup has not acknowledged; only at a primary that has one.",
        |status| Some(status.op.0.saturating_sub(status.acked?.0) as f64),
    )?;
    output.gauge("lockd_sessions", "Open sessions.", |status| {
        Some(status.clients as f64)
    })?;
    output.gauges("lockd_locks", "Held locks.", |server| {
        let Some(status) = &server.status else {
            return vec![];
        };
        let owned = status.locks.saturating_sub(status.unowned_locks);
        labelled(
            "kind",
            [("owned", owned), ("unowned", status.unowned_locks)],
        )
    })?;
    output.gauge(
        "lockd_waiters",
        "Waiters in the queues of all locks.",
        |status| Some(status.waiters as f64),
    )?;
    output.gauge(
        "lockd_state_bytes",
        "An upper estimate of the memory of locks and sessions.",
        |status| Some(status.state_bytes as f64),
    )?;
    output.gauges("lockd_connections", "Open connections.", |server| {
        let connections = server.connections.iter();
        labelled(
            "purpose",
            connections.map(|(of, count)| (*of, *count as u64)),
        )
    })?;
    output.gauge(
        "lockd_certificate_not_after_timestamp_seconds",
        "When the certificate of the server expires.",
        |status| Some(since_1970() + status.certificate?.as_secs_f64()),
    )?;
    output.gauges(
        "lockd_access_policy_info",
        "The digest of the access policy, which is the same at all servers.",
        |server| {
            let access = server
                .status
                .as_ref()
                .and_then(|status| status.access.as_ref());
            let sample = access.map(|it| (vec![("digest", it.policy.to_string())], 1.0));
            sample.into_iter().collect()
        },
    )
}

/// Names the servers that a leader or primary misses: its own `lockd_in_sync` does not say which.
fn peers(output: &mut Output<'_, '_>) -> fmt::Result {
    output.gauges(
        "lockd_peer_in_sync",
        "Whether each other server is there and in sync; only at a leader or primary.",
        |server| {
            let Some(status) = server.status.as_ref().filter(|it| it.role.leads()) else {
                return vec![];
            };
            let sample = |peer: String, address: &String, in_sync| {
                let labels = vec![("peer", peer), ("address", address.clone())];
                (labels, yes(in_sync))
            };
            // The `in_sync` of a stopping primary says nothing about its backup.
            let backup = status.server.filter(|_| !status.stopping).and_then(|own| {
                let address = status.servers.get(own.peer().index())?;
                Some(sample(own.peer().to_string(), address, status.in_sync))
            });
            let members = status.peers.iter();
            let members =
                members.map(|it| sample(it.member.to_string(), &it.address, it.problem.is_none()));
            members.chain(backup).collect()
        },
    )
}

fn isolation_addresses(output: &mut Output<'_, '_>) -> fmt::Result {
    output.gauges(
        "lockd_isolation_address_up",
        "Whether each isolation address answered when the server last tried it.",
        |server| {
            let addresses = server.status.iter().flat_map(|it| &it.isolation_addresses);
            let samples = addresses.map(|it| {
                let labels = vec![("address", it.address.clone())];
                (labels, yes(it.problem.is_none()))
            });
            samples.collect()
        },
    )
}

/// What only a member of a cluster of three or five has.
fn member(output: &mut Output<'_, '_>) -> fmt::Result {
    output.gauge(
        "lockd_term",
        "The term of consensus that the member knows.",
        |status| Some(status.member?.term.0 as f64),
    )?;
    output.gauges(
        "lockd_log_index",
        "How far the log of the member goes.",
        |server| {
            let Some(member) = server.status.as_ref().and_then(|status| status.member) else {
                return vec![];
            };
            let indexes = [
                ("last", member.last),
                ("committed", member.committed),
                ("applied", member.applied),
                ("snapshot", member.snapshot),
            ];
            let samples = indexes.into_iter().filter_map(|(entry, index)| {
                Some((vec![("entry", entry.to_owned())], index? as f64))
            });
            samples.collect()
        },
    )?;
    output.gauge(
        "lockd_log_bytes",
        "The size of the log on disk.",
        |status| Some(status.member?.log_bytes as f64),
    )?;
    output.gauge(
        "lockd_snapshot_bytes",
        "The size of the newest snapshot on disk.",
        |status| Some(status.member?.snapshot_bytes as f64),
    )?;
    output.gauge(
        "lockd_snapshot_timestamp_seconds",
        "When the newest snapshot was written.",
        |status| Some(since_1970() - status.member?.snapshot_age?.as_secs_f64()),
    )?;
    output.gauges(
        "lockd_peer_reachable",
        "Whether the member's own connection to each other member works.",
        |server| {
            let peers = server.status.iter().flat_map(|status| &status.peers);
            let samples = peers.map(|peer| {
                let labels = vec![
                    ("peer", peer.member.to_string()),
                    ("address", peer.address.clone()),
                ];
                (labels, yes(peer.is_reachable))
            });
            samples.collect()
        },
    )?;
    output.gauge(
        "lockd_data_at_risk",
        "Whether the member's files are lost or damaged, so that a restart would lose its data.",
        |status| status.member.map(|_| yes(status.data_fault.is_some())),
    )?;
    output.counters(
        "lockd_snapshot_read_errors",
        "Snapshots that the member could not read when it had to send them.",
        |server| vec![(vec![], server.metrics.snapshot_read_errors.count() as f64)],
    )?;
    output.gauge("lockd_members", "The members of the cluster.", |status| {
        Some(status.member?.members as f64)
    })
}

/// The clock, the latencies that a member measures, and the timeout that they must fit.
fn timing(output: &mut Output<'_, '_>) -> fmt::Result {
    output.gauge(
        "lockd_clock_timestamp_seconds",
        "The time by the server's wall clock.",
        |status| Some(status.clock?.as_secs_f64()),
    )?;
    output.gauge(
        "lockd_election_timeout_seconds",
        "The election timeout of the member.",
        |status| Some(status.timing.as_ref()?.election_timeout.as_secs_f64()),
    )?;
    output.gauge(
        "lockd_sync_latency_seconds",
        "The median duration of the last writes to the log.",
        |status| Some(status.timing.as_ref()?.sync_latency?.as_secs_f64()),
    )?;
    output.gauge(
        "lockd_disk_stalled",
        "Whether a write to the log has been pending for three election timeouts.",
        |status| Some(yes(status.timing.as_ref()?.disk_stalled)),
    )?;
    output.gauges(
        "lockd_peer_round_trip_seconds",
        "The median of the last round trips to each member that replies.",
        |server| {
            let timing = server.status.iter().flat_map(|status| &status.timing);
            let samples = timing.flat_map(|timing| &timing.peers).filter_map(|peer| {
                let labels = vec![("peer", peer.member.to_string())];
                Some((labels, peer.round_trip?.as_secs_f64()))
            });
            samples.collect()
        },
    )
}

fn counts(output: &mut Output<'_, '_>) -> fmt::Result {
    output.counters(
        "lockd_requests",
        "Requests of clients that were answered.",
        |server| {
            let methods = server.metrics.requests().methods();
            let samples = methods.flat_map(|method| {
                let results = labelled("result", method.results.iter()).into_iter();
                results.map(|(mut labels, count)| {
                    labels.insert(0, ("method", method.method.to_owned()));
                    (labels, count)
                })
            });
            samples.collect()
        },
    )?;
    output.histograms(
        "lockd_request_duration_seconds",
        "How long requests of clients took, without those that wait on purpose.",
        |server| {
            let methods = server.metrics.requests().methods();
            let samples = methods.map(|method| {
                let labels = vec![("method", method.method.to_owned())];
                (labels, Buckets::from(&method.durations))
            });
            // Empty histograms are left out, because most methods are rarely called, and each
            // histogram has many series.
            samples.filter(|(_, it)| !it.is_empty()).collect()
        },
    )?;
    output.histograms(
        "lockd_acquire_wait_seconds",
        "How long clients of this server waited for owned locks.",
        |server| vec![(vec![], Buckets::from(&server.metrics.waits))],
    )?;
    output.histograms(
        "lockd_hold_seconds",
        "How long clients of this server held owned locks.",
        |server| vec![(vec![], Buckets::from(&server.metrics.holds))],
    )?;
    output.counters(
        "lockd_role_changes",
        "Changes of the server's role.",
        |server| labelled("reason", server.metrics.role_changes.iter()),
    )?;
    output.counters(
        "lockd_probes",
        "Probes of the other server of a pair.",
        |server| labelled("result", server.metrics.probes.iter()),
    )?;
    output.histograms(
        "lockd_replication_ack_seconds",
        "How long the backup took to acknowledge ops, and heartbeats.",
        |server| vec![(vec![], Buckets::from(&server.metrics.acknowledgements))],
    )?;
    output.histograms(
        "lockd_log_write_seconds",
        "How long it took to write to the log of a member, until it was on the disk.",
        |server| vec![(vec![], Buckets::from(&server.metrics.log_writes))],
    )?;
    output.counters(
        "lockd_sessions_expired",
        "Sessions that the leader closed, because their clients were silent.",
        |server| vec![(vec![], server.metrics.sessions_expired.count() as f64)],
    )?;
    output.counters(
        "lockd_sessions_lost",
        "Sessions that expired while they held locks or waited for some.",
        |server| vec![(vec![], server.metrics.sessions_lost.count() as f64)],
    )?;
    output.counters(
        "lockd_locks_broken",
        "Locks that somebody took from their holders.",
        |server| vec![(vec![], server.metrics.locks_broken.count() as f64)],
    )?;
    output.histograms(
        "lockd_tls_handshake_seconds",
        "How long clients and other servers took to connect over TLS.",
        |server| vec![(vec![], Buckets::from(&server.metrics.tls_handshakes))],
    )?;
    output.counters(
        "lockd_connections_refused",
        "Connections that were refused.",
        |server| labelled("reason", server.metrics.refused_connections.iter()),
    )?;
    output.counters(
        "lockd_requests_throttled",
        "Messages that were refused because their connection had too many unanswered requests.",
        |server| vec![(vec![], server.throttled as f64)],
    )?;
    output.counters(
        "lockd_denied",
        "Requests that the access policy denied, by the right that was missing.",
        |server| labelled("right", server.metrics.denials.iter()),
    )
}

/// What Prometheus knows of every process. The servers of `lockd dev` share one.
fn process_metrics(output: &mut Output<'_, '_>) -> fmt::Result {
    let started = output
        .servers
        .iter()
        .filter_map(|server| server.status.as_ref());
    let cpu = started.clone().map(|status| status.cpu_time).max();
    let uptime = started.map(|status| status.uptime).max();
    output.process_gauge(
        "process_start_time_seconds",
        "When the server began to run.",
        uptime.map(|uptime| since_1970() - uptime.as_secs_f64()),
    )?;
    let count = |count: Option<u64>| count.map(|count| count as f64);
    output.process_gauge(
        "process_resident_memory_bytes",
        "The memory that the process has in use.",
        count(process::resident_bytes()),
    )?;
    output.process_gauge(
        "process_open_fds",
        "Open file descriptors.",
        count(process::open_descriptors()),
    )?;
    output.process_gauge(
        "process_max_fds",
        "The most file descriptors.",
        count(process::max_descriptors()),
    )?;
    output.encode_counters(
        "process_cpu_seconds",
        "The processor time that the process has used.",
        vec![(vec![], cpu.unwrap_or_default().as_secs_f64())],
    )?;
    output.encode_counters(
        "lockd_reloads",
        "New versions of certificates, the access policy and the configuration file.",
        labelled("result", RELOADS.iter()),
    )?;
    let lost = [
        ("stderr", stderr::lost()),
        ("audit", file::AUDIT.lost()),
        ("history", file::HISTORY.lost()),
    ];
    output.encode_counters(
        "lockd_log_lines_lost",
        "Lines of logs that could not be written.",
        labelled("log", lost),
    )
}

fn since_1970() -> f64 {
    let now = SystemTime::now().duration_since(UNIX_EPOCH);
    now.as_ref().map_or(0.0, Duration::as_secs_f64)
}
