//! Times each feature at three sizes, and flags a cost per item that triples.

use std::time::{Duration, Instant};

use tokio::time::timeout;

use super::client::Client;
use super::costs::Costs;
use super::features::{Feature, TABLE};
use super::interface::Interface;
use super::stalls::{self, StallMeter};
use super::{Run, backups};
use crate::name;

/// The stated limit of one Node client's holders of a lock. Further ones wait.
const MAX_NODE_HOLDERS: usize = 1_000;

/// A feature that takes longer is given up, so that the sweep ends.
const PATIENCE: Duration = Duration::from_mins(2);

pub(super) async fn sweep(run: &mut Run<'_>) {
    let selected = &run.options.feature;
    for (state, sizes, features) in TABLE {
        let mut features = features.to_vec();
        features.retain(|it| selected.is_empty() || selected.contains(it));
        let sizes = match &run.options.items[..] {
            [] => run.common.scale::<&[usize]>(sizes, &[6]),
            items => items,
        };
        let mut costs = Costs::default();
        for &size in sizes.iter().filter(|_| !features.is_empty()) {
            let mut deployment = run.deploy().await;
            let prepared = state.prepare(&deployment, size).await;
            for feature in features.iter().filter(|it| !backups::FEATURES.contains(it)) {
                for interface in run.interfaces {
                    if (*feature, *interface) == (Feature::Share, Interface::Node)
                        && size > MAX_NODE_HOLDERS
                    {
                        continue;
                    }
                    let mut client = Client::start(*interface, &deployment, run).await;
                    let meter = StallMeter::start(&deployment);
                    let begun = Instant::now();
                    let has_feature = timeout(PATIENCE, client.run(*feature, size)).await;
                    let took = begun.elapsed();
                    let stall = meter.longest();
                    if has_feature == Ok(false) {
                        continue;
                    }
                    let subject = format!("{} by {}", name(feature), name(interface));
                    let (cost, grown) = costs.note(&subject, size, took);
                    let given_up = has_feature.is_err().then(|| "it does not end".to_owned());
                    run.report(
                        &format!("{subject}, {size} items"),
                        &format!("{cost}; longest stall {stall:.0?}"),
                        [given_up, grown, stalls::flag(stall)].into_iter().flatten(),
                    );
                }
            }
            prepared.clerk.close().await;
            backups::sweep(run, &mut deployment, &features, size, &mut costs).await;
        }
    }
}
