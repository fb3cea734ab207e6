//! Measures what one identity costs another while it calls at ten times its quota.

use std::sync::Arc;
use std::thread;
use std::time::Duration;

use lockservice::config::MAX_FRAME_BYTES;
use lockservice::rpc::{client_transport, dial_as_client};
use lockservice::service::{CallId, LockServiceClient};
use lockservice::transport::{Addr, Network, SystemNetwork, Tls};
use lockservice::types::{ClientId, Seq};
use serde::{Deserialize, Serialize};
use tarpc::context;
use tokio::runtime::Builder;
use tokio::time::interval;
use tokio_util::sync::CancellationToken;

use super::Scale;
use super::load::load;
use super::loads::run_pair;
use super::process_pair::ProcessPair;
use super::results::{Results, median};

const NAME: &str = "tenants";

/// The noisy identity may make 500 calls a second, and makes 5,000.
const POLICY: &str = "
[[identity]]
name = 'quiet'
san = ['client']
roles = ['all']
[[identity]]
name = 'noisy'
san = ['noisy']
roles = ['all']
[role.all]
'*' = ['lock']
[quota.noisy]
calls-per-second = 500
";

/// The 99th percentile of the other's calls in each run, in microseconds.
#[derive(Debug, Default, Serialize, Deserialize)]
pub(crate) struct Tenants {
    alone: Vec<f64>,
    beside_noise: Vec<f64>,
}

impl Tenants {
    pub(crate) fn read(results: &Results) -> Option<Self> {
        results.read(NAME)
    }

    pub(crate) fn p99_ratio(&self) -> f64 {
        let runs = self.beside_noise.iter().zip(&self.alone);
        median(runs.map(|(beside, alone)| beside / alone))
    }
}

pub(crate) async fn measure(scale: &Scale) {
    let pair = ProcessPair::start_with_policy(POLICY).await;
    let primary = pair.servers.address(pair.primary().await).clone();
    let mut tenants = Tenants::default();
    for _ in 0..scale.runs {
        let p99 = || run_pair(&pair, load(1, 1), scale, &[]).p99_us;
        tenants.alone.push(p99());
        let (tls, addr, stop) = (pair.tls("noisy"), primary.clone(), CancellationToken::new());
        let flood = thread::spawn({
            let stop = stop.clone();
            let pause = scale.noise;
            move || flood(&tls, &addr, pause, &stop)
        });
        tenants.beside_noise.push(p99());
        stop.cancel();
        flood.join().expect("it does not panic");
    }
    println!(
        "one call in flight while another identity calls at 10 times its quota: p99 {:.2}",
        tenants.p99_ratio()
    );
    scale.results.write(NAME, &tenants);
}

/// Calls a server at a steady rate, whatever it answers. A clerk would slow down.
fn flood(tls: &Tls, addr: &Addr, pause: Duration, stop: &CancellationToken) {
    let runtime = Builder::new_current_thread().enable_all().build();
    runtime.expect("a runtime").block_on(async {
        let network = tls.over(Arc::new(SystemNetwork::default()));
        let client = connect(&*network, addr).await;
        let id = ClientId::random();
        let opened = client.open_session(context::current(), id, None).await;
        let session = opened.expect("an answer").expect("a session").session;
        let mut ticks = interval(pause);
        for tick in 0.. {
            ticks.tick().await;
            if stop.is_cancelled() {
                return;
            }
            for seq in tick * 10..(tick + 1) * 10 {
                let seq = Seq(seq);
                let id = CallId {
                    client: id,
                    session,
                    seq,
                    first_incomplete: seq,
                };
                let client = client.clone();
                tokio::spawn(async move {
                    let _ = client
                        .lock(context::current(), id, "noise".to_owned())
                        .await;
                });
            }
        }
    });
}

async fn connect(network: &dyn Network, addr: &Addr) -> LockServiceClient {
    let (stream, _) = dial_as_client(network, addr).await.expect("a server");
    let mut config = tarpc::client::Config::default();
    config.max_in_flight_requests = 10_000;
    LockServiceClient::new(config, client_transport(stream, MAX_FRAME_BYTES)).spawn()
}
