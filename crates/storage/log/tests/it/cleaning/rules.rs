//! Kafka's rules of compaction, one by one.

use std::assert_matches;
use std::io::ErrorKind;

use milena_base::{Epoch, Offset, Timestamp};
use milena_disk::{Op, SimDisk};
use milena_log::{
    AppendOrigin, CleanError, CleanStep, CleanerOptions, Cleaning, DeletionRequest, Log,
    LogOptions, OpenHints,
};
use milena_records::{
    Batch, BatchBuilder, BatchHeader, Compression, HEADER_BYTES, Limits, NewRecord, ValidBatch,
    batches, check_replicated,
};
use milena_testkit::layout;

use super::{clean, clean_holding, cleaner, compacted};
use crate::harness::*;

/// A batch with these keys and values. The value `-` stands for a tombstone.
pub(super) fn keyed(builder: BatchBuilder, records: &[(&str, &str)], timestamp: i64) -> ValidBatch {
    let mut builder = builder;
    for (key, value) in records {
        let record = NewRecord {
            timestamp: Timestamp(timestamp),
            key: Some(key.as_bytes()),
            value: (*value != "-").then_some(value.as_bytes()),
            headers: &[],
        };
        builder.append(record).expect("it fits");
    }
    builder.build()
}

pub(super) fn put(log: &mut Log, records: &[(&str, &str)]) {
    append(
        log,
        keyed(BatchBuilder::new(Compression::None), records, 500),
    );
}

pub(super) fn put_as_producer(
    log: &mut Log,
    id: i64,
    sequence: i32,
    txn: bool,
    records: &[(&str, &str)],
) {
    let builder = BatchBuilder::new(Compression::None)
        .producer(id, 0, sequence)
        .transactional(txn);
    append(log, keyed(builder, records, 500));
}

pub(super) fn end_txn(log: &mut Log, id: i64, commit: bool) {
    try_append(log, marker(id, 0, commit), 0, AppendOrigin::Coordinator).expect("a marker");
}

pub(super) fn roll(log: &mut Log) {
    log.roll(at(1_000)).expect("it rolls");
}

pub(super) fn all_batches(log: &Log) -> Vec<Batch> {
    let reader = log.reader();
    let mut found = Vec::new();
    let mut offset = log.log_start();
    while offset < log.log_end() {
        let slice = reader
            .read(offset, 1, log.log_end(), true)
            .expect("in range");
        let Some(file) = slice.file else { break };
        let bytes = file.read().expect("readable");
        for batch in batches(bytes.into()) {
            let batch = batch.expect("a batch");
            offset = batch.header().next_offset();
            found.push(batch);
        }
    }
    found
}

/// All batches as `base..last key=value@offset …`, and markers as `commit` or `abort`.
pub(super) fn dump(log: &Log) -> Vec<String> {
    let text = |bytes: Option<bytes::Bytes>| match bytes {
        Some(bytes) => String::from_utf8_lossy(&bytes).into_owned(),
        None => "-".into(),
    };
    let show = |batch: Batch| {
        let header = batch.header();
        let mut line = format!("{}..{}", header.base_offset(), header.last_offset());
        if header.delete_horizon().is_some() {
            line += " horizon";
        }
        for record in batch.records(Limits::default()) {
            let record = record.expect("a record");
            line += &match (header.is_control(), record.key.as_deref()) {
                (true, Some([.., 1])) => " commit".into(),
                (true, _) => " abort".into(),
                _ => format!(
                    " {}={}@{}",
                    text(record.key),
                    text(record.value),
                    record.offset
                ),
            };
        }
        line
    };
    all_batches(log).into_iter().map(show).collect()
}

pub(super) fn new_log() -> (LogFixture, Log) {
    let fixture = LogFixture::new(compacted());
    let log = fixture.open_new();
    (fixture, log)
}

