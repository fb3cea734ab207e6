//! A text that no request can carry is refused by the client, and any shorter one works.

use futures::StreamExt as _;
use lockservice::{Error, Token, blocking};
use tokio::task::spawn_blocking;

use super::fixture::{Engine, LONG};

#[track_caller]
fn assert_too_long<T: std::fmt::Debug>(result: Result<T, impl Into<Error>>, what: &str) {
    let error = result.map_err(Into::into).expect_err("it is too long");
    let expected = format!("the {what} must have at most 4096 bytes, but has 4097");
    assert_eq!(error.to_string(), expected);
    assert!(!error.may_have_happened() && error.unavailable().is_none());
}

#[tokio::test]
async fn a_reason_or_prefix_that_is_too_long_is_refused_without_a_server() {
    let mut replicas = Engine::Pair.start().await;
    let servers = replicas.servers().clone();
    let clerk = replicas.clerk(LONG).await;
    let blocking = spawn_blocking(|| blocking::Clerk::connect(servers)).await;
    let blocking = blocking.expect("no panic").expect("a server answers");
    replicas.stop_all();
    let long = "x".repeat(4_097);
    let token = Token::new(1);

    assert_too_long(clerk.break_lock("a", token, &long).await, "reason");
    assert_too_long(clerk.list(&long).await, "prefix");
    let mut watch = clerk.watch(&long);
    assert_too_long(watch.changes_now().await, "prefix");
    assert_too_long(watch.next().await, "prefix");
    assert_eq!(clerk.watch(&long).count().await, 1, "the stream ends");

    let calls = spawn_blocking(move || {
        assert_too_long(blocking.break_lock("a", token, &long), "reason");
        assert_too_long(blocking.list(&long), "prefix");
        assert_too_long(blocking.watch(&long).next_within(LONG), "prefix");
    });
    calls.await.expect("no panic");
}

#[tokio::test]
async fn a_reason_or_prefix_up_to_the_limit_works_with_the_longest_name() {
    for engine in Engine::BOTH {
        let replicas = engine.start().await;
        let clerk = replicas.clerk(LONG).await;
        let name = "ä".repeat(512);
        for bytes in [2_000, 4_096] {
            let text = "ä".repeat(bytes / 2);
            let guard = clerk.acquire(&name).await.expect("it is free");
            assert_eq!(clerk.list(&name).await.expect("an answer").len(), 1);
            assert_eq!(clerk.list(&text).await, Ok(vec![]));
            assert_eq!(clerk.watch(&text).changes_now().await, Ok(vec![]));
            let broken = clerk.break_lock(&name, guard.token(), &text).await;
            assert!(broken.expect("an answer").is_broken());
        }
    }
}
