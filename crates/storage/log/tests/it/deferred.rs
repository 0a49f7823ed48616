//! A log on a disk that has no space for indexes, producer snapshots and leader epochs.

use std::io::ErrorKind;

use milena_base::{Epoch, Offset, Timestamp};
use milena_disk::{Op, SimDisk};
use milena_log::{AppendOrigin, Log, LogOptions, OpenHints};

use crate::harness::*;

fn fill_disk(disk: &SimDisk) {
    for file in [".index", ".timeindex", ".snapshot", "leader-epoch"] {
        disk.fail(Op::Write, file, ErrorKind::StorageFull, u32::MAX);
    }
}

/// Appends batches with an index entry each. The leader epoch rises every 10 offsets, and the timestamp is the offset.
fn append_up_to(log: &mut Log, end: i64) {
    for offset in log.log_end().0..end {
        let batch = batch(1, 600, offset);
        try_append(log, batch, offset as i32 / 10, AppendOrigin::Client).unwrap();
    }
}

fn check_records(log: &Log, end: i64) {
    let reader = log.reader();
    assert_eq!(log.log_end(), Offset(end));
    for offset in 0..end {
        assert_eq!(read(&reader, offset, 0, Offset(end)), [offset]);
        let found = reader.offset_for_timestamp(Timestamp(offset)).unwrap();
        assert_eq!(found.map(|found| found.offset), Some(Offset(offset)));
        let epoch = Epoch(offset as i32 / 10);
        assert_eq!(reader.epoch_for(Offset(offset)), Some(epoch));
    }
    let newest = reader.max_timestamp().unwrap().unwrap();
    assert_eq!(newest.timestamp, Timestamp(end - 1));
}

#[test]
fn a_log_is_recovered_flushed_and_closed_as_often_as_necessary() {
    for segment_bytes in [16 << 10, 1 << 20] {
        let disk = SimDisk::new(1);
        let options = LogOptions {
            segment_bytes,
            ..small_options()
        };
        let fixture = LogFixture::simulated(&disk, options);
        fixture.disk.sync_dir("/".as_ref()).unwrap();
        let mut log = fixture.open_new();
        append_up_to(&mut log, 5);
        log.flush(at(0).mono).unwrap();
        append_up_to(&mut log, 70);
        fill_disk(&disk);
        for _ in 0..3 {
            log.flush(at(0).mono).unwrap();
            assert_eq!(log.recovery_point(), Offset(70));
            let closed = log.close(at(0)).unwrap();
            assert!(!closed.is_complete);
            disk.power_cut_losing_all();
            fill_disk(&disk);
            log = fixture.open_after_crash(closed.recovery_point, Offset(0)).0;
            check_records(&log, 70);
        }
        log.flush(at(0).mono).unwrap();
        assert!(log.has_deferred_writes());
        disk.heal();
        log.flush(at(0).mono).unwrap();
        assert!(!log.has_deferred_writes());
        log.close_cleanly(at(0)).unwrap();
        disk.power_cut_losing_all();
        check_records(&fixture.open(OpenHints::NEW).0, 70);
    }
}

#[test]
fn a_producer_is_known_although_its_snapshot_did_not_fit() {
    let disk = SimDisk::new(1);
    let fixture = LogFixture::simulated(&disk, small_options());
    let mut log = fixture.open_new();
    append(&mut log, producer_batch(1, 0, 0, 3, true));
    disk.fail(Op::Write, ".snapshot", ErrorKind::StorageFull, u32::MAX);
    let closed = log.close_unsynced().unwrap().closed;
    assert!(!closed.is_complete);
    let mut log = fixture.open_after_crash(closed.recovery_point, Offset(0)).0;
    assert_eq!(log.reader().first_unstable_offset(), Some(Offset(0)));
    assert!(append(&mut log, producer_batch(1, 0, 0, 3, true)).duplicate);
    assert!(log.close_cleanly(at(0)).unwrap_err().is_full());
}

#[test]
fn retention_empties_a_log() {
    let disk = SimDisk::new(1);
    let fixture = LogFixture::simulated(&disk, small_options());
    let mut log = fixture.open_new();
    append_up_to(&mut log, 30);
    fill_disk(&disk);
    let later = at(30 * 24 * 3_600_000);
    // Without an inode for a new segment, the active one stays.
    disk.fail(Op::Open, "30.index", ErrorKind::StorageFull, 1);
    assert_eq!(log.retention(later, Offset(30)).unwrap().segments, 1);
    let retained = log.retention(later, Offset(30)).unwrap();
    assert_eq!((retained.segments, retained.log_start), (1, Offset(30)));
    retained.rolled.unwrap().run().unwrap();
    disk.heal();
    append_up_to(&mut log, 31);
}

