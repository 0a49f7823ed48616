//! Transaction indexes that contradict the markers.

use std::assert_matches;

use milena_base::Offset;
use milena_log::names::FileKind;
use milena_log::{CleanError, CleanerOptions, DamageKind, Log};

use super::rules::{dump, end_txn, new_log, put, put_as_producer, roll};
use super::{clean, cleaner};
use crate::harness::*;

/// Removes a file, and the abort flag with a transaction index, as in a directory of Apache Kafka.
fn remove_unnoticed(fixture: &LogFixture, kind: FileKind, base: i64) {
    let path = kind.path(&fixture.dir(), Offset(base));
    if kind == FileKind::TxnIndex {
        std::fs::remove_file(path.with_extension("aborts")).unwrap();
    }
    std::fs::remove_file(path).unwrap();
}

/// Restarts the log without these files of the segment at `base`.
fn lose(fixture: &LogFixture, log: Log, kinds: &[FileKind], base: i64) -> Log {
    log.close_cleanly(at(1_000)).unwrap();
    for kind in kinds {
        remove_unnoticed(fixture, *kind, base);
    }
    fixture.open_new()
}

/// Expects a cleaning that removes nothing, and runs the checks that it has requested.
fn fail_and_check(log: &mut Log, cleaned_to: Option<Offset>, options: &CleanerOptions) {
    let before = dump(log);
    let result = clean(log, cleaned_to, 2_000, options);
    assert_matches!(result, Err(CleanError::Uncleanable(_)));
    assert_eq!(dump(log), before);

    // The first check of an active segment only closes it.
    for _ in 0..2 {
        for base in log.reader().suspect_segments() {
            let mut check = log.reader().check_segment(base);
            while !check.is_complete() {
                check.step(1_000);
            }
            log.finish_check(check, at(2_000)).unwrap();
        }
    }
}

fn assert_keeps_committed_value(log: &mut Log) {
    assert_eq!(log.reader().findings(), []);
    clean(log, None, 2_000, &cleaner()).unwrap();
    let batches = dump(log).join(", ");
    assert!(
        batches.contains("a=committed") && !batches.contains("aborted"),
        "{batches}"
    );
}

/// The marker is at offset 3, in the active segment.
fn with_abort(rolls_before_marker: bool) -> (LogFixture, Log) {
    let (fixture, mut log) = new_log();
    put(&mut log, &[("a", "committed")]);
    put_as_producer(&mut log, 7, 0, true, &[("a", "aborted"), ("b", "aborted")]);
    if rolls_before_marker {
        roll(&mut log);
    }
    end_txn(&mut log, 7, false);
    (fixture, log)
}

fn flags(fixture: &LogFixture) -> Vec<String> {
    let names = fixture.file_names().into_iter();
    names.filter(|it| it.ends_with(".aborts")).collect()
}

#[test]
fn a_start_rebuilds_an_index_that_has_vanished() {
    for (is_closed, is_cleaned, is_crash) in [
        (false, false, false),
        (false, false, true),
        (true, false, true),
        (true, true, false),
    ] {
        let (fixture, mut log) = with_abort(true);
        if is_closed {
            roll(&mut log);
        }
        if is_cleaned {
            clean(&mut log, None, 2_000, &cleaner()).unwrap();
        }
        let aborted = |log: &Log| {
            log.reader()
                .aborted_transactions(Offset(0), Offset(4))
                .unwrap()
        };
        let before = aborted(&log);
        log.close_cleanly(at(2_000)).unwrap();

        let [flag] = &flags(&fixture)[..] else {
            panic!("{:?}", fixture.file_names());
        };
        std::fs::remove_file(fixture.dir().join(flag).with_extension("txnindex")).unwrap();
        let log = if is_crash {
            fixture.open_after_crash(Offset(4), Offset::ZERO).0
        } else {
            fixture.open_new()
        };
        assert_eq!((before.len(), aborted(&log)), (1, before));
    }
}

#[test]
fn exactly_the_segments_with_an_index_have_a_mark() {
    let (fixture, log) = with_abort(true);
    let expected = ["00000000000000000003.aborts"];
    assert_eq!(flags(&fixture), expected);
    log.close_cleanly(at(1_000)).unwrap();

    // Apache Kafka leaves wrong flags behind, and creates none.
    let flag = fixture.dir().join(expected[0]);
    std::fs::rename(&flag, flag.with_file_name("00000000000000000000.aborts")).unwrap();
    let mut log = fixture.open_new();
    assert_eq!(flags(&fixture), expected);

    log.truncate_to(Offset(3), at(1_000)).unwrap();
    assert_eq!(flags(&fixture), [""; 0]);
    end_txn(&mut log, 7, false);
    log.truncate_fully_and_start_at(Offset(9), at(1_000))
        .unwrap();
    assert_eq!(flags(&fixture), [""; 0]);
}