#[test]
fn the_newest_record_of_each_key_keeps_its_offset() {
    let (fixture, mut log) = new_log();
    put(&mut log, &[("a", "1"), ("b", "1"), ("c", "1")]);
    put(&mut log, &[("a", "2")]);
    roll(&mut log);
    put(&mut log, &[("b", "2")]);
    roll(&mut log);
    put(&mut log, &[("c", "2")]);
    let (to, stats) = clean(&mut log, None, 2_000, &cleaner()).expect("it is cleaned");
    // The active segment is not cleaned, and its records do not count.
    assert_eq!(to, Offset(5));
    assert_eq!(
        dump(&log),
        ["0..2 c=1@2", "3..3 a=2@3", "4..4 b=2@4", "5..5 c=2@5"]
    );
    assert_eq!(
        (stats.records_read, stats.records_kept, stats.keys),
        (5, 3, 3)
    );
    assert_eq!((stats.segments_before, stats.segments_after), (2, 1));
    assert_eq!(log.reader().segment_count(), 2);
    let names = fixture.file_names();
    let count_files = |suffix: &str| names.iter().filter(|n| n.ends_with(suffix)).count();
    assert_eq!(
        (
            count_files(".cleaned"),
            count_files(".swap"),
            count_files(".log")
        ),
        (0, 0, 2)
    );
    // After a restart, the log is the same.
    let before = dump(&log);
    log.close_cleanly(at(2_000)).expect("it closes");
    assert_eq!(dump(&fixture.open(OpenHints::NEW).0), before);
}

#[test]
fn a_tombstone_stays_until_its_delete_horizon() {
    let (_fixture, mut log) = new_log();
    put(&mut log, &[("a", "1"), ("b", "1")]);
    put(&mut log, &[("a", "-")]);
    roll(&mut log);
    put(&mut log, &[("x", "1")]);
    let (to, _) = clean(&mut log, None, 2_000, &cleaner()).expect("it is cleaned");
    assert_eq!(dump(&log)[..2], ["0..1 b=1@1", "2..2 horizon a=-@2"]);
    // After `delete.retention.ms`, with new dirty records.
    roll(&mut log);
    put(&mut log, &[("x", "2")]);
    let (to, _) = clean(&mut log, Some(to), 2_999, &cleaner()).expect("it is cleaned");
    assert_eq!(dump(&log)[..2], ["0..1 b=1@1", "2..2 horizon a=-@2"]);
    roll(&mut log);
    put(&mut log, &[("x", "3")]);
    clean(&mut log, Some(to), 3_000, &cleaner()).expect("it is cleaned");
    assert_eq!(dump(&log), ["0..1 b=1@1", "4..4 x=2@4", "5..5 x=3@5"]);
}

#[test]
fn held_tombstones_and_markers_are_removed_without_new_records_once_they_are_released() {
    let (_fixture, mut log) = new_log();
    put(&mut log, &[("a", "-")]);
    put(&mut log, &[("b", "-")]);
    put_as_producer(&mut log, 1, 0, true, &[("c", "aborted")]);
    end_txn(&mut log, 1, false);
    roll(&mut log);
    put_as_producer(&mut log, 1, 1, true, &[("x", "1")]);
    let (to, _) = clean(&mut log, None, 2_000, &cleaner()).expect("it is cleaned");
    // The marker's time begins with the cleaning after the one that removed its records.
    clean(&mut log, Some(to), 2_000, &cleaner()).expect("it is cleaned");
    // The offset from which they are held, and the numbers of held and of remaining records.
    for (held_from, expected) in [(0, 3), (1, 2), (3, 1), (4, 0)] {
        let cleaned = clean_holding(&mut log, Some(to), 9_000, &cleaner(), Offset(held_from));
        let (end, stats) = cleaned.expect("it is cleaned");
        assert_eq!(
            (end, stats.held, stats.records_kept),
            (to, expected, expected)
        );
    }
}

#[test]
fn an_emptied_batch_does_not_hide_the_record_with_the_largest_timestamp() {
    let (_fixture, mut log) = new_log();
    let builder = || BatchBuilder::new(Compression::None);
    put(&mut log, &[("b", "1")]);
    append(
        &mut log,
        keyed(builder().producer(1, 0, 0), &[("a", "1")], 900),
    );
    put(&mut log, &[("a", "2")]);
    roll(&mut log);
    put(&mut log, &[("x", "1")]);
    clean(&mut log, None, 2_000, &cleaner()).expect("it is cleaned");
    assert_eq!(dump(&log)[1], "1..1");

    let newest = |log: &Log| {
        let found = log.reader().max_timestamp().expect("it is read");
        found.map(|found| (found.timestamp, found.offset))
    };
    assert_eq!(newest(&log), Some((Timestamp(500), Offset(0))));
    append(&mut log, keyed(builder(), &[("y", "1")], 600));
    assert_eq!(newest(&log), Some((Timestamp(600), Offset(4))));
}

