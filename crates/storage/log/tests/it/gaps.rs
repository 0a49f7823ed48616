//! Gaps between segments after a crash: they come from compaction, or records were lost.

use std::io::ErrorKind;
use std::path::Path;

use milena_base::{Epoch, Offset};
use milena_disk::{Op, OpenMode, SimDisk};
use milena_log::{AppendError, Cleanup, DeletionRequest, Log, LogOptions};
use milena_records::{BatchBuilder, Compression, NewRecord, ValidBatch, check_replicated};

use crate::cleaning::{clean, cleaner, compacted};
use crate::harness::*;

const DELETE: Cleanup = Cleanup {
    delete: true,
    compact: false,
};

fn keyed(key: u64) -> ValidBatch {
    let mut builder = BatchBuilder::new(Compression::None);
    let record = NewRecord {
        key: Some(&key.to_be_bytes()),
        value: Some(&[7; 200]),
        ..NewRecord::default()
    };
    builder.append(record).expect("it fits");
    builder.build()
}

/// A compacted log with gaps between its segments.
fn with_gaps(fixture: &LogFixture) -> Log {
    let mut log = fixture.open_new();
    for index in 0..100 {
        append(&mut log, keyed(index % 7));
    }
    clean(&mut log, None, 1_000, &cleaner()).expect("it is cleaned");
    log
}

#[test]
fn recovery_keeps_all_segments_of_a_compacted_log() {
    let mut fixture = LogFixture::new(compacted());
    let end = with_gaps(&fixture).log_end();
    fixture.options.cleanup = DELETE;
    // The checkpoint does not matter, nor whether it exists.
    for recovery_point in [0, 50] {
        let (log, opened) = fixture.open_after_crash(Offset(recovery_point), Offset(0));
        assert_eq!((log.log_end(), opened.dropped_segments), (end, 0));
    }
}

#[test]
fn recovery_keeps_all_segments_that_apache_kafka_has_compacted() {
    let mut fixture = LogFixture::new(compacted());
    let end = with_gaps(&fixture).log_end();
    fixture.options.cleanup = DELETE;
    let names = fixture.file_names();
    let is_orphan = |name: &&String| {
        let base = name.strip_suffix(".txnindex");
        base.is_some_and(|base| !names.contains(&format!("{base}.log")))
    };
    let markers = names.iter().filter(is_orphan);
    // Apache Kafka removes an index without a log file when it opens the directory.
    markers.for_each(|name| std::fs::remove_file(fixture.dir().join(name)).expect("it goes"));
    let (mut log, opened) = fixture.open_after_crash(Offset(0), Offset(0));
    assert_eq!((log.log_end(), opened.dropped_segments), (end, 0));
    // From the next segment on, a missing batch is noticed again.
    log.roll(at(1_000)).expect("it rolls");
    drop(log);
    let (log, _) = fixture.open_after_crash(Offset(0), Offset(0));
    assert_eq!(log.log_end(), end);
}

#[test]
fn recovery_keeps_all_segments_in_a_copy_of_a_compacted_log() {
    let fixture = LogFixture::new(compacted());
    let log = with_gaps(&fixture);
    let options = LogOptions {
        segment_bytes: 300,
        cleanup: DELETE,
        ..compacted()
    };
    let copy_fixture = LogFixture::new(options);
    let mut copy = copy_fixture.open_new();
    let end = log.log_end();
    while copy.log_end() < end {
        let slice = log.reader().read(copy.log_end(), 1, end, true);
        let file = slice.expect("in range").file.expect("there is a batch");
        let batches = check_replicated(file.read().expect("readable").into());
        let appended = copy.append_as_follower(&batches.expect("sound"), at(1_000));
        appended.expect("it is taken");
    }
    assert!(copy.reader().segment_count() > 5);
    drop(copy);
    let (copy, opened) = copy_fixture.open_after_crash(Offset(0), Offset(0));
    assert_eq!((copy.log_end(), opened.dropped_segments), (end, 0));
}

#[test]
fn recovery_removes_the_segments_after_a_lost_batch() {
    for cleanup in [DELETE, compacted().cleanup] {
        let fixture = LogFixture::new(LogOptions {
            cleanup,
            ..compacted()
        });
        let mut log = fixture.open_new();
        let mut size_history = Vec::new();
        while log.reader().segment_count() < 4 {
            append(&mut log, keyed(1));
            size_history.push(log.reader().segment_sizes());
        }
        drop(log);
        // The second segment without its last batch.
        let shorter = size_history
            .iter()
            .rfind(|sizes| sizes.len() == 2)
            .expect("it grew");
        let (base, size) = shorter[1];
        let path = fixture.dir().join(format!("{:020}.log", base.0));
        let file = std::fs::File::options().write(true).open(path);
        let batch = keyed(1).len() as u64;
        let cut = file.and_then(|file| file.set_len(u64::from(size) - batch));
        cut.expect("it is cut");
        let (log, opened) = fixture.open_after_crash(Offset(0), Offset(0));
        assert_eq!(opened.dropped_segments, 2, "{cleanup:?}");
        assert_eq!(log.reader().segment_count(), 2);
    }
}

