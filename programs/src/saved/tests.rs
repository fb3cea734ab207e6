use std::assert_matches;

use super::*;

/// Users keep such files, so every later release must read this one.
const EXPORT: &str = r#"{"exported_at":1000,"records":[
{"record":"a/.once-per/60s/900","at":901,"session_name":"ann","retained_seconds":20},
{"record":"b/.once/forever","at":5,"address":"10.0.0.7:1","retained_seconds":3153600000},
{"record":"c/.once/longest","at":999,"retained_seconds":316224000}
]}"#;

/// A backup of version 1, as `lockc backup` wrote it.
const BACKUP: &str = include_str!("backup-1.json");

const CLUSTER: &str = r#","cluster":"0000000000000007""#;

const FOREVER: u64 = 3_153_600_000;

fn parse(text: &str, now: UnixTime) -> Result<Vec<Saved>, FormatError> {
    SavedFile::parse(text)?.into_records(now)
}

/// The time of each success, and the seconds that its record has left.
fn read(text: &str, now: u64) -> Vec<(u64, u64)> {
    let saved = parse(text, UnixTime(now)).expect("a valid file");
    let left = |it: &Saved| it.lifetime.map_or(0, |it| it.duration().as_secs());
    saved.iter().map(|it| (it.success.at, left(it))).collect()
}

#[test]
fn an_export_is_written_as_it_is_read() {
    let saved = parse(EXPORT, UnixTime(0)).expect("a valid file");
    let successes: Vec<_> = saved.into_iter().map(|it| it.success).collect();
    let written = format(&successes, None, ClusterId(7), UnixTime(1_000));
    assert_eq!(written.replace(CLUSTER, ""), EXPORT);
    assert_eq!(read(&format(&[], None, ClusterId(7), UnixTime(0)), 0), []);
}

#[test]
fn the_time_since_an_export_counts_against_its_records() {
    for (now, short, longest) in [
        (0, 21, 316_224_000),
        (1_021, 1, 316_223_981),
        (1_022, 0, 316_223_980),
        (2 * FOREVER, 0, 0),
    ] {
        let expected = [(901, short), (5, FOREVER), (999, longest)];
        assert_eq!(read(EXPORT, now), expected);
    }
}

#[test]
fn a_listing_gives_each_record_its_last_success_and_its_longest_time() {
    let listing = r#"{"locks": [
        {"name": "no-record", "holders": [{"since": 1, "retained_seconds": 9}]},
        {"name": "a/.once/not-retained", "holders": [{"since": 1}]},
        {"name": "a/.once/twice", "holders": [
            {"since": 70, "retained_seconds": 10},
            {"since": 80, "retained_seconds": 50,
             "session_name": "imported success of 1970-01-01T00:01:00Z"}]}]}"#;
    assert_eq!(read(listing, 1_000_000), [(70, 51)]);
}

#[test]
fn a_file_that_is_cut_off_anywhere_is_refused() {
    for text in [EXPORT, BACKUP.trim_end()] {
        for (end, _) in text.char_indices().skip(1) {
            let parsed = parse(&text[..end], UnixTime(0));
            assert_matches!(parsed, Err(FormatError::CutOff));
        }
    }
}

#[test]
fn a_backup_of_version_1_is_written_as_it_is_read() {
    let file = SavedFile::parse(BACKUP).expect("a valid file");
    let date = file.date.expect("a date");
    let written = format(&file.records, file.backup.as_ref(), ClusterId(7), date);
    assert_eq!(written.replace(CLUSTER, ""), BACKUP.trim_end());
    let contents = file.into_state().expect("a state").contents();
    let counts = [contents.records, contents.unowned, contents.retained];
    assert_eq!(counts, [3, 2, 4]);
    assert_eq!(read(BACKUP, date.0).len(), 3, "an import takes its records");
}

#[test]
fn the_time_since_a_backup_counts_against_its_retained_locks() {
    for (age, short, long) in [(0, 3_600, 86_400), (3_600, 1, 82_801), (3_601, 0, 82_800)] {
        let mut file = SavedFile::parse(BACKUP).expect("a valid file");
        let locks = file.take_locks(UnixTime(file.date.expect("a date").0 + age));
        let holders = locks.retained.values().flatten();
        let left: Vec<_> = holders.map(|it| it.left.as_secs()).collect();
        assert_eq!(left, [short, short, long, short]);
    }
}

#[test]
fn a_backup_with_any_flipped_bit_is_refused_or_says_the_same() {
    let contents = |text: &str| SavedFile::parse(text).map(|it| (it.date, it.records, it.backup));
    let original = contents(BACKUP).expect("a valid file");
    for bit in 0..8 * BACKUP.len() {
        let mut bytes = BACKUP.as_bytes().to_vec();
        bytes[bit / 8] ^= 1 << (bit % 8);
        if let Ok(Ok(read)) = str::from_utf8(&bytes).map(contents) {
            assert_eq!(read, original, "byte {}", bit / 8);
        }
    }
}

#[test]
fn a_backup_may_have_another_layout() {
    let value: serde_json::Value = serde_json::from_str(BACKUP).expect("JSON");
    let file = SavedFile::parse(&format!("{value:#}").replace('\n', "\r\n"));
    assert!(file.expect("a valid file").backup.is_some());
}

#[test]
fn a_listing_is_no_source_of_a_restore() {
    let listing = SavedFile::parse(r#"{"locks": []}"#).expect("a valid file");
    assert_matches!(listing.into_state(), Err(FormatError::Undated));
}

#[test]
fn an_invalid_file_is_refused_with_the_cause() {
    for (text, cause) in [
        (" \r\n", "is empty"),
        (r#"{"jobs": []}"#, "expected the output"),
        (r#"{"locks": [], "truncated": true}"#, "cut off"),
        (r#"{"version": 2, "records": {}}"#, "has version 2"),
        (&EXPORT.repeat(2), "at line 5"),
        (&EXPORT.replace("c/.once", "c"), "`c/longest` must have"),
        (&EXPORT.replace("901", "1933124400000"), "in seconds"),
        (&EXPORT.replace("retained_", ""), "`retained_seconds`"),
    ] {
        let error = parse(text, UnixTime(0)).expect_err(text).to_string();
        assert!(error.contains(cause), "{error}");
    }
}