#[test]
fn a_crash_that_undoes_a_deletion_brings_no_aborted_record_back() {
    let (fixture, mut log) = new_log();
    put_as_producer(&mut log, 1, 0, true, &[("a", "aborted")]);
    end_txn(&mut log, 1, false);
    put(&mut log, &[("b", "1")]);
    roll(&mut log);
    put(&mut log, &[("x", "1")]);
    log.advance_log_start(&DeletionRequest(Offset(2)));
    clean(&mut log, None, 2_000, &cleaner()).expect("it is cleaned");
    drop(log);
    // The checkpoint still has the old log start offset.
    let (log, _) = fixture.open_after_crash(Offset(3), Offset::ZERO);
    assert_eq!(
        dump(&log),
        ["0..0", "1..1 abort", "2..2 b=1@2", "3..3 x=1@3"]
    );
}

#[test]
fn aborted_records_are_removed_at_once_and_their_markers_after_a_delay() {
    let (_fixture, mut log) = new_log();
    put_as_producer(&mut log, 1, 0, true, &[("a", "aborted")]);
    put_as_producer(&mut log, 2, 0, true, &[("b", "committed")]);
    end_txn(&mut log, 1, false);
    end_txn(&mut log, 2, true);
    put_as_producer(&mut log, 1, 1, true, &[("z", "1")]);
    put_as_producer(&mut log, 2, 1, true, &[("z", "1")]);
    end_txn(&mut log, 1, true);
    end_txn(&mut log, 2, true);
    roll(&mut log);
    put(&mut log, &[("x", "1")]);
    let (mut to, _) = clean(&mut log, None, 2_000, &cleaner()).expect("it is cleaned");
    let first = [
        "1..1 b=committed@1",
        "2..2 abort",
        "3..3 commit",
        // An empty batch keeps the last sequence number of producer 1. A newer record has replaced its record.
        "4..4",
        "5..5 z=1@5",
        "6..6 commit",
        "7..7 commit",
        "8..8 x=1@8",
    ];
    assert_eq!(dump(&log), first);
    let aborted = |log: &Log| {
        let found = log.reader().aborted_transactions(Offset(0), Offset(9));
        found.expect("the index is read").len()
    };
    assert_eq!(aborted(&log), 1);
    // The time of a marker begins when no batch of its transaction is left. It is 1,000 ms.
    for (now, expected) in [(2_500, Some("2..2 horizon abort")), (3_500, None)] {
        roll(&mut log);
        put(&mut log, &[("x", "1")]);
        (to, _) = clean(&mut log, Some(to), now, &cleaner()).expect("it is cleaned");
        let lines = dump(&log);
        let marker = lines.iter().find(|line| line.contains("abort"));
        assert_eq!(marker.map(String::as_str), expected, "at {now}");
        assert_eq!(aborted(&log), 0);
        // A marker stays as long as there is a batch of its transaction.
        assert!(dump(&log).iter().any(|line| line.starts_with("3..3")));
    }
}

#[test]
fn an_open_transaction_holds_back_the_cleaner() {
    let (_fixture, mut log) = new_log();
    put(&mut log, &[("a", "1")]);
    roll(&mut log);
    put(&mut log, &[("a", "2")]);
    put_as_producer(&mut log, 1, 0, true, &[("a", "3")]);
    roll(&mut log);
    put(&mut log, &[("a", "4")]);
    roll(&mut log);
    let (to, _) = clean(&mut log, None, 2_000, &cleaner()).expect("it is cleaned");
    assert_eq!(
        to,
        Offset(1),
        "the segment with the undecided one is not cleaned"
    );
    end_txn(&mut log, 1, true);
    roll(&mut log);
    let (to, _) = clean(&mut log, Some(to), 2_000, &cleaner()).expect("it is cleaned");
    assert_eq!(to, Offset(5));
    assert_eq!(dump(&log), ["2..2", "3..3 a=4@3", "4..4 commit"]);
}

#[test]
fn records_are_cleaned_only_when_committed_and_flushed() {
    let (_fixture, mut log) = new_log();
    for value in ["1", "2", "3"] {
        put(&mut log, &[("a", value)]);
        roll(&mut log);
    }
    let now = Timestamp(2_000);
    let unflushed = log
        .cleanable(None, Offset(3), now)
        .expect("it is looked at");
    assert_eq!(unflushed.first_uncleanable, Offset(0));
    log.flush(at(2_000).mono).expect("it is flushed");
    for (high_watermark, uncleanable) in [(0, 0), (1, 1), (2, 2), (3, 3)] {
        let found = log.cleanable(None, Offset(high_watermark), now);
        let found = found.expect("it is looked at");
        assert_eq!(found.first_uncleanable, Offset(uncleanable));
    }
}

