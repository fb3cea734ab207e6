//! What `{:?}` shows of the public types that hold a clerk, a session or a server.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use lockservice::clerk::Once;
use lockservice::testkit::{Cluster, ClusterOptions, Pair, PairOptions, Recorder, Uplink};
use lockservice::{Clerk, MemoryNetwork, Server, ServerId, Servers, blocking};

const HOUR: Duration = Duration::from_hours(1);

/// The texts, by the last part of their type's name, or with `blocking::` before that.
#[derive(Default)]
struct Shown(BTreeMap<String, String>);

impl Shown {
    fn add<T: std::fmt::Debug>(&mut self, value: &T) -> &mut Self {
        let name = key(std::any::type_name::<T>());
        self.0.insert(name, format!("{value:?}"));
        self
    }
}

fn key(path: &str) -> String {
    let name = path.split(['(', '<']).next().unwrap().rsplit("::").next();
    let module = ["", "blocking::"][usize::from(path.contains("::blocking::"))];
    format!("{module}{}", name.unwrap())
}

fn expected() -> BTreeSet<String> {
    let api = concat!(
        include_str!("../public-api.txt"),
        include_str!("../public-api-unreleased.txt")
    );
    let endings = "Builder Clerk Cluster Guard Guards MemoryNetwork Mutex Observation Pair Proxy \
                   Request Server Uplink Watch Watcher";
    let structs = api.lines().filter_map(|it| it.strip_prefix("pub struct "));
    let is_handle = |name: &String| endings.split(' ').any(|it| name.ends_with(it));
    structs.map(key).filter(is_handle).collect()
}

fn due<G>(once: Once<G>) -> G {
    let Once::Due(guard) = once else {
        panic!("the job has run")
    };
    guard
}

async fn show_clients(shown: &mut Shown, clerk: &Clerk) -> String {
    let guard = clerk.acquire("own").await.unwrap();
    let many = (0..100).map(|it| format!("many/{it}"));
    let (all, any) = (clerk.request_all(many.clone()), clerk.request_any(many));
    let once = clerk.once("job", "key").remember(HOUR);
    let mutex = clerk.mutex("mutex").unwrap();
    let (ticket, _) = clerk.acquire_ticket("ticket", HOUR).await.unwrap();
    shown.add(clerk).add(&guard).add(&guard.watcher());
    shown.add(&all).add(&any).add(&once).add(&mutex);
    shown.add(&clerk.request("own").value("x".repeat(1_000)));
    shown.add(&clerk.watch("own")).add(&clerk.observe("own"));
    shown.add(&Recorder::new().client(0, clerk.clone()));
    shown.add(&all.acquire().await.unwrap());
    shown.add(&due(once.begin().await.unwrap()));
    shown.add(&mutex.lock().await.unwrap());
    shown.add(&clerk.resume_ticket(&ticket).await.unwrap());
    let token = guard.token();
    for text in [&shown.0["LockGuard"], &shown.0["GuardWatcher"]] {
        let line = format!(r#"name: "own", token: {token:?}, state: Held"#);
        assert!(text.contains(&line), "{text}");
    }
    ticket.to_string()
}

fn show_blocking_clients(shown: &mut Shown, servers: Servers) {
    let clerk = blocking::Clerk::connect(servers).unwrap();
    let _others = clerk.acquire("bystander").unwrap();
    let once = clerk.once("other job", "key").remember(HOUR);
    let (ticket, _) = clerk.acquire_ticket("other ticket", HOUR).unwrap();
    shown.add(&clerk).add(&once).add(&clerk.request("a"));
    shown.add(&clerk.request_any(["a"]));
    shown.add(&clerk.watch("a")).add(&clerk.observe("a"));
    shown.add(&clerk.acquire("a").unwrap());
    shown.add(&due(once.begin().unwrap()));
    shown.add(&clerk.resume_ticket(&ticket).unwrap());
}

#[tokio::test]
async fn each_handle_shows_one_short_line_without_other_locks_or_secrets() {
    let pair = Pair::start(PairOptions::threads()).await;
    let cluster = Cluster::start_with(ClusterOptions::memory(3)).await;
    let clerk = pair.clerk().await;
    let _others = clerk
        .acquire_all(["bystander/1", "bystander/2"])
        .await
        .unwrap();
    let mut shown = Shown::default();
    let ticket = show_clients(&mut shown, &clerk).await;

    let network = MemoryNetwork::new();
    let servers = Servers::new("memory:a", "memory:b").unwrap();
    let server =
        Server::builder(servers, ServerId::A).network(std::sync::Arc::new(network.clone()));
    shown.add(&server).add(&server.bind().await.unwrap());
    shown.add(&Server::member("data", "memory:c".parse().unwrap()));
    shown.add(&pair).add(&cluster).add(&cluster.builder());
    shown.add(&network).add(pair.front(ServerId::A));
    shown.add(&Uplink::to(pair.servers()).await);
    let servers = pair.servers().clone();
    let blocking = tokio::task::spawn_blocking(move || {
        show_blocking_clients(&mut shown, servers);
        shown
    });
    let Shown(shown) = blocking.await.unwrap();

    assert_eq!(shown.keys().cloned().collect::<BTreeSet<_>>(), expected());
    for text in shown.values() {
        let tells_more = text.contains("bystander") || text.contains(&ticket[..32]);
        assert!(text.len() < 300 && !tells_more, "{text}");
    }
}
