//! Values and weighted permits.

use lockservice::internals::config::MAX_FRAME_BYTES;
use lockservice::internals::rpc::{Purpose, client_transport, dial};
use lockservice::protocol::{Cursor, LockServiceClient};
use lockservice::testkit::wait_within;
use lockservice::{LockValue, SystemNetwork};
use tarpc::{client, context};

use super::fixture::{Engine, LONG};

#[tokio::test(start_paused = true)]
async fn values_and_weights_survive_failovers_and_a_heavy_waiter_keeps_its_turn() {
    for engine in Engine::BOTH {
        let mut replicas = engine.simulate().await;
        let clerk = replicas.clerk(LONG).await;
        let request = |weight| clerk.request("pool").permits(10).weight(weight);
        let show = async || clerk.show("pool").await.expect("an answer");
        // The first use of values and weights works with a server down, like any other call.
        let killed = replicas.kill_leader().await;
        let light = request(3).value("old").acquire().await.expect("it is free");
        let heavy = tokio::spawn(request(8).value("heavy").acquire());
        wait_within("it waits", LONG, async || show().await.waiters == 1).await;
        light.set_value("new\n\u{1b}").await.expect("it is held");
        replicas.restore(killed).await;
        replicas.kill_leader().await;

        let entries = show().await.entries;
        let shown = entries
            .iter()
            .map(|it| (it.token, it.weight, it.value.as_deref()));
        let expected = [
            (Some(light.token()), 3, Some("new\n\u{1b}")),
            (None, 8, Some("heavy")),
        ];
        assert_eq!(shown.collect::<Vec<_>>(), expected);
        let overtaking = request(1).try_acquire().await.expect("an answer");
        assert!(!overtaking.is_acquired());

        light.release().await.expect("it is held");
        let _heavy = heavy.await.expect("no panic").expect("its turn comes");
        for (weight, fits) in [(3, false), (2, true)] {
            let tried = request(weight).try_acquire().await.expect("an answer");
            assert_eq!(tried.is_acquired(), fits, "{weight}");
        }
    }
}

#[tokio::test]
#[ignore = "takes long: `.ci/run exhaustive` runs it"]
async fn the_released_methods_show_every_holder_of_the_longest_values_at_any_server() {
    for engine in Engine::BOTH {
        let replicas = engine.start().await;
        let clerk = replicas.clerk(LONG).await;
        let value = "v".repeat(LockValue::MAX_BYTES);
        let mut guards = Vec::new();
        for _ in 0..70 {
            let request = clerk.request("group").shared().value(&value);
            guards.push(request.acquire().await.expect("it is shared"));
        }
        let listed = clerk.list("").await.expect("an answer");
        assert_eq!(listed[0].entries[0].value.as_deref(), Some(value.as_str()));

        for address in replicas.servers().addresses() {
            let stream = dial(&SystemNetwork::default(), address, Purpose::Client).await;
            let transport = client_transport(stream.expect("a connection"), MAX_FRAME_BYTES);
            let old = LockServiceClient::new(client::Config::default(), transport).spawn();
            let shown = old.show(context::current(), "group".into()).await;
            let shown = shown.expect("a reply").expect("an answer");
            assert_eq!(shown.holders().count(), guards.len());
            let page = old.list(context::current(), String::new(), Cursor::default());
            assert_eq!(
                page.await.expect("a reply").expect("an answer").locks.len(),
                1
            );
        }
    }
}
