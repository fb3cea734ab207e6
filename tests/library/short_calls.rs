//! Calls whose time limit is too short for a hedge or a dial, so the clerk fails over for them.

use std::sync::Arc;
use std::time::Duration;

use futures::future::join_all;
use lockservice::testkit::{Cluster, ClusterOptions, Faults, Pair, PairOptions, Proxy};
use lockservice::{Clerk, Error, Network, ServerId, Servers, Ticket};
use tokio::time::{sleep, timeout};

const MILLISECOND: Duration = Duration::from_millis(1);

/// The time within which the manual promises that calls succeed again.
const RECOVERY: Duration = Duration::from_secs(5);

/// No renewal is due during a test, as it would find the fault by itself.
const LEASE: Duration = Duration::from_mins(5);

/// Round trips, each with a limit. The first limit ends before a call has any timer. The last has
/// room for only one round trip.
const DISTANCES: [(u32, u32); 3] = [(0, 5), (40, 250), (150, 200)];

#[derive(Debug, Clone, Copy)]
enum Call {
    Lock,
    Show,
    RenewTicket,
    Try,
    Job,
}

#[derive(Debug, Clone, Copy)]
enum Fault {
    Hang,
    Unplug,
    Kill,
    /// Only clients reach the leader.
    Isolate,
    /// The leader hangs, and the others refuse clients for half a minute.
    Outage,
}

trait Kit: Faults {
    async fn new() -> Self;
    fn network(&self) -> Arc<dyn Network>;
    fn front(&self, server: ServerId) -> &Proxy;
    fn isolate(&self, server: ServerId);
}

impl Kit for Pair {
    async fn new() -> Self {
        Self::start(PairOptions::memory()).await
    }

    fn network(&self) -> Arc<dyn Network> {
        self.network()
    }

    fn front(&self, server: ServerId) -> &Proxy {
        self.front(server)
    }

    fn isolate(&self, _: ServerId) {
        unreachable!("that would be a partition of the pair");
    }
}

impl Kit for Cluster {
    async fn new() -> Self {
        Self::start_with(ClusterOptions::memory(3)).await
    }

    fn network(&self) -> Arc<dyn Network> {
        self.network()
    }

    fn front(&self, server: ServerId) -> &Proxy {
        self.front(server)
    }

    fn isolate(&self, server: ServerId) {
        self.isolate(server);
    }
}

/// A program that makes one kind of call.
struct Caller {
    label: String,
    clerk: Clerk,
    call: Call,
    ticket: Ticket,
    /// The time after which it drops a call.
    drops_after: Duration,
}

impl Caller {
    async fn succeeds(&self, step: &str) -> bool {
        let name = format!("{}/{step}", self.label);
        let call = async {
            match self.call {
                Call::Lock => assert!(self.clerk.lock(name).await?),
                Call::Show => drop(self.clerk.show(name).await?),
                Call::RenewTicket => drop(self.clerk.renew_ticket(&self.ticket).await?),
                Call::Try => assert!(self.clerk.try_acquire(name).await?.acquired().is_some()),
                Call::Job => drop(
                    self.clerk
                        .once(name, "key")
                        .remember_forever()
                        .begin()
                        .await?,
                ),
            }
            Ok::<_, Error>(())
        };
        matches!(timeout(self.drops_after, Box::pin(call)).await, Ok(Ok(())))
    }
}

/// Returns a caller for each kind of call, list of addresses, and way to set the `limit`.
async fn callers(kit: &impl Kit, limit: Duration, calls: &[Call]) -> Vec<Caller> {
    let builder = |servers: &Servers| Clerk::builder(servers.clone()).network(kit.network());
    let issuer = builder(kit.servers()).connect().await.expect("an answer");
    let (ticket, _) = issuer.acquire_ticket("ticket", LEASE).await.expect("free");
    let leader = kit.servers().address(kit.leader().await).clone();
    let one = Servers::of(vec![leader]).expect("a list");
    let mut callers = Vec::new();
    for &call in calls {
        for (list, servers) in [("all", kit.servers()), ("one", &one)] {
            for (ending, drops_after, timeout) in
                [("drop", limit, LEASE), ("timeout", LEASE, limit)]
            {
                let builder = builder(servers).lease(LEASE).timeout(timeout);
                callers.push(Caller {
                    label: format!("{call:?}-{list}-{ending}"),
                    clerk: builder.connect_lazily().expect("valid options"),
                    call,
                    ticket,
                    drops_after,
                });
            }
        }
    }
    callers
}