/// The offsets of a batch that begins a segment after a gap: because the active one is full, or cannot span the gap.
const OFFSETS_AFTER_GAP: [i64; 2] = [10, 1 << 40];

/// A log whose only segment is full, and ends at offset 1.
fn full_segment(disk: &SimDisk, is_mirror: bool) -> (LogFixture, Log) {
    let options = LogOptions {
        segment_bytes: 300,
        is_mirror,
        ..small_options()
    };
    let fixture = LogFixture::simulated(disk, options);
    let synced = fixture.disk.sync_dir(Path::new("/"));
    synced.expect("the log directory is durable");
    let mut log = fixture.open_new();
    append_at(&mut log, 0).expect("the disk works");
    log.flush(at(1_000).mono).expect("the disk works");
    (fixture, log)
}

fn append_at(log: &mut Log, offset: i64) -> Result<(), AppendError> {
    let mut batch = keyed(1);
    batch.stamp(Offset(offset), Epoch(0), None);
    log.append_as_follower(&[batch], at(1_000)).map(drop)
}

#[test]
fn a_failed_append_after_a_gap_does_not_move_the_log_end_offset() {
    for offset in OFFSETS_AFTER_GAP {
        let disk = SimDisk::new(1);
        let (_fixture, mut log) = full_segment(&disk, true);
        disk.fail(Op::Write, ".log", ErrorKind::StorageFull, 1);
        append_at(&mut log, offset).expect_err("the disk is full");
        assert_eq!(log.log_end(), Offset(1));
        append_at(&mut log, offset).expect("the disk has space again");
        assert_eq!(read(&log.reader(), 1, 1_000, log.log_end()), [offset]);
    }
}

#[test]
fn a_mirror_ends_with_a_batch_after_a_power_cut_at_any_call() {
    for offset in OFFSETS_AFTER_GAP {
        let is_complete = |call| {
            let disk = SimDisk::new(call);
            let (fixture, mut log) = full_segment(&disk, true);
            disk.crash_at(call);
            let is_appended = append_at(&mut log, offset).is_ok();
            drop(log);
            disk.disarm();
            disk.power_cut();
            let (mut log, _) = fixture.open_after_crash(Offset(1), Offset(0));
            if log.log_end() != Offset(offset + 1) {
                assert_eq!(log.log_end(), Offset(1), "call {call}");
                append_at(&mut log, offset).expect("the disk works");
            }
            assert_eq!(read(&log.reader(), 1, 1_000, log.log_end()), [offset]);
            is_appended
        };
        assert!((1..100).any(is_complete));
    }
}

/// A flushed log with one record in each segment.
fn small_segments(disk: &SimDisk, count: i64) -> (LogFixture, Log) {
    let (fixture, mut log) = full_segment(disk, false);
    (1..count).for_each(|offset| append_at(&mut log, offset).expect("the disk works"));
    log.flush(at(1_000).mono).expect("the disk works");
    (fixture, log)
}

#[test]
fn a_power_cut_during_a_deletion_brings_no_segment_back_without_its_successors() {
    for seed in 0..200 {
        let disk = SimDisk::new(seed);
        let (fixture, mut log) = small_segments(&disk, 5);
        log.advance_log_start(&DeletionRequest(Offset(4)));
        disk.crash_at(1 + seed % 10);
        drop(log.retention(at(1_000), Offset(5)));
        drop(log);
        disk.disarm();
        disk.power_cut();

        let (log, _) = fixture.open_after_crash(Offset(5), Offset(0));
        let bases = log
            .reader()
            .segment_sizes()
            .into_iter()
            .map(|(base, _)| base.0);
        assert_eq!(
            Vec::from_iter(bases),
            Vec::from_iter(log.log_start().0..5),
            "seed {seed}"
        );
    }
}

