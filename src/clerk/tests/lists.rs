//! A clerk with a list of three servers, of either engine.

use std::iter::zip;

use super::*;
use crate::config::LEASE;

/// Three fake servers. Some of them listen.
struct Three {
    network: MemoryNetwork,
    servers: Servers,
    fakes: Vec<Fake>,
}

impl Three {
    /// `listening`: the servers that listen.
    async fn start(listening: &[usize]) -> Self {
        let network = MemoryNetwork::new();
        let servers = Servers::of(["memory:a", "memory:b", "memory:c"]).expect("a list");
        let fakes: Vec<_> = servers.ids().map(Fake::new).collect();
        for place in listening {
            let addr = &servers.addresses()[*place];
            drop(fakes[*place].listen(&network, addr).await);
        }
        Self {
            network,
            servers,
            fakes,
        }
    }

    fn builder(&self) -> ClerkBuilder {
        Clerk::builder(self.servers.clone()).network(Arc::new(self.network.clone()))
    }

    async fn clerk(&self) -> Clerk {
        self.builder().connect().await.expect("somebody answers")
    }

    /// The number of calls at each server.
    fn calls(&self) -> Vec<usize> {
        self.fakes.iter().map(|fake| fake.calls().len()).collect()
    }
}

#[tokio::test(start_paused = true)]
async fn a_server_that_is_alone_in_the_list_to_answer_is_found_at_once_and_kept() {
    for place in 0..3 {
        let three = Three::start(&[place]).await;
        let (clerk, elapsed) = timed(three.clerk()).await;
        assert!(is_about(elapsed, Duration::ZERO), "{place}: {elapsed:?}");
        for _ in 0..2 {
            let (done, elapsed) = timed(clerk.lock("x")).await;
            assert!(done.expect("answered") && is_about(elapsed, Duration::ZERO));
        }
        assert_eq!(three.calls()[place], 2);
    }
}

#[tokio::test(start_paused = true)]
async fn a_call_goes_round_the_list_from_the_server_that_answered_last() {
    let three = Three::start(&[0, 1, 2]).await;
    let clerk = three.clerk().await;
    let not_ready = Reply::No(Refusal::NotReady);
    three.fakes[0].on_every_call(not_ready);
    assert!(clerk.lock("x").await.expect("answered"));
    assert_eq!(three.calls(), [1, 1, 0]);
    three.fakes[1].on_every_call(not_ready);
    assert!(clerk.lock("x").await.expect("answered"));
    assert_eq!(three.calls(), [1, 2, 1]);
    let ids: Vec<_> = three.fakes.iter().map(Fake::calls).collect();
    assert_eq!(ids[1].last(), ids[2].last(), "one call has one id");
    // After the last server of the list, the call wraps around to the first.
    three.fakes[0].on_every_call(Reply::Yes);
    three.fakes[2].on_calls([not_ready]);
    assert!(clerk.lock("x").await.expect("answered"));
    assert_eq!(three.calls(), [2, 2, 2]);
}

#[tokio::test(start_paused = true)]
async fn a_silent_server_costs_one_timeout_and_is_not_abandoned() {
    let three = Three::start(&[0, 1, 2]).await;
    let clerk = three.clerk().await;
    three.fakes[0].on_every_call(Reply::Late(HEDGE_DELAY * 5));
    three.fakes[1].on_every_call(Reply::Never);
    let (done, elapsed) = timed(clerk.lock("x")).await;
    assert!(done.expect("answered"));
    assert!(is_about(elapsed, HEDGE_DELAY * 2), "{elapsed:?}");
    assert_eq!(three.calls(), [1, 1, 1]);
    three.fakes[2].on_every_call(Reply::Never);
    let (done, elapsed) = timed(clerk.lock("x")).await;
    assert!(done.expect("answered"));
    assert!(is_about(elapsed, HEDGE_DELAY * 6), "{elapsed:?}");
}

