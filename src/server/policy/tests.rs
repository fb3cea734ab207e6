//! Every request, by clients with each right and without.

use super::*;
use crate::service::{AcquireAttributes, Kind as _, LockServiceRequest, exchanges};

fn name(text: &str) -> LockName {
    text.parse().expect("a name")
}

fn identity(name: &str, rules: &[(&str, Right)]) -> Identity {
    let rules = rules.iter().map(|(pattern, right)| {
        let pattern = pattern.parse().expect("a pattern");
        (pattern, *right)
    });
    Identity::new(name.to_owned(), rules, false)
}

/// The right that a request must need, by the method that it was sent with.
fn expected(method: &str) -> Option<Right> {
    match method {
        "Lock" | "Unlock" | "Acquire" | "IsHeld" => Some(Right::Lock),
        "BreakLock" => Some(Right::Break),
        "Show" | "Observe" => Some(Right::Look),
        // A listing is filtered to the locks that the client may see. The other requests concern no
        // lock outside the client's own session.
        "List" | "OpenSession" | "Release" | "Retain" | "Poll" | "Holdings" | "FindEntry"
        | "KeepAlive" | "CloseSession" | "SetValue" | "HeldName" | "CheckRecords" => None,
        other => panic!("who may send `{other}`?"),
    }
}

#[test]
fn each_request_needs_its_right_to_its_lock() {
    for (pattern, lock, includes) in [
        ("app/*", "app/a", true),
        ("app/*", "app2/a", false),
        ("app", "app2", false),
        ("app", "app", true),
        ("*", "other", true),
    ] {
        let having = |right: Option<Right>| {
            let rule = right.map(|right| (pattern, right));
            identity("client", rule.as_slice())
        };
        for right in [None].into_iter().chain(Right::ALL.map(Some)) {
            for (mut request, _) in exchanges(&name(lock)) {
                let method = match &request {
                    Request::Watch(_) | Request::History(_) | Request::NotedHistory(..) => {
                        "Observe"
                    }
                    Request::NotedClose { .. } => "CloseSession",
                    Request::Search(_) => "List",
                    Request::SetValue { .. } => "SetValue",
                    Request::IsHeld { .. } | Request::IsRecorded { .. } => "IsHeld",
                    Request::CheckRecords => "CheckRecords",
                    Request::HeldName { .. } => "HeldName",
                    Request::RaiseTokens { .. } => {
                        assert_eq!(having(right).check(&mut request), Err(Denial::NotAdmin));
                        let admin = Identity::new("admin".to_owned(), [], true);
                        assert_eq!(admin.check(&mut request), Ok(()));
                        continue;
                    }
                    Request::AcquireEntry { .. } => "Acquire",
                    Request::ChangeEntry { .. }
                    | Request::Withdraw { .. }
                    | Request::NotedRelease { .. } => "Release",
                    Request::Grants { .. } => "Holdings",
                    Request::LongPoll { .. } => "Poll",
                    other => LockServiceRequest::from(other.clone()).kind(),
                };
                let checked = having(right).check(&mut request);
                let expected = match expected(method) {
                    Some(needed) if !includes || right != Some(needed) => {
                        Err(Denial::Lacks(needed))
                    }
                    _ => Ok(()),
                };
                assert_eq!(
                    checked, expected,
                    "{method} of {lock} by {right:?} to {pattern}"
                );
            }
        }
    }
}

#[test]
fn other_forms_of_a_request_need_the_same_right() {
    for (request, _) in exchanges(&name("x")) {
        let other = match request.clone() {
            Request::Acquire { id, name, options } => {
                let attributes = AcquireAttributes::default().into();
                Request::AcquireWith {
                    id,
                    name,
                    options,
                    attributes,
                }
            }
            request => request.unbatched(),
        };
        assert_eq!(other.right(), request.right(), "{other:?}");
    }
}