#[test]
fn a_power_cut_during_the_deletion_of_unflushed_segments_leaves_no_hole() {
    // In the second log, the truncation leaves a gap at the end.
    for (last, end) in [(5, 6), (10, 7)] {
        for seed in 0..400 {
            let disk = SimDisk::new(seed);
            let options = LogOptions {
                segment_bytes: 600,
                retention_bytes: Some(0),
                ..small_options()
            };
            let fixture = LogFixture::simulated(&disk, options);
            fixture.disk.sync_dir(Path::new("/")).unwrap();
            let mut log = fixture.open_new();
            let written = [0, 1, 2, 3, 4, last];
            for offset in written {
                append_at(&mut log, offset).unwrap();
            }
            log.truncate_to(Offset(end), at(1_000)).unwrap();
            disk.crash_at(1 + seed % 40);
            drop(log.retention(at(1_000), Offset(end)));
            drop(log);
            disk.disarm();
            disk.power_cut();

            let (log, _) = fixture.open_after_crash(Offset(0), Offset(0));
            let offsets = log.log_start().0..log.log_end().0;
            let expected = Vec::from_iter(written.into_iter().filter(|it| offsets.contains(it)));
            let stored = expected.iter().flat_map(|&offset| {
                let batches = read(&log.reader(), offset, 1, log.log_end());
                batches.into_iter().take(1)
            });
            assert_eq!(Vec::from_iter(stored), expected, "{last}, seed {seed}");
        }
    }
}

#[test]
fn a_power_cut_during_the_deletion_of_the_only_segment_keeps_the_log_end_offset() {
    for seed in 0..400 {
        let disk = SimDisk::new(seed);
        let (fixture, mut log) = full_segment(&disk, false);
        log.set_options(LogOptions {
            retention_bytes: Some(0),
            ..log.options().clone()
        });
        disk.crash_at(1 + seed % 30);
        drop(log.retention(at(1_000), Offset(1)));
        drop(log);
        disk.disarm();
        disk.power_cut();

        let (log, _) = fixture.open_after_crash(Offset(0), Offset(0));
        assert_eq!(log.log_end(), Offset(1), "seed {seed}");
    }
}

#[test]
fn many_segments_are_deleted_in_several_checks() {
    let (_fixture, mut log) = small_segments(&SimDisk::new(1), 50);
    log.advance_log_start(&DeletionRequest(Offset(40)));
    for expected in [(32, true), (8, false)] {
        let result = log.retention(at(1_000), Offset(50)).unwrap();
        assert_eq!((result.segments, result.is_unfinished), expected);
    }
}

#[test]
fn deleted_records_that_a_crash_brings_back_have_their_leader_epochs() {
    let (fixture, mut log) = full_segment(&SimDisk::new(1), false);
    for (offset, epoch) in [(1, 3), (2, 3), (3, 5)] {
        let mut batch = keyed(1);
        batch.stamp(Offset(offset), Epoch(epoch), None);
        log.append_as_follower(&[batch], at(1_000)).unwrap();
    }
    let epochs = log.reader().epochs();
    log.advance_log_start(&DeletionRequest(Offset(2)));
    log.flush(at(1_000).mono).unwrap();
    assert_ne!(log.reader().epochs(), epochs);
    drop(log);

    let (log, _) = fixture.open_after_crash(Offset(4), Offset(0));
    assert_eq!(log.reader().epochs(), epochs);
}

#[test]
fn only_a_mirror_loses_an_empty_segment_after_a_gap() {
    // In any other log, producers may have had the offsets of the gap, which must not be assigned again.
    for (is_mirror, end) in [(true, 1), (false, 10)] {
        let disk = SimDisk::new(1);
        let (fixture, mut log) = full_segment(&disk, is_mirror);
        append_at(&mut log, 10).expect("the disk works");
        drop(log);
        let path = fixture.dir().join("00000000000000000010.log");
        let file = fixture.disk.open(&path, OpenMode::Create);
        file.and_then(|file| file.set_len(0))
            .expect("it is emptied");
        let (log, _) = fixture.open_after_crash(Offset(10), Offset(0));
        assert_eq!(log.log_end(), Offset(end));
    }
}

#[test]
fn only_a_checkpoint_beyond_the_first_segment_proves_a_deletion() {
    for (checkpoint, recorded) in [(0, 0), (10, 0), (11, 11)] {
        let fixture = LogFixture::new(small_options());
        let mut log = fixture.open_new();
        log.truncate_fully_and_start_at(Offset(10), at(0)).unwrap();
        append(&mut log, batch(3, 10, 0));
        drop(log);
        let (log, _) = fixture.open_after_crash(Offset::ZERO, Offset(checkpoint));
        assert_eq!(log.reader().recorded_start(), Offset(recorded));
    }
}
