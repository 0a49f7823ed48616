//! The number of disk calls at the end of a log, where replicas read and append.

use std::assert_matches;

use milena_base::{Epoch, Offset};
use milena_disk::{Op, SimDisk};
use milena_log::{Log, LogOptions};

use crate::harness::*;

/// A log in which every batch but the first gets an index entry.
fn open(disk: &SimDisk) -> Log {
    let options = LogOptions {
        segment_bytes: 1 << 20,
        index_interval_bytes: 1,
        ..small_options()
    };
    LogFixture::simulated(disk, options).open_new()
}

/// Appends batches of two records in one call, as a follower does with one response.
fn replicate(log: &mut Log, batches: i64, value_bytes: usize) {
    let stamped = (0..batches).map(|index| {
        let mut batch = batch(2, value_bytes, 500);
        batch.stamp(log.log_end() + 2 * index, Epoch(0), None);
        batch
    });
    let stamped: Vec<_> = stamped.collect();
    log.append_as_follower(&stamped, at(1_000)).unwrap();
}

#[test]
fn the_last_batches_are_found_without_reading_a_file() {
    let disk = SimDisk::new(1);
    let mut log = open(&disk);
    replicate(&mut log, 17, 10);
    for value_bytes in [20, 30, 40] {
        append(&mut log, batch(2, value_bytes, 500));
    }
    let reader = log.reader();
    let reads_before = disk.calls(Op::Read);
    for offset in 24..38 {
        let slice = reader.read(Offset(offset), 1 << 20, Offset(38), true);
        assert_eq!(slice.unwrap().first_offset, Offset(offset / 2 * 2));
    }
    assert_eq!(disk.calls(Op::Read), reads_before);
    for offset in 0..38 {
        let expected: Vec<i64> = (offset / 2 * 2..38).step_by(2).collect();
        assert_eq!(read(&reader, offset, 1 << 20, Offset(38)), expected);
        assert_eq!(read(&reader, offset, 1, Offset(38)), expected[..1]);
    }
}

#[test]
fn truncated_batches_are_not_found_at_their_old_positions() {
    let disk = SimDisk::new(1);
    let mut log = open(&disk);
    replicate(&mut log, 4, 10);
    log.truncate_to(Offset(2), at(1_000)).unwrap();
    let mut after_gap = batch(2, 300, 500);
    after_gap.stamp(Offset(6), Epoch(0), None);
    log.append_as_follower(&[after_gap], at(1_000)).unwrap();
    for offset in 2..8 {
        assert_eq!(read(&log.reader(), offset, 1, Offset(8)), [6]);
    }
}

#[test]
fn a_follower_writes_its_offset_index_only_when_the_buffer_is_full() {
    let disk = SimDisk::new(1);
    let mut log = open(&disk);
    replicate(&mut log, 1, 10);
    replicate(&mut log, 1, 10);
    let writes_before = disk.calls(Op::Write);
    for _ in 0..100 {
        replicate(&mut log, 3, 10);
    }
    // One write holds about 30 of the 300 entries.
    let index_writes = disk.calls(Op::Write) - writes_before - 100;
    assert!((9..=10).contains(&index_writes), "{index_writes} writes");
    for offset in (0..log.log_end().0).step_by(2) {
        assert_eq!(read(&log.reader(), offset, 1, Offset::MAX), [offset]);
    }
}

#[test]
fn a_device_error_while_a_slice_is_sent_fails_the_next_read() {
    let disk = SimDisk::new(1);
    let mut log = open(&disk);
    replicate(&mut log, 1, 10);
    let reader = log.reader();
    let read = || reader.read(Offset(0), 1 << 20, Offset(2), true);
    let slice = read().unwrap().file.unwrap();
    slice.report_error(&std::io::ErrorKind::BrokenPipe.into());
    assert!(read().is_ok());
    slice.report_error(&std::io::Error::from_raw_os_error(5));
    assert_matches!(read(), Err(milena_log::ReadError::Fault(_)));
}
