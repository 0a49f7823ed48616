//! Counts the calls of the disk and the memory that reads need.

use milena_base::{Offset, Timestamp};
use milena_disk::{Disk, Op, OpenMode, SimDisk};
use milena_log::{AppendOrigin, Log, LogOptions, ReadExtent};
use milena_testkit::peak_memory;

use crate::harness::{
    LogFixture, append, at, batch, marker, producer_batch, small_options, try_append,
};

const ABORTS: i64 = 1000;
const TXN_ENTRY_BYTES: usize = 34;

/// Producer `n` has a record at offset `2 n`, followed by its abort marker.
fn log_with_aborts(disk: &SimDisk) -> Log {
    let options = LogOptions {
        index_interval_bytes: 100,
        ..LogOptions::default()
    };
    let mut log = LogFixture::simulated(disk, options).open_new();
    for id in 0..ABORTS {
        append(&mut log, producer_batch(id, 0, 0, 1, true));
        let origin = AppendOrigin::Marker {
            transaction_version: 0,
        };
        try_append(&mut log, marker(id, 0, false), 0, origin).unwrap();
    }
    log
}

fn aborted_producers(log: &Log, from: i64, to: i64) -> Vec<i64> {
    let aborted = log.reader().aborted_transactions(Offset(from), Offset(to));
    aborted.unwrap().iter().map(|txn| txn.producer_id).collect()
}

#[test]
fn a_read_after_many_aborts_needs_one_index_entry() {
    let disk = SimDisk::new(1);
    let mut log = log_with_aborts(&disk);
    append(&mut log, batch(1, 10, 700));
    let reader = log.reader();
    let offset = Offset(2 * ABORTS);
    let slice = reader.read(offset, 1000, Offset::MAX, true).unwrap();

    let reads = disk.calls(Op::Read);
    let memory =
        peak_memory(|| assert!(reader.aborted_in_slice(offset, &slice).unwrap().is_empty()));
    assert_eq!(disk.calls(Op::Read) - reads, 1);
    assert!(memory.bytes < 1000, "{} bytes", memory.bytes);
}

#[test]
fn the_aborts_of_any_range_are_found_with_a_search() {
    let disk = SimDisk::new(1);
    let log = log_with_aborts(&disk);
    for from in 0..2 * ABORTS {
        let reads = disk.calls(Op::Read);
        assert_eq!(aborted_producers(&log, from, from + 1), [from / 2]);
        assert!(disk.calls(Op::Read) - reads <= 7);
    }
    assert_eq!(aborted_producers(&log, 21, 1800), Vec::from_iter(10..900));
}

#[test]
fn zeros_in_the_transaction_index_hide_no_other_abort() {
    let disk = SimDisk::new(1);
    let log = log_with_aborts(&disk);
    let path = "/data/t-0/00000000000000000000.txnindex";
    let index = disk.open(path.as_ref(), OpenMode::ReadWrite).unwrap();
    for entry in [ABORTS / 2, ABORTS - 1] {
        let position = entry as u64 * TXN_ENTRY_BYTES as u64;
        index
            .write_all_at(&[&[0; TXN_ENTRY_BYTES]], position)
            .unwrap();
    }

    assert_eq!(aborted_producers(&log, 20, 22), [10]);
    assert_eq!(aborted_producers(&log, 1800, 1802), [900]);
}

#[test]
fn a_lookup_by_timestamp_reads_a_small_batch_once_and_an_empty_log_not_at_all() {
    let disk = SimDisk::new(1);
    let mut log = LogFixture::simulated(&disk, LogOptions::default()).open_new();
    let calls = || disk.calls(Op::Read) + disk.calls(Op::Stat);
    let look_up = |log: &Log| {
        let before = calls();
        let found = log.reader().offset_for_timestamp(Timestamp(1)).unwrap();
        (found.map(|found| found.offset), calls() - before)
    };

    assert_eq!(look_up(&log), (None, 0));
    append(&mut log, batch(1, 10, 700));
    assert_eq!(look_up(&log), (Some(Offset::ZERO), 1));
}

#[test]
fn a_measurement_equals_the_read_across_appends_rolls_and_truncations() {
    const OFFSET: Offset = Offset(5);
    let mut log = LogFixture::simulated(&SimDisk::new(1), small_options()).open_new();
    let reader = log.reader();
    let mut extent = ReadExtent::default();

    // After the truncation, the same offsets have other positions.
    for (value_bytes, bytes_max) in [(500, 1 << 20), (100, 1 << 20), (300, 2000)] {
        for _ in 0..40 {
            append(&mut log, batch(2, value_bytes, 700));
            let bound = reader.log_end() - 2;
            if bound > OFFSET {
                let measured = reader.measure(OFFSET, bytes_max, bound, &extent).unwrap();
                let slice = reader.read(OFFSET, bytes_max, bound, false).unwrap();
                let spans_segments = reader.segment_base_of(bound - 1) > slice.segment_base;
                assert_eq!(slice.has_later_segment, spans_segments);

                let expected = (!spans_segments).then_some(slice.len());
                assert_eq!(measured.as_ref().map(ReadExtent::bytes), expected);
                extent = measured.unwrap_or(extent);
            }
        }

        log.truncate_to(Offset(2), at(1_000)).unwrap();
        let truncated = reader.measure(OFFSET, bytes_max, Offset::MAX, &extent);
        assert!(truncated.unwrap().is_none(), "the read reports the error");
    }
}