#[test]
fn a_listing_has_only_what_its_client_may_look_at() {
    let restricted = |identity: Identity| {
        let mut requests = exchanges(&name("x"))
            .into_iter()
            .map(|(request, _)| request);
        let list = requests.find(|it| matches!(it, Request::List { .. }));
        let mut list = list.expect("there is one");
        identity.check(&mut list).expect("anyone may list");
        let Request::List { visible, .. } = list else {
            panic!("it stays what it is");
        };
        move |lock: &str| visible.as_ref().is_none_or(|it| it.matches(&name(lock)))
    };
    let nothing = restricted(identity("a", &[("*", Right::Lock)]));
    assert!(!nothing("a"));
    let some = restricted(identity("a", &[("a/*", Right::Look), ("b", Right::Look)]));
    assert!(some("a/x") && some("b") && !some("a") && !some("b/x"));
    let all = restricted(identity("a", &[("*", Right::Look), ("b", Right::Look)]));
    assert!(all("a") && all("b"));
}

#[test]
fn a_client_that_matches_two_identities_is_not_identified() {
    let client = |name: &str| (identity(name, &[]), vec![Credential::name(name)]);
    let policy = Policy::new([client("a"), client("b")]).expect("a policy");
    let known = |names: &[&str]| {
        let names: Vec<_> = names.iter().map(|name| Credential::name(name)).collect();
        policy
            .identify(&names)
            .map(|identity| identity.name.clone())
    };
    assert_eq!(known(&["a"]).as_deref(), Some("a"));
    assert_eq!(known(&["a", "c", "A"]).as_deref(), Some("a"));
    assert_eq!(known(&["a", "b"]), None);
    assert_eq!(known(&["c"]), None);
    assert_eq!(known(&[]), None);
}

#[test]
fn a_policy_with_an_ambiguous_or_the_nobody_user_is_refused() {
    let client = |name: &str, uid| (identity(name, &[]), vec![Credential::User(uid)]);
    assert_eq!(
        Policy::new([client("a", 7), client("b", 7)]).expect_err("ambiguous"),
        PolicyError::Ambiguous {
            credential: Credential::User(7),
            one: "a".to_owned(),
            other: "b".to_owned(),
        }
    );
    let identity = "a".to_owned();
    assert_eq!(
        Policy::new([client("a", NOBODY)]).expect_err("many users"),
        PolicyError::Nobody { identity }
    );
}

#[test]
fn what_a_client_may_look_at_fits_into_a_relayed_request() {
    let names = |count: usize| {
        let names = (0..count).map(|number| {
            let pattern = format!("{number:0>1000}").parse().expect("a pattern");
            (pattern, Right::Look)
        });
        Policy::new([(Identity::new("a".to_owned(), names, false), vec![])])
    };
    names(16).expect("16 kB");
    let identity = "a".to_owned();
    assert_eq!(
        names(17).expect_err("too long"),
        PolicyError::TooManyNames { identity }
    );
}

#[test]
fn policies_that_say_the_same_have_the_same_digest() {
    let policy = |rules: &[(&str, Right)]| {
        let policy = Policy::new([(identity("a", rules), vec![Credential::User(1)])]);
        policy.expect("a policy").digest()
    };
    let all = ("*", Right::Look);
    let some = ("a", Right::Look);
    assert_eq!(policy(&[all, some]), policy(&[all]));
    assert_ne!(policy(&[some]), policy(&[all]));
}

#[test]
fn a_history_has_only_what_its_client_may_look_at() {
    let prefix = String::new();
    let visible = None;
    let request = crate::service::HistoryRequest {
        scope: crate::service::Scope::Prefix { prefix, visible },
        before: None,
        most: 1,
    };
    let mut request = Request::History(request.into());
    let rules = [("a", Right::Look), ("b", Right::Lock)];
    let checked = identity("client", &rules).check(&mut request);
    let (Ok(()), Request::History(request)) = (checked, request) else {
        panic!("anyone may ask");
    };
    let is_included = ["a", "b"].map(|it| request.scope.includes(&name(it)));
    assert_eq!(is_included, [true, false]);
}
