//! A driver that is a process, and speaks the protocol on stdin and stdout.

use std::path::Path;

use lockservice_test_support::wait::Verdict;

use super::{Launcher, Link};
use crate::protocol::{Order, Report};

/// Passes on orders and reports until the process exits.
pub(super) async fn relay(
    words: &[String],
    directory: &Path,
    launcher: &Launcher,
    link: &mut Link,
) -> Verdict {
    let (program, arguments) = words.split_first().ok_or("the command must not be empty")?;
    let mut command = launcher.command(program);
    let process = launcher.spawn(command.args(arguments).current_dir(directory));
    let mut process = process.map_err(|error| format!("cannot run {program}: {error}"))?;
    loop {
        tokio::select! {
            biased;
            said = process.line() => match said {
                Some(said) => link.say(Report::parse(&said)),
                None => break,
            },
            order = link.order() => match order {
                Order::Terminate | Order::Kill => process.signal(order),
                _ => process.write(&order.to_string()).await,
            },
        }
    }
    let status = process.exited().await?;
    link.say(if process.is_terminated {
        Report::Cancelled
    } else {
        Report::Defunct(format!("the driver has exited: {status}"))
    });
    Ok(())
}
