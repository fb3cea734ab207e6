//! Values and weights.

use std::assert_matches;

use super::*;
use crate::testkit;

#[tokio::test]
async fn a_holder_publishes_a_value_and_takes_several_permits() {
    let pair = testkit::Pair::start(testkit::PairOptions::threads()).await;
    let clerk = pair.clerk().await;
    let request = || clerk.request("x").permits(5);
    let guard = request()
        .weight(3)
        .value("a")
        .acquire()
        .await
        .expect("granted");
    let holder = async || clerk.show("x").await.expect("answered").entries.remove(0);
    assert_eq!(holder().await.value.as_deref(), Some("a"));
    guard.set_value("b").await.expect("held");
    let refused = guard.set_value("c".repeat(1_025)).await;
    assert_matches!(refused, Err(ReleaseError::InvalidValue(_)));
    let entry = holder().await;
    assert_eq!(
        (entry.value.as_deref(), entry.token),
        (Some("b"), Some(guard.token()))
    );
    for (weight, fits) in [(3, false), (2, true)] {
        let tried = request().weight(weight).try_acquire().await;
        assert_eq!(tried.expect("answered").is_acquired(), fits);
    }
    for (weight, permits) in [(0, 5), (6, 5)] {
        let refused = request().weight(weight).campaign().await.err();
        assert_eq!(
            refused,
            Some(AcquireError::InvalidWeight { weight, permits })
        );
    }
    let refused = request().value("c".repeat(1_025)).campaign().await;
    assert_matches!(refused, Err(AcquireError::InvalidValue(_)));
}

#[tokio::test(start_paused = true)]
async fn a_campaign_ends_if_no_server_speaks_its_protocol() {
    let pair = Pair::up().await;
    pair.a.speak_another_protocol();
    pair.b.speak_another_protocol();
    let clerk = pair.builder().connect_lazily().expect("valid options");
    let ended = timeout(Duration::from_mins(1), clerk.campaign("x")).await;
    assert_matches!(ended, Ok(Err(AcquireError::Unavailable(_))));
}
