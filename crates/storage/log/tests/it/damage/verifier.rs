//! What the verifier finds in a segment and its indexes.

use std::assert_matches;

use milena_log::AppendOrigin;
use milena_testkit::layout::{self, low_byte, offset_index, time_index, txn_index};

use super::*;

pub(super) fn summaries(stopped: &Stopped) -> Vec<(DamageKind, Range<i64>)> {
    findings(&stopped.open().reader(), 100)
        .iter()
        .map(summary)
        .collect()
}

/// Reads batches as a backup does.
pub(super) fn copy(reader: &LogReader, offsets: Range<i64>) -> Result<Vec<u8>, ReadError> {
    let mut scan = reader.scan_batches(Offset(offsets.start)..Offset(offsets.end))?;
    let mut copied = Vec::new();
    while let Some(bytes) = scan.step(50)? {
        copied.extend(bytes);
    }
    scan.finish().map(|_| copied)
}

#[test]
fn a_flipped_bit_in_any_byte_of_a_segment_is_found_in_steps_of_any_size() {
    let stopped = Stopped::new();
    for position in 0..5 * batch_bytes() {
        let step_bytes = 1 + position as u32 % 130;
        assert_eq!(findings(&stopped.open().reader(), step_bytes), []);

        let flip = |file: &mut Vec<u8>| file[position] ^= 1 << (position % 8);
        stopped.edit(FileKind::Log, 10, flip);
        let reader = stopped.open().reader();
        let found = findings(&reader, step_bytes);
        let offset = Offset(10 + 2 * (position / batch_bytes()) as i64);
        assert_eq!(found.len(), 1, "position {position}");
        assert_eq!(found[0].file, stopped.path(FileKind::Log, 10));
        assert!(found[0].offsets.contains(&offset), "{found:?}");
        assert!(copy(&reader, 10..20).is_err(), "position {position}");
        stopped.edit(FileKind::Log, 10, flip);
    }
}

#[test]
fn each_field_of_a_header_has_its_kind_of_finding() {
    for (position, kind) in [
        (low_byte(layout::BASE_OFFSET), DamageKind::OffsetOrder),
        (layout::LENGTH.start, DamageKind::PartialBatch),
        (low_byte(layout::LEADER_EPOCH), DamageKind::LeaderEpoch),
        (layout::MAGIC, DamageKind::InvalidHeader),
        (layout::RECORDS + 9, DamageKind::Checksum),
    ] {
        let stopped = Stopped::new();
        stopped.edit(FileKind::Log, 10, |file| file[position] ^= 4);
        assert_eq!(summaries(&stopped), [(kind, 10..20)]);
    }
}

#[test]
fn a_scan_returns_only_the_requested_batches() {
    let reader = Stopped::new().open().reader();
    let slice = reader.read(Offset(15), u32::MAX, Offset(18), true).unwrap();
    assert_eq!(
        copy(&reader, 15..18).unwrap(),
        slice.file.unwrap().read().unwrap()
    );
}

#[test]
fn a_hole_fails_only_the_scans_that_reach_into_it() {
    for partial_bytes in [0, 70] {
        let stopped = Stopped::new();
        stopped.edit(FileKind::Log, 10, |file| {
            file.truncate(2 * batch_bytes() + partial_bytes)
        });
        let reader = stopped.open().reader();
        assert_eq!(copy(&reader, 10..14).unwrap().len(), 2 * batch_bytes());
        for offsets in [10..15, 14..30] {
            assert_matches!(copy(&reader, offsets), Err(ReadError::Damaged(_)));
        }
    }
}

#[test]
fn a_truncation_during_a_scan_is_no_finding() {
    let mut log = Stopped::new().open();
    let mut scan = log.reader().scan_segment(Offset(10)).unwrap().unwrap();
    scan.step(10).unwrap();
    log.truncate_to(Offset(12), at(START)).unwrap();
    assert_matches!(scan.step(1_000), Err(ReadError::OutOfRange));
}

#[test]
fn the_index_shows_an_emptied_segment_although_gaps_are_allowed() {
    let stopped = Stopped::new();
    stopped.remove_gap_marker();
    stopped.edit(FileKind::Log, 10, Vec::clear);
    assert_eq!(summaries(&stopped), [(DamageKind::MissingRecords, 10..20)]);
}

#[test]
fn wrong_offset_and_time_indexes_are_found() {
    let stopped = Stopped::new();
    stopped.edit(FileKind::OffsetIndex, 0, |index| {
        index[low_byte(offset_index::POSITION)] ^= 1
    });
    stopped.edit(FileKind::TimeIndex, 10, |index| {
        index.truncate(time_index::ENTRY_BYTES)
    });
    stopped.edit(FileKind::TimeIndex, 20, |index| {
        index[low_byte(time_index::TIMESTAMP) - 2] ^= 8
    });
    let expected = [
        (DamageKind::OffsetIndex, 0..10),
        (DamageKind::TimeIndex, 10..20),
        (DamageKind::TimeIndex, 20..30),
    ];
    assert_eq!(summaries(&stopped), expected);
}

/// Segment 0 has a committed and an aborted transaction, and the record of one whose abort marker is in segment 5.
pub(super) fn with_transactions() -> Stopped {
    Stopped::after(|log| {
        for sequence in 0..3 {
            append(log, producer_batch(1, 0, sequence, 1, true));
            if sequence == 2 {
                roll(log);
            }
            try_append(
                log,
                marker(1, 0, sequence == 0),
                0,
                AppendOrigin::Coordinator,
            )
            .unwrap();
        }
        // This transaction has no record, and therefore no entry.
        try_append(log, marker(2, 0, false), 0, AppendOrigin::Coordinator).unwrap();
        roll(log);
    })
}

#[test]
fn each_aborted_transaction_needs_its_entry() {
    assert_eq!(summaries(&with_transactions()), []);
    for (base, offsets) in [(0, 2..5), (5, 4..7)] {
        let stopped = with_transactions();
        stopped.remove(FileKind::TxnIndex, base);
        let expected = [(DamageKind::TxnIndex, offsets)];
        assert_eq!(summaries(&stopped), expected);
        stopped.remove_gap_marker();
        assert_eq!(summaries(&stopped), expected);

        // The manual recommends this to rebuild all indexes of a segment.
        stopped.remove(FileKind::OffsetIndex, base);
        assert_eq!(summaries(&stopped), []);
    }

    // The first offset changes in both directions.
    for (field, bit) in [
        (txn_index::VERSION, 1),
        (txn_index::PRODUCER_ID, 1),
        (txn_index::FIRST_OFFSET, 1),
        (txn_index::FIRST_OFFSET, 2),
        (txn_index::LAST_OFFSET, 1),
    ] {
        let position = low_byte(field);
        let stopped = with_transactions();
        stopped.edit(FileKind::TxnIndex, 0, |index| index[position] ^= bit);
        assert_eq!(summaries(&stopped), [(DamageKind::TxnIndex, 2..5)]);
    }
}
