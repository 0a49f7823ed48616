//! A copy of a log whose log start offset lies within a batch, after DeleteRecords.

use milena_base::{Epoch, Offset};
use milena_log::{DeletionRequest, Log};
use milena_records::check_replicated;

use crate::harness::*;

/// A log with batches from 0 to 5, 6 to 9 and 10 to 11. All records before 8 are deleted.
fn with_start_within(fixture: &LogFixture) -> Log {
    let mut log = fixture.open_new();
    append(&mut log, batch(6, 10, 500));
    append(&mut log, producer_batch(3, 0, 0, 4, false));
    append(&mut log, producer_batch(3, 0, 4, 2, false));
    log.advance_log_start(&DeletionRequest(Offset(8)));
    log
}

/// Copies the batches that are missing in `copy`.
fn copy_rest(log: &Log, copy: &mut Log) {
    let read = log
        .reader()
        .read(copy.log_end(), 1_000, log.log_end(), true);
    let file = read.expect("in range").file.expect("there is a batch");
    let batches = check_replicated(file.read().expect("readable").into());
    let appended = copy.append_as_follower(&batches.expect("sound"), at(1_000));
    appended.expect("it is taken");
}

#[test]
fn a_copy_whose_start_offset_lies_within_a_batch_gets_the_whole_batch() {
    let fixture = LogFixture::new(small_options());
    let log = with_start_within(&fixture);
    let copy_fixture = LogFixture::new(small_options());
    let mut copy = copy_fixture.open_new();
    copy.truncate_fully_and_start_at(Offset(8), at(1_000))
        .expect("the log restarts at the offset");
    copy_rest(&log, &mut copy);
    let bounds = |log: &Log| (log.log_start(), log.log_end());
    assert_eq!(bounds(&copy), (Offset(8), Offset(12)));
    assert_eq!(read(&copy.reader(), 8, 1_000, Offset(12)), [6, 10]);
    let epoch_end = |log: &Log| log.reader().end_offset_for_epoch(Epoch(0));
    assert_eq!(epoch_end(&copy), epoch_end(&log));
    let name = "00000000000000000006.log";
    assert!(
        copy_fixture.bytes(name)
            == fixture.bytes("00000000000000000000.log")[batch(6, 10, 500).len()..]
    );
    drop(copy);
    // The checkpoints may be from before the first batch, or from before the copy began.
    for (recovery_point, log_start) in [(8, 8), (0, 0)] {
        let (copy, _) = copy_fixture.open_after_crash(Offset(recovery_point), Offset(log_start));
        let start = Offset(log_start.max(6));
        assert_eq!(bounds(&copy), (start, Offset(12)));
        assert_eq!(copy.active_producers().len(), 1);
    }
}

#[test]
fn a_copy_that_crashed_before_its_first_batch_keeps_its_log_start_offset() {
    let fixture = LogFixture::new(small_options());
    let log = with_start_within(&fixture);
    let copy_fixture = LogFixture::new(small_options());
    let mut copy = copy_fixture.open_new();
    copy.truncate_fully_and_start_at(Offset(8), at(1_000))
        .expect("the log restarts at the offset");
    copy_rest(&log, &mut copy);
    drop(copy);
    let path = copy_fixture.dir().join("00000000000000000006.log");
    std::fs::write(path, []).expect("it is emptied");
    let (mut copy, _) = copy_fixture.open_after_crash(Offset(8), Offset(8));
    assert_eq!((copy.log_start(), copy.log_end()), (Offset(8), Offset(8)));
    copy_rest(&log, &mut copy);
    assert_eq!(copy.log_end(), Offset(12));
}