#[tokio::test(start_paused = true)]
async fn an_error_names_every_server_with_what_came_of_it() {
    let three = Three::start(&[0]).await;
    let clerk = three.builder().timeout(TIMEOUT).connect().await;
    let clerk = clerk.expect("one answers");
    three.fakes[0].on_every_call(Reply::No(Refusal::NotReady));
    let error = clerk.lock("x").await.expect_err("nobody answers");
    assert!(!error.may_have_happened());
    let text = error.to_string();
    let CallError::Unavailable {
        reason: Unavailable::Unanswered {
            attempts: tried, ..
        },
        ..
    } = error
    else {
        panic!("{error}");
    };
    let places = zip(three.servers.ids(), three.servers.addresses());
    assert_eq!(tried.servers().len(), 3);
    for (attempts, (server, addr)) in zip(tried.servers(), places) {
        assert_eq!((attempts.server, &attempts.address), (server, addr));
        assert!(attempts.attempts > 1, "{attempts}");
        assert!(text.contains(&attempts.to_string()), "{text}");
    }
    assert!(text.contains("memory:c: nobody listens there"), "{text}");
}

#[tokio::test(start_paused = true)]
async fn all_servers_are_asked_for_their_status_each_by_name() {
    let three = Three::start(&[0, 2]).await;
    let clerk = three.clerk().await;
    let network: Arc<dyn Network> = Arc::new(three.network.clone());
    let without_a_clerk = status(&network, &three.servers, TIMEOUT).await;
    for reports in [without_a_clerk, clerk.status().await] {
        let answered: Vec<_> = reports.iter().map(|it| it.status.is_ok()).collect();
        assert_eq!(answered, [true, false, true]);
        for (report, server) in zip(&reports, three.servers.ids()) {
            assert_eq!(report.server, server);
            assert_eq!(report.address, *three.servers.address(server));
            let said = report.status.as_ref().map(|status| status.server);
            assert!(said.is_err() || said == Ok(Some(server)));
        }
        assert!(!is_whole(&reports));
    }
}

#[tokio::test(start_paused = true)]
async fn a_session_lives_on_at_the_third_server_when_two_are_lost() {
    let three = Three::start(&[2]).await;
    let clerk = three.clerk().await;
    let guard = clerk.acquire("x").await.expect("granted");
    assert_eq!(guard.session(), SessionId(101));
    sleep(LEASE * 3).await;
    assert_eq!(
        guard.state(),
        GuardState::Held,
        "the third one renews the lease"
    );
    guard.release().await.expect("answered");
}

#[tokio::test(start_paused = true)]
async fn servers_of_two_clusters_are_named_until_they_are_of_one() {
    let three = Three::start(&[0, 1, 2]).await;
    three.fakes[0].advertise(1, 0, &[]);
    three.fakes[2].advertise(2, 0, &[]);
    let clerk = three.builder().connect_lazily().expect("valid options");
    for _ in 0..2 {
        assert_eq!(
            reason(clerk.lock("x").await.expect_err("a mix")).to_string(),
            "the list of servers mixes two clusters: memory:a belongs to 0000000000000001 and \
             memory:c to 0000000000000002; correct the list, or after a restore, stop the \
             cluster that must not serve"
        );
    }
    assert_eq!(three.calls(), [0; 3]);
    three.fakes[2].advertise(1, 0, &[]);
    three.fakes[2].hang_up();
    sleep(HEDGE_DELAY).await;
    assert_eq!(clerk.lock("x").await, Ok(true));
}

/// The machine of the second server vanished, so its connection looks open.
#[tokio::test(start_paused = true)]
async fn a_pair_that_was_lost_and_formed_anew_is_no_mix() {
    let pair = Pair::up().await;
    pair.a.advertise(1, 0, &[]);
    pair.b.advertise(1, 0, &[]);
    let clerk = pair.clerk().await;
    pair.b.set_role(None);
    pair.b.on_every_call(Reply::Never);
    pair.a.advertise(2, 0, &[]);
    pair.a.hang_up();
    assert_eq!(clerk.lock("x").await, Ok(true));
}
