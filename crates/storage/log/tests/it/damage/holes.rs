//! Reads and compaction at a segment that is cut or missing.

use std::assert_matches;

use milena_log::CleanError;

use super::*;
use crate::cleaning::{clean, cleaner};

/// The first offset that a read returns, or the hole at which it fails.
fn read_from(
    log: &mut Log,
    offset: i64,
    is_other_in_sync: bool,
) -> Result<i64, (DamageKind, Range<i64>)> {
    log.set_other_replica_in_sync(is_other_in_sync);
    match log.reader().read(Offset(offset), 1, Offset::MAX, true) {
        Err(ReadError::Damaged(hole)) => Err(summary(&hole)),
        slice => Ok(slice.unwrap().first_offset.0),
    }
}

#[test]
fn a_cut_at_any_position_is_a_hole_until_the_operator_accepts_it() {
    for length in 0..=2 * batch_bytes() {
        let stopped = Stopped::new();
        stopped.edit(FileKind::Log, 10, |file| file.truncate(length));
        let first = 10 + 2 * (length / batch_bytes()) as i64;
        let kind = match length % batch_bytes() {
            0 => DamageKind::MissingRecords,
            _ => DamageKind::PartialBatch,
        };

        let mut log = stopped.open();
        for offset in [first, 19] {
            assert_eq!(read_from(&mut log, offset, true), Err((kind, first..20)));
            assert_eq!(read_from(&mut log, offset, false), Ok(20));
        }
        assert_eq!(read_from(&mut log, first - 2, true), Ok(first - 2));
        assert_eq!(summary(&findings(&log.reader(), 50)[0]), (kind, first..20));

        // These are the steps in the manual.
        stopped.remove_gap_marker();
        stopped.remove(FileKind::OffsetIndex, 10);
        let mut log = stopped.open();
        assert_eq!(read_from(&mut log, first, true), Ok(20));
        assert_sound(&log.reader(), "accepted");
    }
}

#[test]
fn the_rebuild_of_an_index_does_not_hide_damage_below_the_gap_marker() {
    for call in 1..60 {
        let stopped = Stopped::new();
        let marker = |upto| stopped.path(FileKind::TxnIndex, i64::MAX - upto);
        stopped.0.disk.rename(&marker(0), &marker(20)).unwrap();
        stopped.edit(FileKind::Log, 10, |file| file[2 * batch_bytes() - 1] ^= 1);
        stopped.remove(FileKind::OffsetIndex, 10);

        stopped.1.crash_at(call);
        drop(stopped.0.try_open(OpenHints::NEW));
        stopped.1.disarm();
        stopped.1.kill();

        // If the crash has prevented the cut, the scan finds the damaged batch.
        let found = findings(&stopped.open().reader(), 50);
        let offsets = found.last().map(|damage| summary(damage).1);
        assert_eq!(offsets, Some(12..20), "call {call}");
    }
}

#[test]
fn compaction_does_not_hide_a_missing_segment() {
    let mut stopped = Stopped::new();
    stopped.0.options.cleanup.compact = true;
    stopped.remove(FileKind::Log, 10);

    let mut log = stopped.open();
    let cleaned = clean(&mut log, None, START, &cleaner());
    assert_matches!(cleaned, Err(CleanError::Uncleanable(_)));
    assert_eq!(
        read_from(&mut log, 10, true),
        Err((DamageKind::MissingRecords, 10..20))
    );
}

#[test]
fn a_segment_that_is_closed_after_a_truncation_into_a_gap_has_no_hole() {
    let mut log = Stopped::new().open();
    let mut after_gap = batch(2, 20, START);
    after_gap.stamp(Offset(40), milena_base::Epoch(0), None);
    log.append_as_follower(&[after_gap], at(START)).unwrap();
    log.truncate_to(Offset(35), at(START)).unwrap();
    roll(&mut log);
    append(&mut log, batch(2, 20, START));

    assert_eq!(read_from(&mut log, 30, true), Ok(35));
    assert_sound(&log.reader(), "truncated");
}
