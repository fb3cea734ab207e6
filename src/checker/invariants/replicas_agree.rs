//! Servers at the same op have the same state, and a cluster has one primary or leader.

#[cfg(test)]
mod tests;

use super::Violation;
use crate::service::{RoleName, ServerStatus};

/// Checks the servers' statuses, which must be taken while no call is in progress.
///
/// # Errors
///
/// A [`Violation`] with the difference between two servers.
pub fn check(servers: &[ServerStatus]) -> Result<(), Violation> {
    let serving: Vec<_> = servers
        .iter()
        .filter(|server| server.role != RoleName::Starting)
        .collect();
    for (index, one) in serving.iter().enumerate() {
        for other in &serving[index + 1..] {
            compare(one, other)?;
        }
    }
    match &serving[..] {
        [] | [_] => Ok(()),
        several => one_is_primary(several),
    }
}

fn compare(one: &ServerStatus, other: &ServerStatus) -> Result<(), Violation> {
    if one.op == other.op {
        same("digest", one, other, |server| server.digest)?;
        same("number of held locks", one, other, |server| server.locks)?;
        same("number of clients", one, other, |server| server.clients)?;
    }
    same("view", one, other, |server| server.view)
}

fn one_is_primary(servers: &[&ServerStatus]) -> Result<(), Violation> {
    let among = |roles: [RoleName; 2]| {
        let servers = servers.iter();
        servers.filter(move |server| roles.contains(&server.role))
    };
    let backups = || among([RoleName::Backup, RoleName::Follower]);
    let mut primaries = among([RoleName::Primary, RoleName::Leader]);
    match (primaries.next(), backups().count()) {
        (Some(primary), count) if count + 1 == servers.len() => {
            backups().try_for_each(|backup| acknowledged_is_there(primary, backup))
        }
        _ => {
            let role = |server: &&ServerStatus| format!("{} is {}", server.name(), server.role);
            let roles: Vec<_> = servers.iter().map(role).collect();
            Err(violation(roles.join(" and ")))
        }
    }
}

fn acknowledged_is_there(primary: &ServerStatus, backup: &ServerStatus) -> Result<(), Violation> {
    if primary.acked.is_none_or(|acked| acked <= backup.op) && backup.op <= primary.op {
        return Ok(());
    }
    Err(violation(format!(
        "the primary is at op {} with {:?} acknowledged, and the backup at op {}",
        primary.op, primary.acked, backup.op
    )))
}

fn same<T: PartialEq + std::fmt::Debug>(
    what: &str,
    one: &ServerStatus,
    other: &ServerStatus,
    part: impl Fn(&ServerStatus) -> T,
) -> Result<(), Violation> {
    let this = part(one);
    let that = part(other);
    if this == that {
        return Ok(());
    }
    Err(violation(format!(
        "the {what} of {} at op {} is {this:?}, and of {} at op {} it is {that:?}",
        one.name(),
        one.op,
        other.name(),
        other.op
    )))
}

fn violation(what: String) -> Violation {
    Violation {
        invariant: "replicas_agree",
        name: None,
        what,
        calls: Vec::new(),
    }
}
