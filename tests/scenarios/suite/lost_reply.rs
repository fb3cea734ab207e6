//! The server that leads fails just before it replies. It executes and replicates the request, its
//! reply is lost, no client can connect to it any more, and two seconds later it is killed.
//!
//! Two clients make the same call, each on a lock of its own. The impatient one retries while the
//! primary still runs, the patient one after the kill. Before that, other clients change the
//! patient client's lock, so that a second execution would give the opposite answer.

use std::time::Duration;

use lockservice::testkit::{RecordedClerk, Verb, wait_until};
use tokio::task::JoinHandle;
use tokio::time::{Instant, MissedTickBehavior, interval};

use super::engines::Replicas;
use super::fixture::{Fixture, HEDGE_DELAY, ask, lock};

/// After this time, a clerk tries the next server whatever its hedge delay.
const ATTEMPT_TIMEOUT: Duration = Duration::from_secs(3);

/// Time from the lost reply to the kill.
const DEAF: Duration = Duration::from_secs(2);

/// Time between two rounds of the other clients' calls. There are up to 200 rounds meanwhile.
const PACE: Duration = Duration::from_millis(10);

/// The call whose reply is lost, and the answer that its first execution gives.
#[derive(Clone, Copy)]
pub(crate) struct LostReply {
    pub(crate) held_by: HeldBy,
    pub(crate) verb: Verb,
    pub(crate) answer: bool,
}

/// Who holds the lock before the call.
#[derive(Clone, Copy)]
pub(crate) enum HeldBy {
    Nobody,
    TheSameClient,
    AnotherClient,
}

impl LostReply {
    pub(crate) async fn run(self, servers: Replicas) {
        let mut fixture = Fixture::new(servers).await;
        let early = fixture.client().await;
        let patient = fixture.client_with_hedge_delay(10 * ATTEMPT_TIMEOUT).await;
        let impatient = fixture.client_with_hedge_delay(HEDGE_DELAY).await;
        let mut locks = [
            self.prepare(&patient, &early, "patient").await,
            self.prepare(&impatient, &early, "impatient").await,
        ];

        fixture.deafen_leader();
        let deaf = fixture.front().traffic();
        let asked = Instant::now();
        let patient_call = self.lose(&mut locks[0], &patient, &fixture).await;
        let impatient_call = self.lose(&mut locks[1], &impatient, &fixture).await;
        let gone = Instant::now() + DEAF;

        // At this point, existing connections to the leader get no replies, and the leader accepts
        // no new connections.
        let late = fixture.client().await;
        change_locks_until(gone, [&early, &late], &mut locks).await;
        assert_eq!(impatient_call.await.expect("no panic"), self.answer);
        self.reverse_the_answer(&early, &mut locks[0]).await;
        assert!(!patient_call.is_finished() || asked.elapsed() >= ATTEMPT_TIMEOUT);

        let silent = fixture.front().traffic();
        assert_eq!(silent.replies.passed, deaf.replies.passed);
        assert_eq!(silent.accepted, deaf.accepted);
        let leader = fixture.leader;
        fixture.servers.kill(leader);
        assert_eq!(patient_call.await.expect("no panic"), self.answer);
        for client in [&late, &patient, &early, &impatient] {
            for lock in &mut locks {
                lock.change(client).await;
            }
        }
        fixture.end_after_a_kill_of(leader).await;
    }

    async fn prepare(
        self,
        asker: &RecordedClerk,
        other: &RecordedClerk,
        name: &'static str,
    ) -> Lock {
        let holder = match self.held_by {
            HeldBy::Nobody => return Lock { name, held: false },
            HeldBy::TheSameClient => asker,
            HeldBy::AnotherClient => other,
        };
        assert!(lock(holder, name).await);
        Lock { name, held: true }
    }

    /// Makes the call, and waits until the reply is lost: then a majority has the operation, and
    /// the other server executes it.
    async fn lose(
        self,
        lock: &mut Lock,
        client: &RecordedClerk,
        fixture: &Fixture,
    ) -> JoinHandle<bool> {
        let client = client.clone();
        let name = lock.name;
        let lost = || fixture.front().traffic().replies.discarded;
        let op_before = fixture.op_of_other().await;
        let lost_before = lost();
        let call = tokio::spawn(async move { ask(&client, self.verb, name).await });
        wait_until("a lost reply", Duration::from_secs(30), async || {
            lost() > lost_before
        })
        .await;
        wait_until("the operation", Duration::from_secs(30), async || {
            fixture.op_of_other().await > op_before
        })
        .await;
        lock.held = self.verb == Verb::Lock;
        call
    }

    /// Changes the lock so that a second execution would give the opposite answer.
    async fn reverse_the_answer(self, client: &RecordedClerk, lock: &mut Lock) {
        if lock.answer(self.verb) == self.answer {
            lock.change(client).await;
        }
        assert_ne!(lock.answer(self.verb), self.answer);
    }
}

/// A lock, and whether it must be held.
struct Lock {
    name: &'static str,
    held: bool,
}

impl Lock {
    fn answer(&self, verb: Verb) -> bool {
        self.held == (verb == Verb::Unlock)
    }

    /// Makes a call that must return false, and then one that must change the lock.
    async fn change(&mut self, client: &RecordedClerk) {
        let (refused, change) = if self.held {
            (Verb::Lock, Verb::Unlock)
        } else {
            (Verb::Unlock, Verb::Lock)
        };
        assert!(
            !ask(client, refused, self.name).await,
            "{refused:?} {}",
            self.name
        );
        assert!(
            ask(client, change, self.name).await,
            "{change:?} {}",
            self.name
        );
        self.held = !self.held;
    }
}

/// Lets the clients change all locks in turn until `end`, each at least once.
async fn change_locks_until(end: Instant, clients: [&RecordedClerk; 2], locks: &mut [Lock; 2]) {
    let mut pace = interval(PACE);
    pace.set_missed_tick_behavior(MissedTickBehavior::Delay);
    loop {
        for client in clients {
            for lock in &mut *locks {
                lock.change(client).await;
            }
        }
        if Instant::now() >= end {
            return;
        }
        pace.tick().await;
    }
}