#[test]
fn compaction_lags_and_the_dirty_ratio_decide_when_to_clean() {
    let (_fixture, mut log) = new_log();
    for timestamp in [1_000, 2_000, 3_000] {
        let builder = BatchBuilder::new(Compression::None);
        append(&mut log, keyed(builder, &[("a", "1")], timestamp));
        roll(&mut log);
    }
    log.flush(at(1_000).mono).expect("it is flushed");
    let mut find_cleanable = |change: &dyn Fn(&mut LogOptions), cleaned_to: i64, now: i64| {
        let mut options = compacted();
        change(&mut options);
        log.set_options(options);
        let found = log.cleanable(Some(Offset(cleaned_to)), Offset(3), Timestamp(now));
        found.expect("it is looked at")
    };
    let young = find_cleanable(&|o| o.min_compaction_lag_ms = 1_500, 0, 3_600);
    assert_eq!(
        young.first_uncleanable,
        Offset(2),
        "2,000 is old enough, 3,000 is not"
    );
    let late = find_cleanable(&|o| o.max_compaction_lag_ms = 1_500, 1, 3_600);
    assert_eq!(late.overdue_ms, 100, "of the record of 2,000");
    assert!(late.is_due(1.0) && !find_cleanable(&|_| (), 1, 3_600).is_due(1.0));
    let third = find_cleanable(&|_| (), 2, 3_600);
    assert!((third.dirty_ratio() - 1.0 / 3.0).abs() < 0.01);
    assert!(third.is_due(0.3) && !third.is_due(0.4));
    assert!(
        find_cleanable(&|_| (), 99, 3_600).is_reset,
        "no such offset: all is dirty"
    );
}

#[test]
fn a_full_offset_map_cleans_the_log_up_to_its_last_key() {
    let (_fixture, mut log) = new_log();
    for index in 0..20 {
        let key = format!("k{}", index % 10);
        put(&mut log, &[(&key, "1")]);
    }
    roll(&mut log);
    let tiny = CleanerOptions {
        dedupe_buffer_bytes: 24 * 4,
        dedupe_buffer_load_factor: 1.0,
        ..cleaner()
    };
    let (mut to, stats) = clean(&mut log, None, 2_000, &tiny).expect("it is cleaned");
    assert_eq!((to, stats.keys), (Offset(4), 4), "four keys fit");
    for _ in 0..4 {
        to = clean(&mut log, Some(to), 2_000, &tiny)
            .expect("it is cleaned")
            .0;
    }
    assert_eq!(to, Offset(20));
    assert_eq!(dump(&log).len(), 10);
    assert_eq!(dump(&log)[0], "10..10 k0=1@10");
}

#[test]
fn the_result_is_the_same_if_a_small_map_has_no_bits_for_later_offsets() {
    // Eight slots have bits for 64 offsets, which end within the third batch.
    for dedupe_buffer_bytes in [8 * 24, 1 << 16] {
        let (_fixture, mut log) = new_log();
        put(&mut log, &[("a", "1"); 30]);
        put(
            &mut log,
            &[[("b", "1"), ("c", "1")], [("a", "2"); 2]].concat(),
        );
        put(&mut log, &[[("d", "1"); 50], [("a", "3"); 50]].concat());
        put(&mut log, &[("e", "1"); 70]);
        put(&mut log, &[("b", "2"), ("e", "2")]);
        roll(&mut log);
        let options = CleanerOptions {
            dedupe_buffer_bytes,
            ..cleaner()
        };
        let (to, stats) = clean(&mut log, None, 2_000, &options).expect("it is cleaned");
        assert_eq!((to, stats.records_read), (Offset(206), 206));
        assert_eq!(
            dump(&log),
            [
                "30..33 c=1@31",
                "34..133 d=1@83 a=3@133",
                "204..205 b=2@204 e=2@205"
            ]
        );
    }
}

