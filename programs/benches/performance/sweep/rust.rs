//! The sweep's client for Rust.

use lockservice::{Clerk, LockGuard};
use tokio::task::JoinSet;
use uuid::Uuid;

use super::features::{DAY, Feature, LOCK, PREFIX, names, run_job};
use super::interface::{Mode, PERMITS};

pub(super) struct RustClient {
    clerk: Clerk,
    held: Vec<LockGuard>,
}

impl RustClient {
    pub(super) const fn new(clerk: Clerk) -> Self {
        let held = Vec::new();
        Self { clerk, held }
    }

    pub(super) async fn acquire(&mut self, name: &str, mode: Mode) {
        let request = self.clerk.request(name);
        let request = match mode {
            Mode::Exclusive => request,
            Mode::Shared => request.shared(),
            Mode::Counted => request.permits(PERMITS),
        };
        self.held.push(request.acquire().await.expect("a grant"));
    }

    pub(super) async fn release(&mut self) {
        let guard = self.held.pop().expect("a guard");
        guard.release().await.expect("it is held");
    }

    pub(super) async fn run(&self, feature: Feature, size: usize) -> bool {
        let clerk = &self.clerk;
        match feature {
            Feature::Unowned => {
                for name in names(size) {
                    assert_eq!(clerk.lock(name).await, Ok(true));
                }
                for name in names(size) {
                    assert_eq!(clerk.unlock(name).await, Ok(true));
                }
            }
            Feature::All | Feature::AllAtMost => {
                let mut request = clerk.request_all(names(size));
                if feature == Feature::AllAtMost {
                    request = request.at_most(DAY);
                }
                let guards = request.acquire().await.expect("grants");
                guards.release().await.expect("they are held");
            }
            Feature::Any => {
                let guard = clerk.acquire_any(names(size)).await.expect("a grant");
                guard.release().await.expect("it is held");
            }
            Feature::Queue => {
                let wait = |_| clerk.request(LOCK).with_guard(async |_| ());
                let waiters: JoinSet<_> = (0..size).map(wait).collect();
                assert!(waiters.join_all().await.iter().all(Result::is_ok));
            }
            Feature::Once => {
                for _ in 0..size {
                    run_job(clerk, LOCK, &Uuid::new_v4().to_string()).await;
                }
            }
            Feature::List => assert_eq!(clerk.list(PREFIX).await.expect("locks").len(), size),
            Feature::Watch => {
                let mut watch = clerk.watch(PREFIX);
                let mut seen = 0;
                while seen < size {
                    seen += watch.changes().await.expect("changes").len();
                }
            }
            Feature::Show => drop(clerk.show(LOCK).await.expect("the lock")),
            Feature::Observe => {
                let holders = clerk.observe(LOCK).next().await.expect("it never ends");
                assert_eq!(holders.expect("the holders").len(), size);
            }
            Feature::Why => drop(clerk.wait_graph(LOCK).await.expect("a graph")),
            Feature::History => drop(clerk.history(PREFIX).await.expect("the history")),
            _ => return false,
        }
        true
    }
}
