use serde_json::{Value, from_value, json};

use super::*;

/// A grant of the lock `name` that has ended at the time `token`, with these further fields.
fn ended(name: &str, token: u64, fields: &Value) -> EndedGrant {
    let mut grant = json!({
        "name": name, "client": 1, "session": 1, "mode": "Exclusive", "token": token,
        "since": token, "until": token, "contended": false, "end": "released",
    });
    for (field, value) in fields.as_object().expect("an object") {
        grant[field] = value.clone();
    }
    from_value(grant).expect("a grant")
}

fn view(grants: Vec<EndedGrant>) -> JobsView {
    let history = lockservice::internals::inspect::history(grants);
    Jobs::new("", usize::MAX).view(&[], Some(history))
}

#[test]
fn the_last_run_is_the_last_reported_or_lost_grant_unless_a_success_has_followed() {
    let failed = &json!({"outcome": "failed", "is_job": true});
    let succeeded = &json!({"outcome": "succeeded", "is_job": true});
    let expired = &json!({"end": "expired"});
    let broken = &json!({"end": "broken"});
    let skipped = &json!({});
    let maintenance = &json!({"outcome": {"exit_code": 1}});
    let resumed = &json!({"end": "broken", "is_pause": true});
    let record = |token| ended("j/.once/k", token, &json!({"end": "retention_ended"}));
    for (runs, recorded, last, is_failing) in [
        (vec![failed, skipped], None, Some(10), true),
        (vec![failed, succeeded, skipped], Some(21), Some(20), false),
        (
            vec![succeeded, maintenance, resumed],
            Some(11),
            Some(10),
            false,
        ),
        (vec![succeeded, expired], Some(11), Some(20), true),
        (vec![succeeded, broken], Some(11), Some(20), true),
        (vec![expired], Some(9), Some(10), true),
        (vec![expired], Some(11), None, false),
        (vec![failed, skipped], Some(21), None, false),
    ] {
        let grants = (1..).zip(&runs).map(|(at, it)| ended("j", 10 * at, it));
        let jobs = view(grants.chain(recorded.map(record)).collect()).jobs;
        let token = jobs[0].last_run.as_ref().map(|it| it.token.get());
        let found = (token, jobs[0].failed_run().is_some());
        assert_eq!(found, (last, is_failing), "{runs:?}, {recorded:?}");
    }
    for no_job in [expired, broken, maintenance, skipped] {
        assert!(view(vec![ended("lock", 1, no_job)]).jobs.is_empty());
    }
}

/// The history cannot tell a waiter that had died from a run that crashed at its start.
#[test]
fn an_expiry_right_after_a_success_is_a_failed_run() {
    let record = ended("j/.once/k", 100, &json!({"end": "retention_ended"}));
    let waited = json!({"secs": 5, "nanos": 0});
    let fields = json!({"end": "expired", "since": 101, "until": 111, "waited": waited});
    let jobs = view(vec![record, ended("j", 200, &fields)]).jobs;
    assert!(jobs[0].failed_run().is_some());
}
