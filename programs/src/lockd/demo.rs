//! `lockd demo`: shows a failover, and exits.

mod scenario;

use self::scenario::DemoError;
use crate::exit::{Exit, block_on, complain};
use crate::output::{Unwritten, answer};
use crate::signals::StopSignals;

#[derive(Debug, thiserror::Error)]
enum Failure {
    #[error(transparent)]
    Demo(#[from] DemoError),
    #[error(transparent)]
    Unwritten(Unwritten),
}

/// Runs the demo. Its servers are gone when it returns, also after an error or a signal other than
/// SIGKILL.
pub(super) fn run() -> Exit {
    block_on("lockd", async {
        match run_until_signal().await {
            Ok(exit) => exit,
            Err(Failure::Unwritten(unwritten)) => unwritten.end("lockd", Exit::Yes),
            Err(error) => {
                complain("lockd", &format!("the demo failed: {error}"));
                Exit::Internal
            }
        }
    })
}

async fn run_until_signal() -> Result<Exit, Failure> {
    let mut signals = StopSignals::catch_with_hang_up().map_err(DemoError::from)?;
    let print = async |line: String| answer::write(line).await.map_err(Failure::Unwritten);
    tokio::select! {
        biased;
        signal = signals.next() => Ok(signal.into()),
        ended = scenario::run(print) => ended.map(|()| Exit::Yes),
    }
}
