//! Weights and values.

use super::*;
use crate::config::{MAX_PAGE_BYTES, MAX_SHOWN_BYTES};
use crate::machine::snapshot::tests::received;
use crate::service::Detailed;
use crate::service::detailed::HasAttributes;
use crate::types::LockValue;

impl TestSession {
    fn acquire_weighted(
        &mut self,
        machine: &mut Machine,
        lock: &str,
        options: AcquireOptions,
        weight: u32,
    ) -> Seq {
        let attributes = Arc::new(AcquireAttributes {
            weight: weight.try_into().expect("not zero"),
            value: LockValue::new("v".repeat(LockValue::MAX_BYTES)).ok(),
        });
        let id = self.next();
        let name = name(lock);
        machine.apply(
            &Command::AcquireWith {
                id,
                name,
                options,
                attributes,
            },
            ServerId::A,
        );
        id.seq
    }
}

fn wire_bytes(message: impl HasAttributes + serde::Serialize) -> usize {
    postcard::to_vec(&Detailed(message))
        .expect("it encodes")
        .len()
}

#[test]
fn light_requests_do_not_overtake_a_heavy_one() {
    let (mut machine, mut alice, _) = two();
    let calls =
        [3, 3, 8, 1, 1, 1].map(|it| alice.acquire_weighted(&mut machine, "pool", permits(10), it));
    for (held, call) in [&[3, 3][..], &[3], &[8, 1, 1], &[1, 1, 1]]
        .into_iter()
        .zip(calls)
    {
        let lock = machine.show(&name("pool"));
        assert_eq!(lock.holders().map(|it| it.weight).collect::<Vec<_>>(), held);
        assert!(alice.release(&mut machine, call));
    }
}

#[test]
fn a_repeated_call_does_not_bring_an_old_value_back() {
    let (mut machine, mut alice, _) = two();
    let (acquired, _) = alice.acquire(&mut machine, "job", WAITS);
    let token = alice.token(&machine, acquired);
    let [old, new] = ["old", "new"].map(|value| Command::SetValue {
        id: alice.next(),
        acquired,
        value: value.parse().expect("a value"),
    });
    for command in [&old, &new, &old] {
        assert_eq!(machine.apply(command, ServerId::A), Outcome::Call(true));
    }
    let holder = machine.holder(&name("job"), token).expect("the same token");
    assert_eq!(holder.value.as_deref(), Some("new"));
}

#[test]
fn answers_and_chunks_fit_with_the_longest_names_and_values() {
    let (mut machine, mut alice, _) = two();
    let locks: Vec<_> = (0..5).map(|lock| format!("{lock:0>1024}")).collect();
    for lock in locks.iter().cycle().take(500) {
        alice.acquire_weighted(&mut machine, lock, SHARES, 1_000_000);
    }
    assert_eq!(received(machine.snapshot()), machine);

    let shown = machine.show(&name(&locks[0]));
    assert!(shown.may_omit_holders());
    let released = machine.show_without_attributes(&name(&locks[0]));
    assert_eq!(released.holders().count(), 100);
    assert!(wire_bytes(shown.entries) <= MAX_SHOWN_BYTES);

    let page = machine.list(&crate::service::Search::new(
        "",
        crate::service::Records::All,
    ));
    assert!(!page.locks.is_empty() && wire_bytes(page.locks) <= MAX_PAGE_BYTES);
}
