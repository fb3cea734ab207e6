//! Two administrators run commands of `lockc members` at once, while nothing else fails. Whatever
//! they do, calls must resume without a restart.

use std::time::Duration;

use futures::future::join;
use lockservice::internals::administration::{Client, Command};
use lockservice::internals::rpc::without_deadline;
use lockservice::types::ServerId;

use super::{Episode, ask_leader};
use crate::context::pass;
use crate::liveness;

/// The default `--timeout` of `lockc`.
const COMMAND_TIMEOUT: Duration = Duration::from_secs(10);

#[derive(Debug, Clone, Copy)]
enum Order {
    Transfer(ServerId),
    Remove(ServerId),
}

impl Episode {
    pub(super) async fn command_twice(&mut self) -> turmoil::Result {
        // With two voters, no election succeeds without the old leader.
        if self.rng.one_in(2) {
            self.run(Order::Remove(self.server), Duration::ZERO).await;
        }
        // The leader may or may not know yet that a member cannot dial.
        if self.rng.one_in(2) {
            pass(Duration::from_secs(4)).await;
        }
        let one = self.context.any_server(&mut self.rng);
        let another = self.context.any_server(&mut self.rng);
        let other = self.rng.pick(&[one, another]);
        let kinds = [Order::Transfer, Order::Remove];
        let first = self.rng.pick(&kinds)(one);
        let second = self.rng.pick(&kinds)(other);
        let delay = self.rng.millis(0..100);
        join(self.run(first, Duration::ZERO), self.run(second, delay)).await;
        liveness::serves(&self.context).await?;

        let list = async |client: Client| client.members(without_deadline()).await;
        let listed = ask_leader(&self.context, list).await?;
        for server in self.context.servers().ids() {
            let id = self.members.id(server);
            if listed.iter().all(|it| it.member != id) {
                self.server = server;
                self.replace().await?;
            }
        }
        Ok(())
    }

    /// Runs a command after a delay. It may be refused, or fail.
    async fn run(&self, order: Order, delay: Duration) {
        pass(delay).await;
        let network = self.context.network("scheduler");
        let servers = self.context.servers();
        let command = Command::new(&network, servers.addresses(), COMMAND_TIMEOUT);
        let result = match order {
            Order::Transfer(server) => command.transfer(self.members.id(server)).await,
            Order::Remove(server) => command.remove(self.members.id(server)).await,
        };
        self.context.log(format_args!("{order:?}: {result:?}"));
    }
}
