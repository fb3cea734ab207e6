//! A partition between the servers, which is not tolerated: each continues alone, and both may
//! grant the same lock. When it heals, one state is kept, and every session reports what it lost.

use std::convert::Infallible;
use std::sync::mpsc::{SyncSender, sync_channel};
use std::time::Duration;

use lockservice::clerk::{Clerk, GuardState, GuardWatcher, LockGuard, LossReason, RoleName};
use lockservice::testkit::{Pair, PairOptions, Reserved, wait_within};
use lockservice::transport::Servers;
use lockservice::types::ServerId;
use tokio::runtime::Builder;
use tokio::sync::mpsc;
use tokio::task::spawn_blocking;
use tokio::time::timeout;

use super::fixture::{LONG, clerk};
use super::vanish::{pass, runtime};

/// A list by which a clerk reaches one of the servers alone. The other address is nobody's.
fn servers_of(pair: &Pair, server: ServerId) -> (Servers, Reserved) {
    let nobody = Reserved::tcp().expect("a port");
    let reached = pair.front(server).addr().clone();
    let servers = match server {
        ServerId::A => Servers::new(reached, nobody.addr().clone()),
        _ => Servers::new(nobody.addr().clone(), reached),
    };
    (servers.expect("two addresses"), nobody)
}

/// Connects a clerk that reaches only `server`.
async fn clerk_of(pair: &Pair, server: ServerId) -> Clerk {
    let only = Servers::of([pair.servers().address(server).clone()]).expect("an address");
    let builder = Clerk::builder(only).network(pair.network());
    let clerk = builder.discovery(false).lease(LONG).connect().await;
    clerk.expect("it answers")
}

/// A pair, and at each server a clerk that has held a lock since before the cut.
struct Fixture {
    pair: Pair,
    clerks: [Clerk; 2],
    held: [LockGuard; 2],
}

impl Fixture {
    async fn set() -> Self {
        let pair = Pair::start(PairOptions::memory()).await;
        let of_a = clerk_of(&pair, ServerId::A).await;
        let of_b = clerk_of(&pair, ServerId::B).await;
        let held_by_a = of_a.acquire("of-a").await.expect("it is free");
        let held_by_b = of_b.acquire("of-b").await.expect("it is free");
        Self {
            pair,
            clerks: [of_a, of_b],
            held: [held_by_a, held_by_b],
        }
    }

    async fn cut(&self) {
        self.pair.cut_link();
        for server in ServerId::BOTH {
            self.pair.wait_role(server, RoleName::Standalone).await;
        }
    }

    /// Heals the cut. Returns the server whose state was dropped, and the one whose state was kept.
    async fn mend(&self) -> (ServerId, ServerId) {
        self.pair.mend_link();
        self.pair.wait_whole().await;
        let kept = self.pair.primary().await.expect("a whole pair has one");
        (kept.peer(), kept)
    }

    fn clerk(&self, server: ServerId) -> &Clerk {
        &self.clerks[server.index()]
    }

    async fn both_acquire(&self, name: &str) -> [LockGuard; 2] {
        let [of_a, of_b] = &self.clerks;
        let (of_a, of_b) = tokio::join!(of_a.acquire(name), of_b.acquire(name));
        [of_a.expect("it is free"), of_b.expect("it is free")]
    }
}

#[tokio::test(start_paused = true)]
async fn of_two_guards_of_one_lock_one_is_lost_when_a_cut_has_healed() {
    let fixture = Fixture::set().await;
    fixture.cut().await;
    let guards = fixture.both_acquire("job").await;
    let states = guards.each_ref().map(LockGuard::state);
    assert_eq!(states, [GuardState::Held; 2], "this is not tolerated");
    let (left, kept) = fixture.mend().await;
    let reason = timeout(LONG, guards[left.index()].lost()).await;
    assert_eq!(reason, Ok(LossReason::Diverged));
    assert_eq!(guards[kept.index()].state(), GuardState::Held);
    let before = fixture.held.each_ref().map(LockGuard::state);
    assert_eq!(before, [GuardState::Held; 2]);
    for guard in fixture.held {
        guard.release().await.expect("it is held");
    }
    let [of_a, of_b] = guards;
    let kept = if kept == ServerId::A { of_a } else { of_b };
    kept.release().await.expect("it is held");
}

#[tokio::test(start_paused = true)]
async fn a_lock_that_was_released_at_the_server_whose_state_was_not_kept_is_free_in_the_end() {
    let fixture = Fixture::set().await;
    fixture.cut().await;
    for guard in fixture.held {
        guard.release().await.expect("it was held");
    }
    fixture.pair.mend_link();
    fixture.pair.wait_whole().await;
    let other = fixture.pair.clerk().await;
    for name in ["of-a", "of-b"] {
        let acquired = timeout(LONG, other.acquire(name)).await;
        let acquired = acquired.unwrap_or_else(|_| panic!("{name} is held for ever"));
        drop(acquired.expect("it is free"));
    }
}