/// Replicates a first batch whose bytes are changed as only another producer or broker would write them.
fn put_edited(log: &mut Log, records: &[(&str, &str)], edit: impl FnOnce(&mut [u8])) {
    let builder = BatchBuilder::new(Compression::None).leader_epoch(Epoch(0));
    let mut bytes = keyed(builder, records, 500).to_bytes().to_vec();
    edit(&mut bytes);
    let header = BatchHeader::parse(&bytes).expect("a header");
    let crc = header.computed_crc(&bytes[HEADER_BYTES..]);
    bytes[layout::CRC].copy_from_slice(&crc.to_be_bytes());
    let replicated = check_replicated(bytes.into()).expect("the checksum is valid");
    log.append_as_follower(&replicated, at(1_000))
        .expect("it is appended");
}

/// Each record has nine bytes, of which the fourth is its offset delta.
fn clear_offset_deltas(batch: &mut [u8]) {
    for record in batch[HEADER_BYTES..].chunks_mut(9) {
        record[3] = 0;
    }
}

#[test]
fn a_record_stays_if_it_shares_its_offset_with_a_superseded_one() {
    let (_fixture, mut log) = new_log();
    put_edited(&mut log, &[("a", "1"), ("b", "1")], |batch| {
        clear_offset_deltas(batch);
        // A batch with more offsets than records is not renumbered.
        batch[layout::LAST_OFFSET_DELTA].copy_from_slice(&2i32.to_be_bytes());
    });
    put(&mut log, &[("a", "2")]);
    roll(&mut log);
    clean(&mut log, None, 2_000, &cleaner()).expect("it is cleaned");
    assert_eq!(dump(&log), ["0..2 b=1@0", "3..3 a=2@3"]);
}

#[test]
fn records_that_share_an_offset_are_compacted_in_their_order() {
    let (_fixture, mut log) = new_log();
    let records = [("a", "1"), ("b", "1"), ("c", "1"), ("c", "-")];
    put_edited(&mut log, &records, clear_offset_deltas);
    put(&mut log, &[("a", "2")]);
    roll(&mut log);
    clean(&mut log, None, 2_000, &cleaner()).expect("it is cleaned");
    assert_eq!(dump(&log), ["0..3 horizon b=1@1 c=-@3", "4..4 a=2@4"]);
}

#[test]
fn a_record_from_before_1970_keeps_its_date() {
    for (date, value) in [(-2, "1"), (-86_400_000, "-"), (i64::MIN, "-")] {
        let (_fixture, mut log) = new_log();
        put_edited(&mut log, &[("a", "1"), ("b", value)], |batch| {
            batch[layout::BASE_TIMESTAMP].copy_from_slice(&date.to_be_bytes());
        });
        put(&mut log, &[("a", "2")]);
        roll(&mut log);
        clean(&mut log, None, 2_000, &cleaner()).expect("it is cleaned");

        let batch = all_batches(&log).remove(0);
        let records = batch.records(Limits::default()).map(Result::unwrap);
        let found = Vec::from_iter(records.map(|it| (it.offset.0, it.timestamp.0)));
        assert_eq!(found, [(1, date)]);
    }
}

#[test]
fn records_without_keys_are_counted_beside_superseded_ones() {
    let (_fixture, mut log) = new_log();
    put(&mut log, &[("a", "1")]);
    append(&mut log, batch(3, 10, 500));
    put(&mut log, &[("a", "2")]);
    roll(&mut log);
    let (_, stats) = clean(&mut log, None, 2_000, &cleaner()).expect("it is cleaned");
    assert_eq!((stats.records_read, stats.keyless), (5, 3));
    assert_eq!(dump(&log), ["4..4 a=2@4"]);
}

#[test]
fn a_buffer_smaller_than_a_batch_reads_one_batch_at_a_time() {
    let (_fixture, mut log) = new_log();
    for value in ["1", "2", "3"] {
        put(&mut log, &[("a", value)]);
    }
    roll(&mut log);
    let tiny = CleanerOptions {
        io_buffer_bytes: 1,
        ..cleaner()
    };
    clean(&mut log, None, 2_000, &tiny).expect("it is cleaned");
    assert_eq!(dump(&log), ["2..2 a=3@2"]);
}

