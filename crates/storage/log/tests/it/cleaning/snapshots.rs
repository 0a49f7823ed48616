//! Producer snapshots that are older than a compaction.

use milena_base::Offset;
use milena_log::Log;
use milena_log::names::FileKind;

use super::rules::{dump, end_txn, new_log, put, put_as_producer, roll};
use super::{clean, cleaner};
use crate::harness::*;

/// The snapshot at offset 3 has a transaction from offset 1 on, which is still open. The first segment is too large to
/// be merged with the next one.
fn with_open_txn() -> (LogFixture, Log) {
    let (fixture, mut log) = new_log();
    put(&mut log, &[("large", &"x".repeat(1_700))]);
    put_as_producer(&mut log, 7, 0, true, &[("a", "1")]);
    put_as_producer(&mut log, 7, 1, true, &[("b", "1")]);
    roll(&mut log);
    put(&mut log, &[("other", &"x".repeat(500))]);
    (fixture, log)
}

fn clean_at(log: &mut Log, times: &[i64]) {
    let mut cleaned_to = None;
    for now in times {
        cleaned_to = Some(clean(log, cleaned_to, *now, &cleaner()).unwrap().0);
    }
}

/// Ends the transaction at offset 4, overwrites these keys, and cleans until nothing more is removed.
fn after_compaction(commit: bool, overwritten: &[(&str, &str)]) -> (LogFixture, Log) {
    let (fixture, mut log) = with_open_txn();
    end_txn(&mut log, 7, commit);
    put(&mut log, overwritten);
    roll(&mut log);
    for _ in 0..2 {
        log.expire_producers(at(1 << 40).wall);
    }
    clean_at(&mut log, &[2_000, 4_000, 6_000]);
    (fixture, log)
}

fn without_txn(commit: bool) -> (LogFixture, Log) {
    let (fixture, log) = after_compaction(commit, &[("a", "2"), ("b", "2")]);
    assert_eq!(dump(&log).len(), 3);
    (fixture, log)
}

fn first_open(log: &mut Log) -> Option<i64> {
    log.on_high_watermark(log.log_end());
    log.reader().first_unstable_offset().map(|offset| offset.0)
}

fn first_open_after_crash(fixture: &LogFixture, log: Log) -> Option<i64> {
    drop(log);
    let (mut log, _) = fixture.open_after_crash(Offset(5), Offset::ZERO);
    first_open(&mut log)
}

#[test]
fn a_recovery_does_not_reopen_a_compacted_transaction() {
    for commit in [true, false] {
        let (fixture, log) = without_txn(commit);
        assert_eq!(first_open_after_crash(&fixture, log), None);
    }
}

#[test]
fn a_truncation_does_not_reopen_a_compacted_transaction() {
    let (_fixture, mut log) = without_txn(true);
    log.truncate_to(Offset(5), at(7_000)).unwrap();
    assert_eq!(first_open(&mut log), None);
}

#[test]
fn a_rebuilt_index_does_not_reopen_a_compacted_transaction() {
    let (fixture, log) = without_txn(true);
    log.close_cleanly(at(7_000)).unwrap();
    std::fs::remove_file(FileKind::OffsetIndex.path(&fixture.dir(), Offset(3))).unwrap();
    assert_eq!(first_open(&mut fixture.open_new()), None);
}

#[test]
fn a_transaction_that_an_earlier_release_has_reopened_ends_at_the_next_start() {
    let (fixture, log) = without_txn(true);
    log.close_cleanly(at(7_000)).unwrap();
    let snapshot = |offset| FileKind::ProducerSnapshot.path(&fixture.dir(), Offset(offset));
    std::fs::copy(snapshot(3), snapshot(7)).unwrap();
    assert_eq!(first_open(&mut fixture.open_new()), None);
}

#[test]
fn a_transaction_with_a_remaining_batch_and_no_marker_stays_open() {
    let (fixture, log) = with_open_txn();
    assert_eq!(first_open_after_crash(&fixture, log), Some(1));

    let (_fixture, mut log) = after_compaction(true, &[("a", "2")]);
    log.truncate_to(Offset(4), at(7_000)).unwrap();
    assert_eq!(first_open(&mut log), Some(1));
}

#[test]
fn a_transaction_whose_first_segment_is_deleted_ends_only_if_compaction_has_passed_it() {
    for is_committed in [true, false] {
        let (fixture, mut log) = with_open_txn();
        roll(&mut log);
        put(&mut log, &[("later", &"x".repeat(1_700))]);
        if is_committed {
            end_txn(&mut log, 7, true);
        }
        put(&mut log, &[("a", "2")]);
        roll(&mut log);
        log.close_cleanly(at(1_000)).unwrap();
        std::fs::remove_file(FileKind::Log.path(&fixture.dir(), Offset::ZERO)).unwrap();

        let mut log = fixture.open_new();
        if is_committed {
            clean_at(&mut log, &[2_000, 4_000]);
        }
        assert_eq!(dump(&log).len(), 3);
        assert_eq!(
            first_open_after_crash(&fixture, log),
            (!is_committed).then_some(3)
        );
    }
}
