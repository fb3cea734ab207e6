//! What all clients of one identity may use together.

use std::fmt::Write as _;
use std::time::Duration;

use lockservice::Clerk;
use lockservice::clerk::{CallError, GuardState, Quota, Resource, Unavailable};

use super::certificates::Identity;
use super::pair::{HOSTS, Pair};
use super::reload::RELOADED;

/// Prepares a pair that knows two clients. The first has these quotas.
fn prepare(quotas: &str) -> (Pair, String) {
    let pair = Pair::new();
    let mut policy = "[role.all]\n'*' = ['lock', 'look']\n".to_owned();
    for name in ["noisy", "quiet"] {
        let identity = format!("[[identity]]\nname = '{name}'\nsan = ['{name}']\nroles = ['all']");
        writeln!(policy, "{identity}").expect("a string takes it");
    }
    writeln!(policy, "[quota.noisy]\n{quotas}").expect("a string takes it");
    let path = pair.path().join("access.toml");
    std::fs::write(&path, policy).expect("a file");
    let option = format!("--access={}", path.display());
    (pair, option)
}

fn clients(pair: &Pair) -> [Identity; 2] {
    ["noisy", "quiet"].map(|name| pair.ca.client(name))
}

/// Starts the pair.
async fn start(quotas: &str) -> (Pair, [Identity; 2]) {
    let (mut pair, option) = prepare(quotas);
    for (server, host) in HOSTS.into_iter().enumerate() {
        let identity = pair.ca.server(host);
        pair.start(server, &identity, &[&option]).await;
    }
    let clients = clients(&pair);
    pair.wait_until_whole(Some(&clients[1])).await;
    (pair, clients)
}

/// Starts only its first server.
async fn start_alone(quotas: &str) -> (Pair, [Identity; 2]) {
    let (mut pair, option) = prepare(quotas);
    let identity = pair.ca.server(HOSTS[0]);
    pair.start(0, &identity, &["--alone", &option]).await;
    let clients = clients(&pair);
    (pair, clients)
}

async fn clerk(pair: &Pair, client: &Identity) -> Clerk {
    let clerk = Clerk::builder(pair.addresses.join(",").parse().expect("a pair"));
    let clerk = clerk.tls(client.tls());
    clerk.connect().await.expect("it is let in")
}

/// The quota that a call would have exceeded.
fn exceeded(result: Result<bool, CallError>) -> Option<Quota> {
    match result {
        Err(CallError::Unavailable {
            reason:
                Unavailable::Overloaded {
                    resource: Resource::Quota(quota),
                    ..
                },
            may_have_happened: false,
        }) => Some(quota),
        Ok(_) => None,
        other => panic!("{other:?}"),
    }
}

#[tokio::test]
async fn quotas_hold_across_a_failover() {
    let (mut pair, [noisy, quiet]) = start("locks = 2\nsessions = 3").await;
    // The second clerk will have two sessions, one of which owns locks.
    let clerks = [clerk(&pair, &noisy).await, clerk(&pair, &noisy).await];
    let [one, other] = &clerks;
    assert_eq!(one.lock("a").await, Ok(true));
    assert_eq!(other.lock("a").await, Ok(false));
    let guard = other.acquire("b").await.expect("it is free");
    for _ in ["at the first primary", "at the second"] {
        // This call comes first, because it is retried if it reaches a server that is just
        // stopping.
        assert_eq!(one.lock("a").await, Ok(false));
        let quota = exceeded(one.lock("c").await).map(|it| it.to_string());
        let expected = "held and awaited locks of this identity, whose quota is 2";
        assert_eq!(quota.as_deref(), Some(expected));

        let (code, said) = pair.lock(&noisy, "c");
        assert_eq!(code, Some(69), "{said}");
        let expected = "too many sessions of this identity, whose quota is 3";
        assert!(said.contains(expected), "{said}");
        assert_eq!(pair.lock(&quiet, "d").0, Some(0));
        let unlocked = pair.lockc(&["unlock", "d"]).args(quiet.options()).output();
        assert!(unlocked.expect("lockc runs").status.success());
        if pair.is_running(0) {
            pair.terminate(0).await;
        }
    }
    guard.release().await.expect("it is held");
    assert_eq!(one.lock("c").await, Ok(true));
    for clerk in clerks {
        clerk.close().await;
    }
}