#[test]
fn readers_can_finish_with_the_old_segments_after_a_cleaning() {
    let (_fixture, mut log) = new_log();
    put_as_producer(&mut log, 1, 0, true, &[("a", "aborted")]);
    end_txn(&mut log, 1, false);
    for _ in 0..3 {
        put(&mut log, &[("a", "1")]);
        roll(&mut log);
    }
    let reader = log.reader();
    let slice = reader
        .read(Offset(0), 10_000, log.log_end(), true)
        .expect("in range");
    log.reader().segment_timestamps().expect("they are read");
    log.close_idle_files();
    log.close_idle_files();
    clean(&mut log, None, 2_000, &cleaner()).expect("it is cleaned");
    let file = slice.file.clone().expect("something was there");
    assert!(file.still_valid());
    let bytes = file.read().expect("the old file is there");
    assert_eq!(batches(bytes.into()).count(), 3, "as it was");
    let aborted = reader
        .aborted_in_slice(Offset(0), &slice)
        .expect("its index is there");
    assert_eq!(
        aborted.len(),
        1,
        "the aborted transaction of the old records"
    );
    assert_eq!(dump(&log), ["0..0", "1..1 abort", "4..4 a=1@4"]);
}

#[test]
fn a_cleaning_is_abandoned_if_the_log_was_truncated_meanwhile() {
    let (fixture, mut log) = new_log();
    for _ in 0..3 {
        put(&mut log, &[("a", "1")]);
        roll(&mut log);
    }
    log.flush(at(1_000).mono).expect("it is flushed");
    let now = at(2_000);
    let cleanable = log.cleanable(None, Offset(3), now.wall).expect("looked at");
    let started = log.begin_cleaning(&cleanable, Offset(3), now.wall, &cleaner());
    let mut cleaning = started.expect("it begins");
    while cleaning.step().expect("a step") != CleanStep::Ready {}
    log.truncate_to(Offset(1), now).expect("it is cut");
    assert!(
        !log.replace_segments(&mut cleaning, now)
            .expect("it is tried")
    );
    cleaning.abandon().expect("it is given up");
    assert!(
        !fixture
            .file_names()
            .iter()
            .any(|name| name.ends_with(".cleaned"))
    );
    assert_eq!(dump(&log), ["0..0 a=1@0"]);
    // The records after the truncation are dirty again, whatever the checkpoint says.
    put(&mut log, &[("a", "2")]);
    roll(&mut log);
    log.flush(at(1_000).mono).expect("it is flushed");
    let found = log
        .cleanable(Some(Offset(2)), Offset(2), now.wall)
        .expect("looked at");
    assert_eq!(found.first_dirty, Offset(1));
}

/// A log with the key `a` four times in its closed segment, and a cleaning that has run for up to `steps` steps.
fn cleaning_after(log: &mut Log, steps: usize) -> Cleaning {
    (0..4).for_each(|_| put(log, &[("a", "1")]));
    roll(log);
    put(log, &[("z", "1")]);
    log.flush(at(1_000).mono).expect("it is flushed");
    let now = at(2_000).wall;
    let cleanable = log.cleanable(None, Offset(5), now).expect("looked at");
    let started = log.begin_cleaning(&cleanable, Offset(5), now, &cleaner());
    let mut cleaning = started.expect("it begins");
    for _ in 0..steps {
        if cleaning.step().expect("a step") == CleanStep::Ready {
            break;
        }
    }
    cleaning
}

/// Returns whether the cleaning has replaced a segment.
fn try_to_replace(log: &mut Log, mut cleaning: Cleaning) -> bool {
    for _ in 0..100 {
        match cleaning.step() {
            Ok(CleanStep::Worked { .. }) => {}
            Ok(_) | Err(CleanError::LogChanged) => break,
            Err(error) => panic!("{error}"),
        }
    }
    let replaced = log.replace_segments(&mut cleaning, at(3_000));
    cleaning.abandon().expect("its files are removed");
    replaced.expect("it is tried")
}

#[test]
fn a_cleaning_does_not_touch_the_records_that_replace_truncated_ones() {
    for steps in 0..10 {
        let (_fixture, mut log) = new_log();
        let cleaning = cleaning_after(&mut log, steps);
        log.truncate_to(Offset(1), at(2_000)).expect("it is cut");
        for key in ["b", "c", "d"] {
            put(&mut log, &[(key, "2")]);
        }
        roll(&mut log);
        log.flush(at(2_000).mono).expect("it is flushed");
        let before = dump(&log);

        let is_replaced = try_to_replace(&mut log, cleaning);
        assert_eq!(dump(&log), before, "after {steps} steps");
        assert!(!is_replaced);
    }
}

