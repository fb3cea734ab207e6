//! Changes the size of a cluster, so that a snapshot lists other members than the log after it.

use lockservice::types::ServerId;
use tokio::time::timeout;

use super::{Episode, Members, STEP_TIMEOUT, add, initialize, remove};
use crate::context::{Context, HostAction};
use crate::fault_scheduler::clerk;
use crate::reached::{self, State};

impl Members {
    /// Begins a cluster of the first server, and adds the others.
    pub(super) async fn grow_from_one(&self, context: &Context) -> turmoil::Result {
        let servers = context.servers();
        initialize(context, &servers.addresses()[..1]).await?;
        let ids: Vec<_> = servers.ids().collect();
        self.grow(context, &ids[..1], &ids[1..]).await
    }

    /// Lets the `present` members write a snapshot that lists only them, and adds the `absent`.
    async fn grow(
        &self,
        context: &Context,
        present: &[ServerId],
        absent: &[ServerId],
    ) -> turmoil::Result {
        let compact = async {
            let clerk = clerk(context).await?;
            self.fill_logs(&clerk, present).await;
            clerk.close().await;
            turmoil::Result::Ok(())
        };
        let _ = timeout(STEP_TIMEOUT, compact).await;
        for server in absent {
            add(context, *server).await?;
        }
        reached::note(State::Grown);
        Ok(())
    }
}

impl Episode {
    /// Removes other members until one to three are left, and adds their machines with empty disks.
    pub(super) async fn resize(&mut self) -> turmoil::Result {
        let members = self.members.clone();
        let _turn = members.replacing.acquire().await?;
        let mut ids: Vec<_> = self.context.servers().ids().collect();
        ids.rotate_left(self.server.index());
        let fewest = if members.conditions.allows_one_voter() {
            1
        } else {
            2
        };
        let size = self.rng.pick(&[1, ids.len() - 2]).max(fewest);
        let (present, absent) = ids.split_at(size);
        for &server in absent {
            remove(&self.context, members.id(server)).await?;
            self.context.log(format_args!("{server} is removed"));
            self.lose_power(server).await;
            members.wipe(server);
            self.context.act(HostAction::Start(server));
        }
        reached::note(State::Shrunk);
        members.grow(&self.context, present, absent).await
    }
}
