//! Writes metrics of one or several servers.

use std::fmt;
use std::sync::Arc;

use prometheus_client::encoding::{DescriptorEncoder, MetricEncoder, NoLabelSet};
use prometheus_client::metrics::MetricType;

use lockservice::clerk::ServerStatus;
use lockservice::internals::metrics::{Histogram, Metrics};
use lockservice::internals::server::IdentityUsage;
use lockservice::server::Limits;

/// A server at the moment of a scrape.
#[derive(Debug)]
pub(super) struct Server {
    /// Its name, if there are several in this process.
    pub(super) name: Option<String>,
    /// None if it does not answer.
    pub(super) status: Option<ServerStatus>,
    pub(super) limits: Option<Limits>,
    pub(super) connections: [(&'static str, usize); 2],
    /// The name, usage and limit of each further resource.
    pub(super) budgets: Vec<(&'static str, usize, usize)>,
    pub(super) throttled: u64,
    pub(super) usage: Vec<IdentityUsage>,
    pub(super) metrics: Arc<Metrics>,
}

type Labels = Vec<(&'static str, String)>;

/// A value with the labels that distinguish it from others of the server.
pub(super) type Sample<T> = (Labels, T);

/// Encodes metrics of all servers.
pub(super) struct Output<'a, 'e> {
    pub(super) encoder: DescriptorEncoder<'e>,
    pub(super) servers: &'a [Server],
}

impl Output<'_, '_> {
    /// Encodes a metric, unless it has no samples.
    fn metric<T>(
        &mut self,
        name: &str,
        help: &str,
        kind: MetricType,
        samples: Vec<Sample<T>>,
        encode: impl Fn(MetricEncoder<'_>, T) -> fmt::Result,
    ) -> fmt::Result {
        if samples.is_empty() {
            return Ok(());
        }
        let mut metric = self.encoder.encode_descriptor(name, help, None, kind)?;
        for (labels, value) in samples {
            encode(metric.encode_family(&labels)?, value)?;
        }
        Ok(())
    }

    /// The samples of all servers, each with the name of its server.
    fn of_servers<T>(&self, samples: impl Fn(&Server) -> Vec<Sample<T>>) -> Vec<Sample<T>> {
        let of = |server: &Server| {
            let name = server.name.clone().map(|name| ("server", name));
            let samples = samples(server).into_iter();
            let samples = samples.map(move |(mut labels, value)| {
                labels.extend(name.clone());
                (labels, value)
            });
            samples.collect::<Vec<_>>()
        };
        self.servers.iter().flat_map(of).collect()
    }

    fn encode_gauges(&mut self, name: &str, help: &str, samples: Vec<Sample<f64>>) -> fmt::Result {
        let encode = |mut metric: MetricEncoder<'_>, value: f64| metric.encode_gauge(&value);
        self.metric(name, help, MetricType::Gauge, samples, encode)
    }

    pub(super) fn gauges(
        &mut self,
        name: &str,
        help: &str,
        samples: impl Fn(&Server) -> Vec<Sample<f64>>,
    ) -> fmt::Result {
        self.encode_gauges(name, help, self.of_servers(samples))
    }

    /// A gauge of the status.
    pub(super) fn gauge(
        &mut self,
        name: &str,
        help: &str,
        value: impl Fn(&ServerStatus) -> Option<f64>,
    ) -> fmt::Result {
        self.gauges(name, help, |server| {
            unlabelled(server.status.as_ref().and_then(&value))
        })
    }

    /// A gauge of the process, if the system tells its value.
    pub(super) fn process_gauge(
        &mut self,
        name: &str,
        help: &str,
        value: Option<f64>,
    ) -> fmt::Result {
        self.encode_gauges(name, help, unlabelled(value))
    }

    /// Encodes a counter. `name` must not end in `_total`, which the encoder adds.
    pub(super) fn encode_counters(
        &mut self,
        name: &str,
        help: &str,
        samples: Vec<Sample<f64>>,
    ) -> fmt::Result {
        let encode = |mut metric: MetricEncoder<'_>, value: f64| {
            metric.encode_counter::<NoLabelSet, _, f64>(&value, None)
        };
        self.metric(name, help, MetricType::Counter, samples, encode)
    }

    /// Encodes a counter with the samples of all servers.
    pub(super) fn counters(
        &mut self,
        name: &str,
        help: &str,
        samples: impl Fn(&Server) -> Vec<Sample<f64>>,
    ) -> fmt::Result {
        self.encode_counters(name, help, self.of_servers(samples))
    }

    pub(super) fn histograms(
        &mut self,
        name: &str,
        help: &str,
        samples: impl Fn(&Server) -> Vec<Sample<Buckets>>,
    ) -> fmt::Result {
        let encode = |mut metric: MetricEncoder<'_>, it: Buckets| {
            let count = it.buckets.iter().map(|(_, count)| count).sum();
            metric.encode_histogram::<NoLabelSet>(it.sum, count, &it.buckets, None)
        };
        let samples = self.of_servers(samples);
        self.metric(name, help, MetricType::Histogram, samples, encode)
    }
}

fn unlabelled(value: Option<f64>) -> Vec<Sample<f64>> {
    value.map(|value| (vec![], value)).into_iter().collect()
}

/// A histogram, as it was read.
pub(super) struct Buckets {
    sum: f64,
    buckets: Vec<(f64, u64)>,
}

impl Buckets {
    pub(super) fn is_empty(&self) -> bool {
        self.buckets.iter().all(|(_, count)| *count == 0)
    }
}

impl From<&Histogram> for Buckets {
    fn from(histogram: &Histogram) -> Self {
        Self {
            sum: histogram.sum(),
            buckets: histogram.buckets().collect(),
        }
    }
}