#[test]
fn a_truncation_of_later_records_does_not_end_a_cleaning() {
    let (_fixture, mut log) = new_log();
    let cleaning = cleaning_after(&mut log, 1);
    log.truncate_to(Offset(4), at(2_000)).expect("it is cut");
    assert!(try_to_replace(&mut log, cleaning));
    assert_eq!(dump(&log), ["3..3 a=1@3"]);
}

#[test]
fn records_after_a_truncation_are_cleaned_once() {
    let (_fixture, mut log) = new_log();
    for _ in 0..3 {
        put(&mut log, &[("a", "1")]);
        roll(&mut log);
    }
    let (first, _) = clean(&mut log, None, 2_000, &cleaner()).expect("it is cleaned");
    assert_eq!(first, Offset(3));
    log.truncate_to(Offset(1), at(3_000)).expect("it is cut");
    for _ in 0..3 {
        put(&mut log, &[("a", "2")]);
        roll(&mut log);
    }
    let (second, _) = clean(&mut log, Some(first), 4_000, &cleaner()).expect("it is cleaned");
    let found = log.cleanable(Some(second), log.log_end(), at(5_000).wall);
    let found = found.expect("looked at");
    assert_eq!((found.first_dirty, found.is_reset), (second, false));
}

#[test]
fn a_truncation_beyond_a_recovered_segments_last_batch_announces_the_real_end() {
    let (fixture, mut log) = new_log();
    // These values keep the segments from being merged.
    let large = "x".repeat(1_200);
    for key in ["k", "l"] {
        put(&mut log, &[(key, &large)]);
        put(&mut log, &[("a", "1")]);
        put(&mut log, &[("a", "2")]);
        roll(&mut log);
    }
    clean(&mut log, None, 2_000, &cleaner()).expect("it is cleaned");
    drop(log);
    let (mut log, _) = fixture.open_after_crash(Offset::ZERO, Offset::ZERO);

    let target = log.truncation_target(Offset(2));
    log.truncate_to(Offset(2), at(3_000)).expect("it is cut");
    assert_eq!((target, log.log_end()), (Offset(1), Offset(1)));
}

#[test]
fn a_cleaning_does_not_copy_damaged_batches() {
    let (fixture, mut log) = new_log();
    put(&mut log, &[("a", "some value")]);
    roll(&mut log);
    put(&mut log, &[("a", "1")]);
    log.flush(at(1_000).mono).expect("it is flushed");
    let path = fixture.dir().join("00000000000000000000.log");
    let mut bytes = std::fs::read(&path).expect("the file is there");
    let last = bytes.len() - 3;
    bytes[last] ^= 1;
    std::fs::write(&path, &bytes).expect("it is written");
    match clean(&mut log, None, 2_000, &cleaner()) {
        Err(CleanError::Uncleanable(reason)) => assert!(reason.contains("corrupt"), "{reason}"),
        other => panic!("{other:?}"),
    }
}

#[test]
fn a_producer_can_continue_after_a_cleaning_and_a_crash() {
    let (fixture, mut log) = new_log();
    for sequence in 0..4 {
        put_as_producer(&mut log, 1, sequence, false, &[("a", "1")]);
    }
    put(&mut log, &[("a", "2")]);
    roll(&mut log);
    clean(&mut log, None, 2_000, &cleaner()).expect("it is cleaned");
    assert_eq!(dump(&log), ["3..3", "4..4 a=2@4"]);
    drop(log);
    let (mut log, _) = fixture.open_after_crash(Offset(0), Offset(0));
    let entry = *log
        .active_producers()
        .next()
        .expect("the producer is known");
    assert_eq!((entry.producer_id, entry.last_sequence()), (1, 3));
    put_as_producer(&mut log, 1, 4, false, &[("a", "3")]);
    assert_eq!(log.reader().latest_epoch(), Some(Epoch(0)));
}

#[test]
fn a_cleaning_whose_sync_runs_out_of_space_can_be_repeated() {
    let disk = SimDisk::new(1);
    let mut log = LogFixture::simulated(&disk, compacted()).open_new();
    put(&mut log, &[("a", "1"), ("a", "2")]);
    roll(&mut log);
    disk.fail(Op::Sync, ".cleaned", ErrorKind::StorageFull, 1);
    let failed = clean(&mut log, None, 2_000, &cleaner());
    assert_matches!(failed, Err(CleanError::Fault(fault)) if fault.is_full());
    let (_, stats) = clean(&mut log, None, 2_000, &cleaner()).expect("there is space again");
    assert_eq!(stats.records_kept, 1);
}
