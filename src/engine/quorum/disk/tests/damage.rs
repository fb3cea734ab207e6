//! Tests of corruption: a damaged log is refused, unless nothing is lost.

use std::assert_matches;
use std::sync::Arc;

use bytes::Bytes;

use super::super::simulated::{BLOCK, SimulatedDisk};
use super::super::{DiskError, DiskId, Identity, Wal};
use super::history::{SEGMENT_BYTES, open, states, write_all, writes};

/// A log in which everything is durable, and nothing has been written since.
fn written() -> SimulatedDisk {
    let disk = SimulatedDisk::default();
    assert_eq!(write_all(&disk, &writes()), writes().len());
    assert!(disk.names().len() > 1, "one segment does not show much");
    disk
}

/// Damages a file in each of several ways. Returns how many were refused.
fn refused(ways: impl Fn(usize) -> usize, damage: impl Fn(&mut Vec<u8>, usize)) -> usize {
    let written = written();
    let expected = states(&writes()).pop().expect("the last state");
    let mut refused = 0;
    for name in written.names() {
        let mut length = 0;
        written.tamper(&name, |bytes| length = bytes.len());
        for way in 0..ways(length) {
            let disk = written.copy();
            disk.tamper(&name, |bytes| damage(bytes, way));
            match open(&disk) {
                Ok((_, recovered)) => assert_eq!(recovered, expected, "{name}, way {way}"),
                Err(error) => {
                    refused += 1;
                    let text = error.to_string();
                    assert!(
                        text.contains("log-") && text.contains("add it again"),
                        "{text}"
                    );
                }
            }
        }
    }
    refused
}

#[test]
fn a_log_with_any_flipped_bit_is_refused_or_whole() {
    let flip = |bytes: &mut Vec<u8>, bit: usize| bytes[bit / 8] ^= 1 << (bit % 8);
    assert!(refused(|length| length * 8, flip) > 4_000);
}

#[test]
fn a_log_that_is_cut_at_any_byte_is_refused() {
    let cut = |bytes: &mut Vec<u8>, length: usize| bytes.truncate(length);
    let bytes: usize = written().names().len() * 512;
    assert_eq!(refused(|length| length, cut), bytes);
}

#[test]
fn a_log_that_lost_any_block_is_refused_or_whole() {
    let lose = |bytes: &mut Vec<u8>, block: usize| {
        bytes[block * BLOCK..(block + 1) * BLOCK].fill(0);
    };
    assert!(refused(|length| length / BLOCK, lose) > 10);
}

#[test]
fn a_log_whose_older_segments_lost_their_ends_is_refused() {
    let written = written();
    let names = written.names();
    for name in &names[..names.len() - 1] {
        for block in 0..6 {
            let disk = written.copy();
            disk.tamper(name, |bytes| bytes[block * BLOCK..].fill(0));
            let error = open(&disk).expect_err("a part is gone");
            assert_matches!(error, DiskError::Damaged { .. });
        }
    }
}

#[test]
fn a_log_without_one_of_its_files_is_refused() {
    let written = written();
    for name in written.names() {
        let disk = written.copy();
        disk.forget(&name);
        let error = open(&disk).expect_err("a part is gone");
        assert_matches!(error, DiskError::Missing { .. });
    }
}

#[test]
fn the_log_of_another_disk_is_refused() {
    let identity = Identity {
        disk: DiskId(8),
        cluster: None,
    };
    let opened = Wal::open(Arc::new(written()), &identity, None, SEGMENT_BYTES);
    assert_matches!(opened, Err(DiskError::Damaged { .. }));
}

#[test]
fn a_member_without_a_log_or_a_snapshot_is_refused() {
    let mut identity = Identity {
        disk: DiskId(7),
        cluster: Some(Bytes::from_static(b"a cluster")),
    };
    let opened = Wal::open(
        Arc::new(SimulatedDisk::default()),
        &identity,
        None,
        SEGMENT_BYTES,
    );
    assert_matches!(opened, Err(DiskError::Missing { .. }), "no log");
    identity.cluster = None;
    let opened = Wal::open(Arc::new(written()), &identity, None, SEGMENT_BYTES);
    assert_matches!(opened, Err(DiskError::Missing { .. }), "no snapshot");
}
