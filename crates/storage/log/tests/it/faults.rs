//! Full and failing disks. A log never reports records that were not written, and writes nothing after a failure that
//! may have lost records.

use std::io::ErrorKind;

use milena_base::{Epoch, Offset};
use milena_disk::{Op, SimDisk};
use milena_log::{AppendError, AppendOrigin, DeletionRequest, Log, LogOptions};

use crate::harness::*;

fn is_full(error: &AppendError) -> bool {
    matches!(error, AppendError::Fault(fault) if fault.is_full())
}

/// Checks that all records of the log can be read, and that its files hold nothing else.
fn check_intact(fixture: &LogFixture, log: &Log) {
    let reader = log.reader();
    for offset in log.log_start().0..log.log_end().0 {
        let found = read(&reader, offset, 0, log.log_end());
        assert_eq!(found.len(), 1, "at {offset}");
    }
    for (base, size) in reader.segment_sizes() {
        let path = fixture.dir().join(format!("{:020}.log", base.0));
        let stat = fixture
            .disk
            .stat(&path)
            .expect("it can be asked")
            .expect("it is there");
        assert_eq!(stat.len, u64::from(size), "segment {base}");
    }
}

#[test]
fn a_full_disk_refuses_appends_until_there_is_space() {
    for quota in (6_000..6_200).step_by(7) {
        let disk = SimDisk::new(quota);
        let fixture = LogFixture::simulated(
            &disk,
            LogOptions {
                segment_bytes: 2_000,
                ..small_options()
            },
        );
        let mut log = fixture.open_new();
        disk.set_quota(Some(quota));
        let mut appended = 0;
        let error = loop {
            match try_append(
                &mut log,
                batch(1, 60, 500),
                appended as i32 / 7,
                AppendOrigin::Client,
            ) {
                Ok(_) => appended += 1,
                Err(error) => break error,
            }
            assert!(appended < 200, "the quota was never reached");
        };
        assert!(is_full(&error), "{error}");
        assert_eq!(log.log_end(), Offset(appended));
        check_intact(&fixture, &log);
        let again = try_append(&mut log, batch(1, 60, 500), 30, AppendOrigin::Client);
        assert!(is_full(&again.expect_err("still full")));
        disk.set_quota(None);
        let next = try_append(&mut log, batch(1, 60, 500), 31, AppendOrigin::Client);
        assert_eq!(next.expect("there is room").first, Offset(appended));
        check_intact(&fixture, &log);
        let end = log.log_end();
        drop(log);
        disk.kill();
        let (log, opened) = fixture.open_after_crash(Offset(0), Offset(0));
        assert_eq!((log.log_end(), opened.truncated_bytes), (end, 0));
        check_intact(&fixture, &log);
    }
}

#[test]
fn a_followers_append_that_does_not_fit_leaves_the_leader_epochs_unchanged() {
    let disk = SimDisk::new(1);
    let fixture = LogFixture::simulated(&disk, small_options());
    let mut log = fixture.open_new();
    let batches = [(0, 1), (1, 3), (2, 3), (3, 4)].map(|(offset, epoch)| {
        let mut batch = batch(1, 1, 0);
        batch.stamp(Offset(offset), Epoch(epoch), None);
        batch
    });
    let starts = |log: &Log| -> Vec<_> {
        let epochs = log.reader().epochs();
        let entries = epochs.entries().iter();
        entries.map(|it| (it.start_offset.0, it.epoch.0)).collect()
    };
    log.append_as_follower(&batches[..2], at(0))
        .expect("it fits");

    disk.fail(Op::Write, ".log", ErrorKind::StorageFull, 1);
    let refused = log.append_as_follower(&batches[2..], at(0));
    assert!(is_full(&refused.expect_err("it did not fit")));
    let after_failure = starts(&log);
    log.append_as_follower(&batches[2..], at(0))
        .expect("it fits");

    assert_eq!(starts(&log), [(0, 1), (1, 3), (3, 4)]);
    assert_eq!(after_failure, [(0, 1), (1, 3)]);
}

#[test]
fn an_abort_marker_that_does_not_fit_leaves_no_index_entry() {
    for op in [Op::Write, Op::Open] {
        let disk = SimDisk::new(1);
        let fixture = LogFixture::simulated(&disk, small_options());
        let mut log = fixture.open_new();
        append(&mut log, producer_batch(1, 0, 0, 2, true));
        disk.fail(op, ".txnindex", ErrorKind::StorageFull, 1);
        let refused = try_append(&mut log, marker(1, 0, false), 0, AppendOrigin::Coordinator);
        assert!(is_full(&refused.expect_err("it did not fit")), "{op:?}");
        assert_eq!(log.reader().first_unstable_offset(), Some(Offset(0)));
        disk.fail(Op::Write, ".log", ErrorKind::StorageFull, 1);
        let refused = try_append(&mut log, marker(1, 0, false), 0, AppendOrigin::Coordinator);
        assert!(is_full(&refused.expect_err("it did not fit")), "{op:?}");
        let none = log
            .reader()
            .aborted_transactions(Offset(0), Offset(9))
            .expect("readable");
        assert_eq!(none, []);
        try_append(&mut log, marker(1, 0, false), 0, AppendOrigin::Coordinator).expect("it fits");
        let aborted = log
            .reader()
            .aborted_transactions(Offset(0), Offset(9))
            .expect("readable");
        assert_eq!(aborted.len(), 1);
    }
}

