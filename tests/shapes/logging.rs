//! Programs that log with the crate `log`, and have no subscriber of `tracing`.

use std::sync::Mutex;

use lockservice::testkit::wait_until;
use log::{LevelFilter, Log, Metadata, Record};

use crate::program::{PATIENCE, Program};

crate::shapes! {
    an_idle_holder_logs_nothing_at_info,
}

struct Lines(Mutex<Vec<String>>);

impl Log for Lines {
    fn enabled(&self, _: &Metadata<'_>) -> bool {
        true
    }

    fn log(&self, record: &Record<'_>) {
        let mut lines = self.0.lock().expect("no panic");
        lines.push(record.args().to_string());
    }

    fn flush(&self) {}
}

fn an_idle_holder_logs_nothing_at_info(program: &Program) {
    static LINES: Lines = Lines(Mutex::new(Vec::new()));
    log::set_logger(&LINES).expect("the first logger");
    program.runtime().block_on(async {
        let clerk = program.clerk_with_short_lease().await;
        let guard = clerk.acquire(program.job()).await.expect("it is free");
        log::set_max_level(LevelFilter::Info);
        for _ in 0..2 {
            let before = guard.safe_until();
            wait_until("a renewal", PATIENCE, async || guard.safe_until() > before).await;
        }
        tracing::info!("the end");
        assert_eq!(*LINES.0.lock().expect("no panic"), ["the end"]);
    });
}
