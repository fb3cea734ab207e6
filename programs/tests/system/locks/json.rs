//! The JSON of the library's types. Only the programs' package depends on `serde_json`.

use lockservice::QueueEntryInfo;

#[test]
fn the_released_json_of_an_entry_is_still_read_and_gains_two_fields() {
    let mut json = serde_json::json!({
        "client": 7, "session": 8, "mode": "Shared", "token": 9, "since": 10, "name": "n",
        "address": null, "inside": [], "retained_for": null, "is_left": false,
    });
    let entry: QueueEntryInfo = serde_json::from_value(json.clone()).expect("an entry");
    assert_eq!((entry.weight, entry.value), (1, None));
    json["weight"] = 3.into();
    json["value"] = "db-1:7000".into();
    let entry: QueueEntryInfo = serde_json::from_value(json.clone()).expect("an entry");
    assert_eq!(serde_json::to_value(entry).ok(), Some(json));
}
