//! Replays the corpus of the fuzz targets (`fuzz/`) without a fuzzer. Each input once broke
//! something, or reaches code that no other input reaches.

use std::fs;
use std::path::Path;

use lockservice_fuzz_harness as targets;

fn replay(name: &str, target: fn(&[u8])) {
    let corpus = Path::new(env!("CARGO_MANIFEST_DIR")).join("../fuzz/corpus");
    let entries = fs::read_dir(corpus.join(name)).expect("each target has a corpus");
    let mut paths: Vec<_> = entries.map(|entry| entry.expect("a file").path()).collect();
    paths.sort();
    assert!(paths.len() >= 5, "there is something to replay");
    for path in paths {
        // If the test fails, the last printed path is the input that caused the failure.
        println!("{}", path.display());
        target(&fs::read(&path).expect("a file"));
    }
}

#[test]
fn prefaces_are_understood_or_refused() {
    replay("preface", targets::preface);
}

#[test]
fn frames_are_decoded_or_end_their_connection() {
    replay("frames", targets::frames);
}

#[test]
fn names_are_checked_wherever_they_come_from() {
    replay("names", targets::names);
}

#[test]
fn addresses_are_written_as_they_are_read() {
    replay("addresses", targets::addresses);
}

#[test]
fn a_policy_allows_the_same_by_its_file_and_by_the_server() {
    replay("policy", targets::policy);
}

#[test]
fn a_backup_is_read_or_refused() {
    replay("backup", targets::backup);
}

#[test]
fn the_first_byte_tells_tls_from_plaintext() {
    replay("tls", targets::tls_server);
}

#[test]
#[ignore = "takes long: `.ci/run exhaustive` runs it"]
fn servers_survive_what_strangers_and_false_servers_say() {
    replay("conversation", targets::conversation);
}
