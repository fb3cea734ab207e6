//! Aims a fault at a snapshot on its way to a member. A fault at a random time would seldom fall
//! into the few writes that it takes.

use lockservice::types::ServerId;
use tokio::time::timeout;

use super::{Episode, Event, STEP_TIMEOUT};
use crate::context::{HostAction, pass};
use crate::fault_scheduler::clerk;
use crate::liveness;

/// Whom a fault hits.
#[derive(Clone, Copy)]
enum Target {
    Sender,
    Receiver,
    Bystander,
}

/// The faults, by how often. After most of the sender's, another leader sends its own snapshot.
const FAULTS: &[(Target, Event)] = &[
    (Target::Sender, Event::Killed),
    (Target::Sender, Event::Killed),
    (Target::Sender, Event::Killed),
    (Target::Sender, Event::AskedToStop),
    (Target::Sender, Event::AskedToStop),
    (Target::Sender, Event::LosesPower),
    (Target::Sender, Event::Paused),
    (Target::Bystander, Event::Promoted),
    (Target::Bystander, Event::Promoted),
    (Target::Receiver, Event::Killed),
    (Target::Receiver, Event::LosesPower),
    (Target::Receiver, Event::DiskFails),
    (Target::Receiver, Event::DiskFull),
];

impl Episode {
    /// The member misses so much that it needs a snapshot, and a fault begins while it writes that.
    pub(super) async fn interrupt_snapshot(mut self) -> turmoil::Result {
        let receiver = self.server;
        let context = self.context.clone();
        context.act(HostAction::Kill(receiver));
        self.outrun().await;
        let bystander = self.promote_newest().await;
        let sender = liveness::leader(&context).await.unwrap_or(bystander);

        let disk = self.members.disk(receiver);
        let delay = self.rng.millis(100..400);
        disk.delay(delay);
        let before = self.members.snapshot_files(receiver);
        context.act(HostAction::Start(receiver));
        let is_written = || !self.members.snapshot_files(receiver).is_subset(&before);
        let _ = timeout(STEP_TIMEOUT, context.wait("a snapshot", is_written)).await;
        // Otherwise the fault would never fall into a later step of the installation.
        if self.rng.one_in(3) {
            pass(delay * u32::try_from(self.rng.within(1..40))? / 10).await;
        }

        let (target, event) = self.rng.pick(FAULTS);
        self.server = match target {
            Target::Sender => sender,
            Target::Receiver => receiver,
            Target::Bystander => bystander,
        };
        context.log(format_args!("{}: {event:?}, at a snapshot", self.server));
        let normal = self.rng.millis(0..8);
        Box::pin(self.play(event)).await?;
        disk.delay(normal);
        Ok(())
    }

    /// The other members that run, from the oldest snapshot to the newest.
    fn others(&self) -> Vec<ServerId> {
        let ids = self.context.servers().ids();
        let others = ids.filter(|id| *id != self.server && self.context.is_running(*id));
        let mut others: Vec<_> = others.collect();
        others.sort_by_key(|id| self.members.snapshot_files(*id));
        others
    }

    /// Makes calls until each other member has written two snapshots, and so has purged its log.
    pub(super) async fn outrun(&self) {
        let outrun = async {
            let clerk = clerk(&self.context).await?;
            for _ in 0..2 {
                self.members.fill_logs(&clerk, &self.others()).await;
            }
            clerk.close().await;
            turmoil::Result::Ok(())
        };
        let _ = timeout(STEP_TIMEOUT, outrun).await;
    }

    /// Lets the member with the newest snapshot lead, so that the next leader has an older one.
    /// Returns the member with the oldest.
    async fn promote_newest(&self) -> ServerId {
        let others = self.others();
        if let Some(newest) = others.last() {
            self.promote(*newest).await;
        }
        others.first().copied().unwrap_or(self.server)
    }
}
