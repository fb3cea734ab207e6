//! The recipe for a container's entrypoint, when it is stopped, loses its lock or has a step fail.

use rustix::process::Signal;

use super::{Ended, block, on_both_engines, recipe};
use crate::support::group::Group;
use crate::support::program::Program;

const HEADING: &str = "A container's entrypoint";
const LOCK: &str = "deploy/prod";

/// A migration whose last write lands only when the test lets it, by the file `land`.
const SLOW: &str = "echo migrating; until [ -e land ]; do sleep 0.05; done; echo migrated";

impl Group {
    async fn start_entrypoint(&self, migrate: &str) -> Program {
        self.install("steps", block(HEADING, 1)).await;
        self.install("migrate", migrate).await;
        self.install("deploy", "echo deployed").await;
        self.install("server", "echo serving").await;
        self.start_script(recipe(HEADING))
    }

    async fn is_held(&self) -> bool {
        let lock = self.clerk().await.show(LOCK).await;
        lock.expect("an answer").is_held()
    }
}

#[tokio::test]
async fn the_server_starts_only_after_all_steps_have_succeeded() {
    on_both_engines(async |group| {
        for (migrate, code, printed) in [("true", 0, "deployed\nserving\n"), ("exit 3", 3, "")] {
            let ended = Ended::of(group.start_entrypoint(migrate).await).await;
            assert_eq!(ended.expect(code, ""), printed);
            assert!(!group.is_held().await);
        }
    })
    .await;
}

#[tokio::test]
async fn a_stop_ends_a_waiter_at_once_and_a_holder_after_its_running_step() {
    on_both_engines(async |group| {
        let mut holder = group.start_entrypoint(SLOW).await;
        assert_eq!(holder.line().await, "migrating");
        let waiter = group.start_script(recipe(HEADING));
        group.has_waiters(LOCK, 1).await;
        holder.send(Signal::TERM);
        waiter.send(Signal::TERM);
        let ended = Ended::of(waiter).await;
        assert_eq!((ended.code, ended.out.as_str()), (Some(143), ""));
        group.has_waiters(LOCK, 0).await;
        assert!(group.is_held().await);

        group.script("touch land").await.expect(0, "");
        let ended = Ended::of(holder).await;
        assert_eq!((ended.code, ended.out.as_str()), (Some(143), "migrated\n"));
        assert!(!group.is_held().await);
    })
    .await;
}

#[tokio::test]
async fn a_lost_lock_ends_the_steps_and_starts_no_server() {
    on_both_engines(async |group| {
        let mut holder = group.start_entrypoint(SLOW).await;
        assert_eq!(holder.line().await, "migrating");
        let operator = group.clerk().await;
        let lock = operator.show(LOCK).await.expect("an answer");
        let token = lock.holders().find_map(|it| it.token).expect("a holder");
        assert!(operator.break_lock(LOCK, token, "a test").await.is_ok());
        assert_eq!(Ended::of(holder).await.expect(75, "broken"), "");
    })
    .await;
}