#[tokio::test(start_paused = true)]
async fn a_request_that_queued_at_the_server_whose_state_was_not_kept_gets_its_lock_in_the_end() {
    let fixture = Fixture::set().await;
    let holder = fixture.pair.clerk().await;
    let held = holder.acquire("job").await.expect("it is free");
    fixture.cut().await;
    let waiting = ServerId::BOTH.map(|server| {
        let clerk = fixture.clerk(server).clone();
        tokio::spawn(async move {
            let guard = clerk.acquire("job").await.expect("its turn comes");
            guard.release().await
        })
    });
    for server in ServerId::BOTH {
        wait_within("one waits at each", LONG, async || {
            let status = fixture.pair.status(server).await;
            status.is_some_and(|status| status.waiters == 1)
        })
        .await;
    }
    fixture.mend().await;
    wait_within("both wait", LONG, async || {
        let status = fixture.pair.status(ServerId::A).await;
        status.is_some_and(|status| status.waiters == 2)
    })
    .await;
    held.release().await.expect("it is held");
    for waiting in waiting {
        let turn = timeout(LONG, waiting).await.expect("it waits for ever");
        turn.expect("no panic").expect("it was held");
    }
}

/// The server whose state is not kept answers nobody while it is synced. So less than half of this
/// must suffice for that, also on a busy machine.
const LEASE: Duration = Duration::from_secs(4);

/// Acquires locks in a runtime of its own, and then blocks it.
struct Holder {
    names: mpsc::Sender<&'static str>,
    guards: mpsc::Receiver<GuardWatcher>,
    nobody: Reserved,
}

/// A [`Holder`] whose runtime is blocked until this is dropped.
struct Blocked {
    _is_over: SyncSender<Infallible>,
}

impl Holder {
    fn start(pair: &Pair, server: ServerId) -> (Self, Blocked) {
        let (servers, nobody) = servers_of(pair, server);
        let (names, mut asked) = mpsc::channel(1);
        let (acquired, guards) = mpsc::channel(1);
        let (is_over, over) = sync_channel::<Infallible>(0);
        let hold = async move {
            let clerk = Clerk::builder(servers).lease(LEASE).connect().await;
            let clerk = clerk.expect("it answers");
            let mut held = Vec::new();
            while let Some(name) = asked.recv().await {
                let guard = clerk.acquire(name).await.expect("it is free");
                acquired.send(guard.watcher()).await.expect("it is awaited");
                held.push(guard);
            }
            over.recv().expect_err("nothing is sent");
        };
        spawn_blocking(|| runtime(Builder::new_current_thread()).block_on(hold));
        let holder = Self {
            names,
            guards,
            nobody,
        };
        (holder, Blocked { _is_over: is_over })
    }

    async fn acquire(&mut self, name: &'static str) -> GuardWatcher {
        self.names.send(name).await.expect("it runs");
        self.guards.recv().await.expect("it acquires it")
    }

    /// Lets it block its runtime. Returns the address of its list that must stay nobody's.
    fn block(self) -> Reserved {
        self.nobody
    }
}

#[tokio::test]
#[ignore = "takes long: `.ci/run exhaustive` runs it"]
async fn guards_whose_runtimes_are_blocked_are_kept_or_lost_by_the_state_that_was_kept() {
    let pair = Pair::start(PairOptions::threads()).await;
    pair.wait_whole().await;
    let (mut of_a, _a) = Holder::start(&pair, ServerId::A);
    let (mut of_b, _b) = Holder::start(&pair, ServerId::B);
    let (mut early, _early) = Holder::start(&pair, ServerId::A);
    let before = [
        of_a.acquire("of-a").await,
        of_b.acquire("of-b").await,
        early.acquire("early").await,
    ];
    let _nobody = early.block();
    pair.cut_link();
    for server in ServerId::BOTH {
        pair.wait_role(server, RoleName::Standalone).await;
    }
    let job = [of_a.acquire("job").await, of_b.acquire("job").await];
    let _nobodies = [of_a.block(), of_b.block()];
    pair.mend_link();
    pair.wait_whole().await;
    let observer = clerk(pair.servers(), LONG).await;
    pass(LEASE * 2, pair.servers().clone(), &observer).await;

    let kept = pair.primary().await.expect("a whole pair has one");
    let lost = job[kept.peer().index()].lost().await;
    assert_eq!(lost, Some(LossReason::Diverged));
    for held in before.iter().chain([&job[kept.index()]]) {
        assert_eq!(held.state(), GuardState::Held, "{}", held.name());
    }
}
