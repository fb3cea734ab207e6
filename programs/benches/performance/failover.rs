//! Measures the slowest call of one busy client when the leader fails.

use std::path::PathBuf;
use std::time::Duration;

use tokio::time::sleep;

use crate::calls::Bystander;
use crate::deployment::{Fault, Plan};
use crate::{Common, name, spread};

/// How long the client calls before the fault.
const WARM_UP: Duration = Duration::from_millis(50);

#[derive(Debug, clap::Args)]
pub(crate) struct Options {
    /// What happens to the leader
    #[arg(long, value_delimiter = ',', default_value = "kill,hang,term")]
    fault: Vec<Fault>,
    /// Use the lockd in this directory
    #[arg(long, value_name = "DIR")]
    programs: Option<PathBuf>,
}

pub(crate) async fn measure(common: &Common, options: &Options) {
    for engine in &common.engine {
        let mut plan = Plan::new(*engine);
        plan.programs = options.programs.clone().unwrap_or(plan.programs);
        let mut deployment = plan.start().await;
        for fault in &options.fault {
            let mut millis = Vec::new();
            for _ in 0..common.runs(5) {
                let (leader, _) = deployment.leader().await;
                let client = Bystander::start(deployment.clerk().await).await;
                sleep(WARM_UP).await;
                deployment.fail(leader, *fault).await;
                millis.push(client.slowest_call().await.as_secs_f64() * 1e3);
                deployment.restart(leader).await;
            }
            let [min, median, max] = spread(millis);
            let engine = name(engine);
            let fault = name(fault);
            println!("{engine}, {fault}: slowest call {median:.1} ms ({min:.1} to {max:.1})");
        }
    }
}