#[test]
fn a_log_accepts_no_records_after_a_failed_write() {
    let disk = SimDisk::new(1);
    let fixture = LogFixture::simulated(&disk, small_options());
    let mut log = fixture.open_new();
    append(&mut log, batch(1, 60, 500));
    disk.fail(Op::Write, ".log", ErrorKind::Other, 1);
    for attempt in 0..3 {
        let failed = try_append(&mut log, batch(1, 60, 500), 0, AppendOrigin::Client);
        let error = failed.expect_err("the disk fails");
        assert!(
            matches!(error, AppendError::Fault(_)) && !is_full(&error),
            "{attempt}"
        );
    }
    assert!(log.start_flush().is_err());
    assert_eq!(
        read(&log.reader(), 0, 100, Offset(1)),
        [0],
        "reading goes on"
    );
    assert_eq!(log.log_end(), Offset(1));
}

#[test]
fn a_failed_sync_never_raises_the_recovery_point() {
    let disk = SimDisk::new(1);
    let fixture = LogFixture::simulated(&disk, small_options());
    let mut log = fixture.open_new();
    append(&mut log, batch(1, 60, 500));
    let flush = log
        .start_flush()
        .expect("it starts")
        .expect("there is something");
    disk.fail(Op::Sync, ".log", ErrorKind::Other, 1);
    let fault = flush.run().expect_err("the sync fails");
    log.flush_failed(&fault);
    assert_eq!(log.recovery_point(), Offset(0));
    assert!(try_append(&mut log, batch(1, 60, 500), 0, AppendOrigin::Client).is_err());
    assert!(log.flush(at(1_000).mono).is_err());
}

#[test]
fn a_failure_while_a_segment_is_opened_leaves_the_old_log_or_the_new_one() {
    for op in [Op::Open, Op::Write, Op::SetLen, Op::Stat, Op::RemoveFile] {
        for kind in [ErrorKind::StorageFull, ErrorKind::Other] {
            let disk = SimDisk::new(1);
            let fixture = LogFixture::simulated(&disk, small_options());
            let mut log = fixture.open_new();
            append(&mut log, producer_batch(1, 0, 0, 3, false));
            disk.fail_next(op, kind);
            let rolled = log.roll(at(1_000));
            disk.heal();
            assert_eq!(log.log_end(), Offset(3));
            let next = try_append(
                &mut log,
                producer_batch(1, 0, 3, 1, false),
                0,
                AppendOrigin::Client,
            );
            let broken = rolled.is_err() && kind == ErrorKind::Other;
            assert_eq!(next.is_err(), broken, "{op:?} {kind:?}");
            let end = log.log_end();
            drop(log);
            disk.kill();
            let (log, _) = fixture.open_after_crash(Offset(0), Offset(0));
            assert_eq!(log.log_end(), end, "{op:?} {kind:?}");
            check_intact(&fixture, &log);
        }
    }
}

#[test]
fn a_flush_of_a_deleted_partition_succeeds() {
    let disk = SimDisk::new(1);
    let fixture = LogFixture::simulated(&disk, small_options());
    let mut log = fixture.open_new();
    append(&mut log, batch(1, 60, 500));
    log.assign_epoch_start(Epoch(3), Offset(1));
    let flush = log
        .start_flush()
        .expect("it starts")
        .expect("there is something");
    drop(log);
    let deleted_dir = fixture.dir().with_file_name("t-0.0123-delete");
    fixture
        .disk
        .rename(&fixture.dir(), &deleted_dir)
        .expect("it is renamed");
    flush.run().expect("nothing of it need last");
}

#[test]
fn an_emptied_log_keeps_its_last_epoch_after_a_crash() {
    let disk = SimDisk::new(1);
    let fixture = LogFixture::simulated(&disk, small_options());
    let mut log = fixture.open_new();
    try_append(&mut log, batch(3, 60, 500), 4, AppendOrigin::Client).expect("it is appended");
    log.roll(at(1_000)).expect("it rolls");
    assert!(log.advance_log_start(&DeletionRequest(Offset(3))));
    log.retention(at(1_000), Offset(3)).expect("it runs");
    // The first recovery may move the epoch's start offset, and the second one reads that from the checkpoint.
    for _ in 0..2 {
        log.flush(at(2_000).mono).expect("it is flushed");
        drop(log);
        disk.kill();
        (log, _) = fixture.open_after_crash(Offset(3), Offset(3));
        assert_eq!(log.reader().latest_epoch(), Some(Epoch(4)));
    }
}