#[tokio::test]
async fn an_identity_has_no_more_connections_to_a_server_than_its_quota() {
    let (pair, [noisy, quiet]) = start_alone("connections = 1").await;
    let clerk = clerk(&pair, &noisy).await;
    assert_eq!(clerk.lock("a").await, Ok(true));
    let (code, said) = pair.lock(&noisy, "b");
    assert_eq!(code, Some(69), "{said}");
    let expected = "too many connections of this identity, whose quota is 1";
    assert!(said.contains(expected), "{said}");
    assert_eq!(pair.lock(&quiet, "b").0, Some(0));
    clerk.close().await;
}

/// Connections that had to dial again would be refused, and their locks lost.
#[tokio::test]
async fn lowered_quotas_apply_at_once_and_close_no_connection() {
    let (pair, [noisy, _]) = start_alone("").await;
    let clerks = [clerk(&pair, &noisy).await, clerk(&pair, &noisy).await];
    let guards = [clerks[0].acquire("a").await, clerks[1].acquire("b").await];

    let path = pair.path().join("access.toml");
    let policy = std::fs::read_to_string(&path).expect("a file");
    std::fs::write(path, policy + "connections = 1\ncalls-per-second = 1").expect("a file");
    pair.reload(0, RELOADED).await;

    for clerk in &clerks {
        assert_eq!(clerk.lock("a").await, Ok(false));
    }
    pair.logs(0, "too many calls per second").await;
    let (code, said) = pair.lock(&noisy, "c");
    assert_eq!(code, Some(69), "{said}");
    assert!(said.contains("too many connections"), "{said}");
    for guard in guards {
        guard
            .expect("it is free")
            .release()
            .await
            .expect("it is held");
    }
    let log = pair.log(0);
    assert!(!log.contains("closed the connection"), "{log}");
}

/// Its calls take longer, and do not fail.
#[tokio::test]
async fn a_client_above_its_quota_of_calls_is_slowed_down() {
    let (pair, [noisy, _]) = start("calls-per-second = 10").await;
    let clerk = clerk(&pair, &noisy).await;
    for call in 0..30 {
        assert_eq!(clerk.lock("a").await, Ok(call == 0));
    }
    pair.logs(
        0,
        "too many calls per second of this identity, whose quota is 10",
    )
    .await;
    clerk.close().await;
}

/// Also if it was refused: each command closes its session.
#[tokio::test]
async fn an_identity_can_always_unlock_what_it_has_locked() {
    let (pair, [noisy, _]) = start("locks = 1\nsessions = 1").await;
    assert_eq!(pair.lock(&noisy, "a").0, Some(0));
    for _ in 0..3 {
        let (code, said) = pair.lock(&noisy, "b");
        assert_eq!(code, Some(69), "{said}");
        assert!(said.contains("held and awaited locks"), "{said}");
    }
    let unlocked = pair.lockc(&["unlock", "a"]).args(noisy.options()).output();
    assert!(unlocked.expect("lockc runs").status.success());
}

/// The quota has room for fewer calls in a lease than there are holders.
#[tokio::test]
async fn nobody_loses_a_lock_because_others_of_its_identity_call_too_often() {
    let (pair, [noisy, _]) = start("calls-per-second = 1").await;
    let holder = Clerk::builder(pair.addresses.join(",").parse().expect("a pair"));
    let holder = holder.lease(Duration::from_secs(3)).tls(noisy.tls());
    let hold = async |name| {
        let holder = holder.clone().connect().await.expect("it is let in");
        holder.acquire(name).await.expect("it is free")
    };
    let mut guards = Vec::new();
    for name in ["a", "b", "c", "d"] {
        guards.push(hold(name).await);
    }
    let caller = clerk(&pair, &noisy).await;
    for _ in 0..4 {
        assert_eq!(caller.lock("a").await, Ok(false));
    }
    for guard in guards {
        assert_eq!(guard.state(), GuardState::Held);
        guard.release().await.expect("it is held");
    }
    caller.close().await;
}