#[test]
fn a_truncated_log_gets_no_record_before_its_leader_epochs_are_written() {
    for end in [1, 5, 15, 19] {
        let disk = SimDisk::new(1);
        let fixture = LogFixture::simulated(&disk, small_options());
        let mut log = fixture.open_new();
        append_up_to(&mut log, 8);
        log.flush(at(0).mono).unwrap();
        append_up_to(&mut log, 20);
        fill_disk(&disk);
        assert!(log.truncate_to(Offset(end), at(0)).unwrap());
        check_records(&log, end);
        assert!(try_append(&mut log, batch(1, 600, 0), 9, AppendOrigin::Client).is_err());
        disk.heal();
        append_up_to(&mut log, 40);
        log.close_cleanly(at(0)).unwrap();
        check_records(&fixture.open(OpenHints::NEW).0, 40);
    }
}

#[test]
fn an_index_below_the_recovery_point_is_rebuilt_completely_or_not_at_all() {
    let disk = SimDisk::new(1);
    let fixture = LogFixture::simulated(&disk, small_options());
    let mut log = fixture.open_new();
    append_up_to(&mut log, 40);
    log.close_cleanly(at(0)).unwrap();
    let index = fixture.dir().join("00000000000000000000.timeindex");
    fixture.disk.remove_file(&index).unwrap();
    fill_disk(&disk);
    let (shared, options) = (fixture.disk.clone(), fixture.options.clone());
    let opened = Log::open(
        shared,
        &fixture.dir(),
        partition(),
        options,
        OpenHints::NEW,
        at(0),
    );
    assert!(opened.unwrap_err().is_full());
    disk.heal();
    check_records(&fixture.open(OpenHints::NEW).0, 40);
}

#[test]
fn retention_skips_the_producer_snapshot_on_a_full_disk() {
    for is_full in [false, true] {
        let disk = SimDisk::new(1);
        let fixture = LogFixture::simulated(&disk, small_options());
        let mut log = fixture.open_new();
        append(&mut log, producer_batch(1, 0, 0, 3, false));
        if is_full {
            fill_disk(&disk);
        }
        let retained = log.retention(at(30 * 24 * 3_600_000), Offset(3)).unwrap();
        retained.rolled.unwrap().run().unwrap();
        let has_snapshot = fixture
            .file_names()
            .contains(&format!("{:020}.snapshot", 3));
        assert_eq!(has_snapshot, !is_full);
        assert_eq!(log.active_producers().count(), 1);
        drop(log);
        let log = fixture.open_after_crash(Offset(3), Offset(3)).0;
        assert_eq!(log.log_end(), Offset(3));
        assert_eq!(log.active_producers().count(), usize::from(has_snapshot));
    }
}

#[test]
fn the_checkpoint_stays_in_a_segment_that_was_closed_during_its_flush() {
    for finishes_roll in [false, true] {
        let disk = SimDisk::new(1);
        let fixture = LogFixture::simulated(&disk, small_options());
        fixture.disk.sync_dir("/".as_ref()).unwrap();
        let mut log = fixture.open_new();
        append(&mut log, producer_batch(1, 0, 0, 3, true));
        try_append(&mut log, marker(1, 0, false), 0, AppendOrigin::Coordinator).unwrap();
        let flush = log.start_flush().unwrap().unwrap();
        flush.run().unwrap();
        let rolled = log.roll(at(0)).unwrap().unwrap();
        log.finish_flush(&flush, at(0).mono);
        assert_eq!(log.recovery_point(), Offset(4));
        if finishes_roll {
            rolled.run().unwrap();
            log.finish_flush(&rolled, at(0).mono);
            assert_eq!(log.recovered_from(), Offset(4));
        }
        let checkpoint = log.recovered_from();
        assert_eq!(log.reader().recovered_from(), checkpoint);
        // The file system may write the new segment's name at any time.
        fixture.disk.sync_dir(&fixture.dir()).unwrap();
        disk.power_cut_losing_all();
        let log = fixture.open_after_crash(checkpoint, Offset(0)).0;
        let aborted = log.reader().aborted_transactions(Offset(0), Offset(4));
        assert_eq!(aborted.unwrap().len(), 1);
    }
}
