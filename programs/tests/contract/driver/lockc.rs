//! The commands of `lockc` that hold a lock for work which they do not start. Each adapter acts as
//! the script or the supervisor around them.

use std::process::ExitStatus;
use std::time::Duration;

use lockservice_test_support::wait::Verdict;
use serde_json::Value;
use tokio::time::sleep;

use super::launcher::Process;
use super::script::report_of;
use super::{Launcher, Link};
use crate::protocol::{Order, Report};
use crate::servers::LOCKC;

/// How often in a lease a script renews its ticket.
const RENEWALS: u32 = 4;

/// `lockc acquire`, then `lockc renew` now and then, and `lockc release`.
pub(super) async fn ticket(
    options: &[&str],
    limit: Option<Duration>,
    launcher: &Launcher,
    link: &mut Link,
) -> Verdict<Report> {
    let mut acquire = launcher.command(LOCKC);
    acquire.args(["acquire", "--json", &lease(launcher)]);
    acquire.args(options).args(&launcher.names);
    acquire.args(limit.map(|it| format!("--wait={}ms", it.as_millis())));
    let mut process = launcher.spawn(&mut acquire)?;
    let Some(grant) = answer(&mut process, link).await else {
        return ended(&mut process, false, launcher).await;
    };
    process.exited().await?;
    let grant: Value = serde_json::from_str(&grant)?;
    link.say(Report::Held(Some(grant["token"].to_string().parse()?)));
    let lockc = async |verb| -> Verdict<ExitStatus> {
        let mut command = launcher.command(LOCKC);
        command
            .arg(verb)
            .envs(grant["ticket"].as_str().map(|it| ("LOCK_TICKET", it)));
        Ok(launcher.spawn(&mut command)?.exited().await?)
    };
    let renew = async {
        loop {
            sleep(launcher.lease / RENEWALS).await;
            if let Report::Lost = report_of(lockc("renew").await?, true, launcher) {
                return Ok(Report::Lost);
            }
        }
    };
    let order = tokio::select! {
        biased;
        order = work(link) => order,
        lost = renew => return lost,
    };
    Ok(match order {
        Order::Release => report_of(lockc("release").await?, true, launcher),
        Order::Terminate => lockc("release").await.map(|_| Report::Cancelled)?,
        _ => Report::Defunct("the script was killed".to_owned()),
    })
}

/// `lockc elect`, whose work lasts until it exits. SIGTERM resigns.
pub(super) async fn elect(launcher: &Launcher, link: &mut Link) -> Verdict<Report> {
    let mut elect = launcher.command(LOCKC);
    let mut process =
        launcher.spawn(elect.args(["elect", &launcher.names[0], &lease(launcher)]))?;
    let Some(said) = answer(&mut process, link).await else {
        return ended(&mut process, false, launcher).await;
    };
    link.say(Report::parse(&said.replace("leader", "held")));
    tokio::select! {
        biased;
        _ = process.exited() => {}
        order = work(link) => if order == Order::Release {
            process.signal(Order::Terminate);
            process.is_terminated = false;
        } else {
            process.signal(order);
        },
    }
    ended(&mut process, true, launcher).await
}

/// `lockc shell`, which serves all attempts. Its `--timeout` is the first one's time limit.
pub(super) async fn shell(
    shell: &mut Option<Process>,
    limit: Option<Duration>,
    launcher: &Launcher,
    link: &mut Link,
) -> Verdict<Report> {
    if shell.is_none() || limit.is_some_and(|it| !it.is_zero()) {
        let mut command = launcher.command(LOCKC);
        let timeout = limit.filter(|it| !it.is_zero());
        command.args(timeout.map(|it| format!("--timeout={}ms", it.as_millis())));
        *shell = Some(launcher.spawn(command.arg("shell"))?);
    }
    let shell = shell.as_mut().expect("it was started");
    let name = &launcher.names[0];
    let verb = if limit == Some(Duration::ZERO) {
        "try"
    } else {
        "acquire"
    };
    shell.write(&format!("{verb} {name}")).await;
    match report_of_shell(answer(shell, link).await) {
        held @ Report::Held(_) => link.say(held),
        report => return Ok(report),
    }
    match work(link).await {
        Order::Release => shell.write(&format!("release {name}")).await,
        order => shell.signal(order),
    }
    Ok(report_of_shell(shell.line().await))
}

fn report_of_shell(answer: Option<String>) -> Report {
    let Some(answer) = answer else {
        return Report::Defunct("the shell has exited".to_owned());
    };
    let has = |words: [&str; 2]| words.iter().any(|it| answer.contains(it));
    match answer.parse() {
        Ok(token) => Report::Held(Some(token)),
        _ if answer == "true" => Report::Released,
        _ if answer == "false" || answer.contains("still held by") => Report::Busy,
        _ if has(["lock was lost", "no longer held"]) => Report::Lost,
        _ if has(["no server answered", "too many"]) => Report::Unavailable(answer),
        _ => Report::Failed(answer),
    }
}

fn lease(launcher: &Launcher) -> String {
    format!("--lease={}", launcher.lease.as_secs())
}

/// Returns the next line of a process, and meanwhile passes on signals.
async fn answer(process: &mut Process, link: &mut Link) -> Option<String> {
    loop {
        tokio::select! {
            biased;
            said = process.line() => return said,
            order = link.order() => process.signal(order),
        }
    }
}

/// Works until an order ends that, and returns the order. Cancel safe.
pub(super) async fn work(link: &mut Link) -> Order {
    loop {
        match link.order().await {
            Order::Check => link.say(Report::Working),
            order => return order,
        }
    }
}

async fn ended(process: &mut Process, has_begun: bool, launcher: &Launcher) -> Verdict<Report> {
    let report = report_of(process.exited().await?, has_begun, launcher);
    Ok(if process.is_terminated {
        Report::Cancelled
    } else {
        report
    })
}
