//! Requests a lock under a subscriber, for `scripts/check-minimal-versions`. It implements the
//! subscriber itself, because another dependency would raise the versions.

use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use lockservice::{Clerk, Servers};
use tracing::span::{Attributes, Id, Record};
use tracing::{Event, Metadata, Subscriber};

static HAS_OUTCOME: AtomicBool = AtomicBool::new(false);

struct Outcomes;

impl Subscriber for Outcomes {
    fn enabled(&self, _: &Metadata<'_>) -> bool {
        true
    }

    fn new_span(&self, _: &Attributes<'_>) -> Id {
        Id::from_u64(1)
    }

    fn record(&self, _: &Id, values: &Record<'_>) {
        let is_outcome = format!("{values:?}").contains("outcome");
        HAS_OUTCOME.fetch_or(is_outcome, Ordering::Relaxed);
    }

    fn record_follows_from(&self, _: &Id, _: &Id) {}

    fn event(&self, _: &Event<'_>) {}

    fn enter(&self, _: &Id) {}

    fn exit(&self, _: &Id) {}
}

fn main() -> Result<(), Box<dyn std::error::Error>> {
    tracing::subscriber::set_global_default(Outcomes)?;
    let mut runtime = tokio::runtime::Builder::new_current_thread();
    runtime.enable_all().build()?.block_on(async {
        let servers: Servers = "unix:/nonexistent/lockd".parse()?;
        let clerk = Clerk::builder(servers).timeout(Duration::from_millis(10));
        let tried = clerk.connect_lazily()?.try_acquire("a").await;
        assert!(tried.is_err() && HAS_OUTCOME.load(Ordering::Relaxed));
        Ok(())
    })
}
