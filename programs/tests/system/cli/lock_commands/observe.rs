//! `lockc observe`.

use rustix::process::Signal;
use serde_json::{Value, json};

use crate::support::group::Group;
use crate::support::lockc::Lockc;
use crate::support::program::Program;

/// Checks the token and value of the next state. After lost contact, the last one is repeated.
async fn expect_state(observer: &mut Program, last: &mut String, expected: Value) {
    let mut line = observer.line().await;
    while line == *last {
        line = observer.line().await;
    }
    let state: Value = serde_json::from_str(&line).expect("JSON");
    let holders = state["holders"].as_array().expect("holders").iter();
    let holders: Value = holders
        .map(|it| json!([it["token"], it["value"]]))
        .collect();
    assert_eq!((&state["name"], holders), (&json!("a"), expected));
    *last = line;
}

#[tokio::test]
#[ignore = "takes long: `.ci/run exhaustive` runs it"]
async fn each_state_is_a_line_from_before_the_servers_start_until_after_a_failover() {
    for mut group in [Group::pair(), Group::cluster()] {
        let args = ["observe", "a", "--json", "--timeout=1s"];
        let mut observer = Lockc::at(group.servers()).args(args).start();
        let notice = observer.complaint().await;
        assert!(notice.contains("still trying: no server"), "{notice}");
        group.start_all().await;
        let last = &mut String::new();
        expect_state(&mut observer, last, json!([])).await;

        let request = group.clerk().await.request("a").value("one");
        let guard = request.acquire().await.expect("it is free");
        let token = guard.token().get();
        expect_state(&mut observer, last, json!([[token, "one"]])).await;
        group.kill(0);
        guard.set_value("two").await.expect("it is held");
        expect_state(&mut observer, last, json!([[token, "two"]])).await;
        guard.release().await.expect("it is held");
        expect_state(&mut observer, last, json!([])).await;
        observer.send(Signal::TERM);
        assert_eq!(observer.ended().await.code, Some(0));
    }
}
