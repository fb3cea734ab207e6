//! Times a backup of the records beside a caller, and their restore from each kind of source.

use std::path::Path;
use std::process::Stdio;
use std::time::{Duration, Instant};

use tokio::process::Command;
use tokio::time::sleep;

use super::Run;
use super::costs::Costs;
use super::features::Feature;
use super::interface::Interface;
use super::stalls::{self, LONGEST_STEP, StallMeter};
use crate::calls::Bystander;
use crate::deployment::{Deployment, Engine, Fault};
use crate::process;

/// They take the whole state, and no client of the sweep has them.
pub(super) const FEATURES: [Feature; 2] = [Feature::Backup, Feature::Restore];

/// The targets for up to a million records.
const LONGEST_BACKUP: Duration = Duration::from_secs(30);
const LONGEST_RESTORE: Duration = Duration::from_mins(1);
const MAX_MEMORY_FACTOR: f64 = 2.0;

/// A smaller peak is mostly the program itself, and is never out of line.
const SMALL_PEAK_BYTES: f64 = 64e6;

/// The `--wait` of a restore, which its time leaves out.
const WAIT: Duration = Duration::from_millis(100);

/// The peak memory of a restore misses at most this much of its end.
const MEMORY_INTERVAL: Duration = Duration::from_millis(5);

/// Measures those of [`FEATURES`] that are among `features`. A restore kills the servers.
pub(super) async fn sweep(
    run: &mut Run<'_>,
    deployment: &mut Deployment,
    features: &[Feature],
    size: usize,
    costs: &mut Costs,
) {
    let [backs_up, restores] = FEATURES.map(|it| features.contains(&it));
    if !(backs_up || restores) || !run.interfaces.contains(&Interface::Lockc) {
        return;
    }
    let directory = process::directory();
    let file = directory.path().join("backup.json");
    let backup = back_up(deployment, &file).await;
    if backs_up {
        backup.report(run, size, costs);
    }
    if !restores {
        return;
    }
    let (leader, status) = deployment.leader().await;
    for server in 0..deployment.pids().len() {
        deployment.fail(server, Fault::Kill).await;
    }
    let data = (run.engine == Engine::Cluster).then(|| ("directory", deployment.data_dir(leader)));
    for (kind, source) in [("file", file)].into_iter().chain(data) {
        let restore = restore(deployment, &source, size).await;
        restore.report(run, kind, size, status.state_bytes as f64, costs);
    }
}

struct Backup {
    took: Duration,
    slowest_call: Duration,
    stall: Duration,
}

async fn back_up(deployment: &Deployment, file: &Path) -> Backup {
    let mut lockc = Command::from(deployment.lockc(&deployment.leader_first().await));
    lockc.args(["--timeout=2m", "backup"]).arg(file);
    let bystander = Bystander::start(deployment.clerk().await).await;
    let meter = StallMeter::start(deployment);
    let begun = Instant::now();
    let output = lockc.output().await.expect("lockc runs");
    let took = begun.elapsed();
    assert!(output.status.success(), "{output:?}");
    Backup {
        took,
        slowest_call: bystander.slowest_call().await,
        stall: meter.longest(),
    }
}

impl Backup {
    fn report(self, run: &mut Run<'_>, size: usize, costs: &mut Costs) {
        let (call, stall) = (self.slowest_call, self.stall);
        let (cost, grown) = costs.note("backup", size, self.took);
        let delayed = (call > LONGEST_STEP).then(|| format!("a call takes {call:.2?}"));
        let slow = flag_time(self.took, LONGEST_BACKUP);
        let flags = [grown, slow, delayed, stalls::flag(stall)];
        run.report(
            &format!("backup by lockc, {size} items"),
            &format!("{cost}; slowest call {call:.0?}, longest stall {stall:.0?}"),
            flags.into_iter().flatten(),
        );
    }
}

struct Restore {
    took: Duration,
    peak_bytes: f64,
}

async fn restore(deployment: &Deployment, source: &Path, size: usize) -> Restore {
    let target = process::directory();
    let mut lockd = Command::from(deployment.restore());
    lockd.arg(source).arg(format!("--wait={WAIT:?}"));
    lockd.arg("--data-dir").arg(target.path().join("data"));
    let begun = Instant::now();
    let child = lockd.stdout(Stdio::piped()).stderr(Stdio::piped()).spawn();
    let child = child.expect("lockd runs");
    let pid = child.id().expect("it has not been waited for");
    let (output, peak_bytes) = tokio::join!(child.wait_with_output(), peak_until_exit(pid));
    let took = begun.elapsed().saturating_sub(WAIT);
    let output = output.expect("it ends");
    let summary = String::from_utf8_lossy(&output.stdout).replace(',', "");
    let has_all = summary.contains(&format!(" {size} record"));
    assert!(output.status.success() && has_all, "{output:?}");
    Restore { took, peak_bytes }
}

async fn peak_until_exit(pid: u32) -> f64 {
    let mut peak = 0.0;
    while let Some(bytes) = process::peak_bytes(pid) {
        peak = bytes;
        sleep(MEMORY_INTERVAL).await;
    }
    peak
}

impl Restore {
    fn report(self, run: &mut Run<'_>, kind: &str, size: usize, state: f64, costs: &mut Costs) {
        let subject = format!("restore from a {kind}");
        let (cost, grown) = costs.note(&subject, size, self.took);
        let (peak_mb, state_mb) = (self.peak_bytes / 1e6, state / 1e6);
        let memory = format!("peak memory {peak_mb:.0} MB for a state of {state_mb:.0} MB");
        let is_large = self.peak_bytes > SMALL_PEAK_BYTES.max(MAX_MEMORY_FACTOR * state);
        let slow = flag_time(self.took, LONGEST_RESTORE);
        let flags = [grown, slow, is_large.then(|| memory.clone())];
        run.report(
            &format!("{subject}, {size} items"),
            &format!("{cost}, beside its wait; {memory}"),
            flags.into_iter().flatten(),
        );
    }
}

fn flag_time(took: Duration, target: Duration) -> Option<String> {
    (took > target).then(|| format!("it takes {took:.1?}, and the target is {target:?}"))
}
