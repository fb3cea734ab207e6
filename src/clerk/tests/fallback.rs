//! Which follower a clerk dials when its leader fails and it has no spare connection.

use std::collections::BTreeSet;

use super::fake::Kind;
use super::*;
use crate::config::{HOLDER_RETRY_PAUSE, LEASE};

const ALL: [&str; 3] = ["memory:a", "memory:b", "memory:c"];

/// So many clerks all draw the same follower once in a billion runs.
const CLERKS: usize = 31;

const SOON: Duration = Duration::from_millis(10);

type Delay = fn(&str, usize) -> Duration;

#[derive(Debug, Clone, Copy)]
enum Fault {
    Kill,
    Hang,
}

/// A holder whose leader is the first of three members.
struct Site {
    members: [Fake; 3],
    listening: Vec<JoinHandle<()>>,
    network: Arc<Distant>,
    clerk: Clerk,
    guard: LockGuard,
}

impl Site {
    /// The clerk is `given` some addresses, and has lost any connection to a follower.
    async fn cold(given: &[&str], delay: Delay) -> Self {
        let memory = MemoryNetwork::new();
        let members = [(); 3].map(|()| Fake::new(ServerId::A));
        let mut listening = Vec::new();
        for (fake, address) in members.iter().zip(ALL) {
            fake.advertise(1, 1, &ALL);
            let address = address.parse().expect("an address");
            listening.push(fake.listen(&memory, &address).await);
        }
        let network = Distant::new(&memory, delay);
        let servers = Servers::of(given.iter().copied()).expect("a list");
        let clerk = Clerk::builder(servers).network(network.clone()).connect();
        let clerk = clerk.await.expect("answered");
        let guard = clerk.acquire("x").await.expect("granted");
        sleep(LEASE / 10).await;
        members[1..].iter().for_each(Fake::hang_up);
        sleep(SOON).await;
        network.dials().clear();
        Self {
            members,
            listening,
            network,
            clerk,
            guard,
        }
    }

    fn fail_leader(&self, fault: Fault) {
        match fault {
            Fault::Kill => self.listening[0].abort(),
            Fault::Hang => {
                self.members[0].on_every_call(Reply::Never);
                self.members[0].on_session(Reply::Never);
                self.members[0].set_role(None);
            }
        }
    }

    fn dialled_followers(&self) -> Vec<String> {
        let mut dials = self.network.dials().clone();
        dials.retain(|it| it != ALL[0]);
        dials
    }
}

/// Returns the followers that idle holders dial. Each dials one, and renews there.
async fn fallbacks(given: &[&str], delay: Delay, fault: Fault) -> Vec<String> {
    let mut dialled = BTreeSet::new();
    for _ in 0..CLERKS {
        let site = Site::cold(given, delay).await;
        site.fail_leader(fault);
        sleep(LEASE).await;
        assert_eq!(site.guard.state(), GuardState::Held);
        let [follower] = &site.dialled_followers()[..] else {
            panic!("{fault:?}: {:?}", site.dialled_followers());
        };
        let index = ALL.iter().position(|it| it == follower).expect("a member");
        assert!(site.members[index].count(Kind::KeepAlive) > 0);
        dialled.insert(follower.clone());
    }
    dialled.into_iter().collect()
}

#[tokio::test(start_paused = true)]
async fn the_followers_share_the_handshakes_of_a_cold_fleet() {
    for fault in [Fault::Kill, Fault::Hang] {
        let dialled = fallbacks(&ALL, |_, _| Duration::ZERO, fault).await;
        assert_eq!(dialled, ALL[1..], "{fault:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn no_holder_draws_a_follower_that_it_knows_to_be_distant_or_unreachable() {
    let distant: Delay = |addr, _| Duration::from_millis(40) * u32::from(addr == ALL[2]);
    let black_holed: Delay = |addr, _| TIME_TO_LIVE * u32::from(addr == ALL[2]);
    for delay in [distant, black_holed] {
        for fault in [Fault::Kill, Fault::Hang] {
            assert_eq!(fallbacks(&ALL, delay, fault).await, [ALL[1]], "{fault:?}");
        }
    }
}

#[tokio::test(start_paused = true)]
async fn no_holder_draws_a_follower_that_it_has_only_discovered() {
    for given in [&ALL[..1], &ALL[..2]] {
        for fault in [Fault::Kill, Fault::Hang] {
            let dialled = fallbacks(given, |_, _| Duration::ZERO, fault).await;
            assert_eq!(dialled, [ALL[1]], "{given:?}, {fault:?}");
        }
    }
}

#[tokio::test(start_paused = true)]
async fn no_holder_draws_a_follower_that_has_stopped_answering_its_dials() {
    let lost: Delay = |addr, earlier| TIME_TO_LIVE * u32::from(addr == ALL[2] && earlier != 2);
    for _ in 0..CLERKS {
        let site = Site::cold(&ALL, lost).await;
        let redialled = site.clerk.shared.servers.given[2].status(Instant::now() + SOON);
        redialled.await.expect_err("it hangs");
        site.fail_leader(Fault::Kill);
        let renewed = site.members[1].was_asked_to(Kind::KeepAlive, 1);
        assert!(timed(renewed).await.1 <= HOLDER_RETRY_PAUSE + SOON);
    }
}

#[tokio::test(start_paused = true)]
async fn a_renewal_joins_the_dial_of_its_spare() {
    // A redial ends just after the renewal's hedge is due.
    let slow: Delay =
        |addr, earlier| Duration::from_millis(2_300) * u32::from(addr != ALL[0] && earlier == 0);
    assert_eq!(fallbacks(&ALL, slow, Fault::Hang).await, ALL[1..]);
}

#[tokio::test(start_paused = true)]
async fn a_call_fails_over_in_the_order_of_the_list() {
    for fault in [Fault::Kill, Fault::Hang] {
        for _ in 0..CLERKS {
            let site = Site::cold(&ALL, |_, _| Duration::ZERO).await;
            site.fail_leader(fault);
            assert_eq!(site.clerk.lock("y").await, Ok(true));
            let calls = [1, 2].map(|follower| site.members[follower].calls().len());
            assert_eq!(calls, [1, 0], "{fault:?}");
        }
    }
}
