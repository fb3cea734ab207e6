use serde::de::DeserializeOwned;

use super::*;
use crate::service::{FoundEntry, InView, Page, Refusal, Revision};
use crate::types::{Seq, ServerId, View};

/// An entry in its frozen binary format.
const RELEASED_BYTES: [u8; 14] = [7, 8, 1, 1, 9, 1, 10, 1, 1, b'n', 0, 0, 0, 0];

fn released_entry() -> QueueEntryInfo {
    postcard::from_bytes(&RELEASED_BYTES).expect("it decodes")
}

fn entry(weight: u32, value: Option<&str>) -> QueueEntryInfo {
    QueueEntryInfo {
        weight,
        value: value.map(|value| value.parse().expect("a value")),
        ..released_entry()
    }
}

fn carried<T: Serialize + DeserializeOwned>(message: &T) -> T {
    postcard::from_bytes(&postcard::to_vec(message).expect("it encodes")).expect("it decodes")
}

#[test]
fn an_entry_keeps_its_released_bytes() {
    assert_eq!(released_entry(), entry(1, None));
    let entry = entry(3, Some("db-1:7000"));
    assert_eq!(postcard::to_vec(&entry), Ok(RELEASED_BYTES.to_vec()));
    assert_eq!(carried(&entry), released_entry());
}

#[test]
fn attributes_reach_their_own_entry() {
    let lock = |entries| LockInfo {
        name: "x".parse().expect("a name"),
        is_unowned: false,
        entries,
        waiters: 0,
    };
    let locks = vec![
        lock(vec![released_entry(), entry(1, Some(""))]),
        lock(vec![entry(2, None), released_entry()]),
    ];
    let answer = FoundEntry {
        entry: None,
        next_call: Seq(1),
        through: Revision(2),
        attributes: AcquireAttributes {
            weight: NonZeroU32::MAX,
            value: "own".parse().ok(),
        },
    };
    let view = View::first(ServerId::A);
    let answers = Detailed(vec![
        Ok(Answer::Page(Page { locks, next: None }.into())),
        Err(Refusal::NotReady),
        Ok(Answer::Entry(InView { view, answer }.into())),
        Ok(Answer::Lock(lock(vec![entry(4, Some("\0\n"))]).into())),
    ]);
    assert_eq!(carried(&answers), answers);
}