/// Lets each caller make one call, and returns those that fail.
async fn failing<'a>(callers: &'a [Caller], step: &str) -> Vec<&'a str> {
    let call = async |it: &'a Caller| (!it.succeeds(step).await).then_some(it.label.as_str());
    let failures = join_all(callers.iter().map(call)).await;
    failures.into_iter().flatten().collect()
}

/// Each caller fails once, and is then idle, so no further call helps its clerk.
async fn the_second_call_succeeds<K: Kit>(fault: Fault, round_trip: Duration, limit: Duration) {
    let case = format!("{fault:?}, round trip {round_trip:?}, limit {limit:?}");
    let mut kit = K::new().await;
    let mut calls = vec![Call::Lock, Call::Show, Call::RenewTicket];
    if limit > 5 * round_trip {
        calls.extend([Call::Try, Call::Job]);
    }
    let callers = callers(&kit, limit, &calls).await;
    failing(&callers, "connect").await;
    sleep(RECOVERY).await;
    let leader = kit.leader().await;
    let servers: Vec<_> = kit.servers().ids().collect();
    for &server in &servers {
        kit.front(server).set_round_trip(round_trip);
    }
    assert_eq!(failing(&callers, "before").await, [""; 0], "{case}");
    sleep(RECOVERY / 5).await;

    let others = servers.iter().copied().filter(|it| *it != leader);
    match fault {
        Fault::Hang => kit.stop(leader),
        Fault::Unplug => kit.unplug(leader),
        Fault::Kill => kit.kill(leader),
        Fault::Isolate => kit.isolate(leader),
        Fault::Outage => {
            kit.stop(leader);
            others.clone().for_each(|it| kit.cut_client(it));
        }
    }
    let failed = failing(&callers, "during").await;
    assert!(matches!(fault, Fault::Kill) || !failed.is_empty(), "{case}");
    if matches!(fault, Fault::Outage) {
        sleep(Duration::from_secs(30)).await;
        others.for_each(|it| kit.mend_client(it));
    }
    sleep(RECOVERY).await;
    assert_eq!(failing(&callers, "after").await, [""; 0], "{case}");
}

async fn at_each_distance<K: Kit>(faults: &[Fault]) {
    for &fault in faults {
        for (round_trip, limit) in DISTANCES {
            the_second_call_succeeds::<K>(fault, round_trip * MILLISECOND, limit * MILLISECOND)
                .await;
        }
    }
}

#[tokio::test(start_paused = true)]
async fn short_calls_leave_a_failed_primary() {
    at_each_distance::<Pair>(&[Fault::Hang, Fault::Unplug, Fault::Kill, Fault::Outage]).await;
}

#[tokio::test(start_paused = true)]
async fn short_calls_leave_a_failed_leader() {
    at_each_distance::<Cluster>(&[Fault::Hang, Fault::Unplug, Fault::Kill, Fault::Isolate]).await;
}

#[tokio::test(start_paused = true)]
async fn calls_that_all_give_up_at_a_distant_server_cause_no_dial() {
    let pair = <Pair as Kit>::new().await;
    let callers = callers(&pair, 100 * MILLISECOND, &[Call::Lock, Call::Show]).await;
    assert_eq!(failing(&callers, "connect").await, [""; 0]);
    let dials = || ServerId::BOTH.map(|server| pair.front(server).traffic().accepted);
    let before = dials();
    for round_trip in [150, 2_800] {
        pair.front(ServerId::A)
            .set_round_trip(round_trip * MILLISECOND);
        for _ in 0..60 {
            assert_eq!(failing(&callers, "late").await.len(), callers.len());
        }
    }
    assert_eq!(dials(), before);
}