#[test]
fn a_lost_index_is_rebuilt_before_anything_is_removed() {
    // The small map is full before the marker.
    for dedupe_buffer_bytes in [1 << 16, 24 * 3] {
        let (fixture, mut log) = new_log();
        put(&mut log, &[("a", "committed")]);
        put_as_producer(
            &mut log,
            7,
            0,
            true,
            &["a", "b", "c", "d"].map(|key| (key, "aborted")),
        );
        // No group has both segments, so the second pass would find the marker too late.
        put(&mut log, &[("large", &"x".repeat(1_820))]);
        end_txn(&mut log, 7, false);
        roll(&mut log);

        let mut log = lose(&fixture, log, &[FileKind::TxnIndex], 5);
        let options = CleanerOptions {
            dedupe_buffer_bytes,
            ..cleaner()
        };
        fail_and_check(&mut log, None, &options);
        assert_keeps_committed_value(&mut log);
    }
}

#[test]
fn a_marker_beyond_the_cleaned_range_is_checked() {
    let (fixture, log) = with_abort(true);
    let mut log = lose(&fixture, log, &[FileKind::TxnIndex], 3);
    fail_and_check(&mut log, None, &cleaner());
    assert_keeps_committed_value(&mut log);
}

#[test]
fn an_index_that_cannot_be_rebuilt_is_confirmed_as_damaged() {
    let (fixture, log) = with_abort(true);
    let mut log = lose(
        &fixture,
        log,
        &[FileKind::TxnIndex, FileKind::ProducerSnapshot],
        3,
    );
    fail_and_check(&mut log, None, &cleaner());
    assert_eq!(log.reader().confirmed_damage(), [DamageKind::TxnIndex]);

    // A start rebuilds all indexes of a segment that lacks its offset index.
    let mut log = lose(&fixture, log, &[FileKind::OffsetIndex], 3);
    assert_keeps_committed_value(&mut log);
}

#[test]
fn an_empty_snapshot_does_not_excuse_a_lost_index() {
    let lose_with_snapshots = |fixture: &LogFixture, log: Log, kind: FileKind| {
        log.close_cleanly(at(1_000)).unwrap();
        let snapshot = FileKind::ProducerSnapshot;
        for (kind, base) in [(kind, 3), (snapshot, 3), (snapshot, 4)] {
            remove_unnoticed(fixture, kind, base);
        }
        fixture.open_new()
    };

    // A start that finds no snapshot writes empty ones.
    let (fixture, log) = with_abort(true);
    let mut log = lose_with_snapshots(&fixture, log, FileKind::TxnIndex);
    fail_and_check(&mut log, None, &cleaner());
    assert_eq!(log.reader().confirmed_damage(), [DamageKind::TxnIndex]);

    let mut log = lose_with_snapshots(&fixture, log, FileKind::OffsetIndex);
    assert_keeps_committed_value(&mut log);
}

#[test]
fn an_entry_that_begins_too_early_removes_no_committed_record() {
    for cleaned_to in [None, Some(Offset(2))] {
        let (fixture, mut log) = new_log();
        put_as_producer(&mut log, 7, 0, true, &[("a", "committed")]);
        end_txn(&mut log, 7, true);
        roll(&mut log);
        put_as_producer(&mut log, 7, 1, true, &[("a", "aborted")]);
        end_txn(&mut log, 7, false);
        roll(&mut log);

        // The first offset follows the version and the producer id.
        let path = FileKind::TxnIndex.path(&fixture.dir(), Offset(2));
        let mut entry = std::fs::read(&path).unwrap();
        entry[10..18].fill(0);
        std::fs::write(path, entry).unwrap();

        fail_and_check(&mut log, cleaned_to, &cleaner());
        assert_keeps_committed_value(&mut log);
    }
}

#[test]
fn an_emptied_batch_keeps_its_abort_marker_without_an_index() {
    let (fixture, mut log) = with_abort(false);
    roll(&mut log);
    clean(&mut log, None, 2_000, &cleaner()).unwrap();
    let mut log = lose(&fixture, log, &[FileKind::TxnIndex], 0);
    for now in [4_000, 6_000] {
        clean(&mut log, Some(Offset(4)), now, &cleaner()).unwrap();
    }
    assert_eq!(dump(&log), ["0..0 a=committed@0", "1..2", "3..3 abort"]);
}
