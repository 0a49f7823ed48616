//! Logs with messages of formats 0 and 1, and indexes of older brokers.

use bytes::Bytes;
use milena_base::{Offset, Timestamp};
use milena_log::{Log, LogOptions, OpenHints, parse_offset_index};
use milena_records::{
    Codec, Compression, Limits, Record, TimestampType, batches, check_replicated, encode_messages,
};

use crate::cleaning::{clean, cleaner, compacted};
use crate::harness::*;

/// Messages at these offsets. Their keys are `a` to `e` in turns, and every seventh is a tombstone.
fn messages(magic: i8, compression: Compression, offsets: std::ops::Range<i64>) -> Bytes {
    let record = |offset: i64| Record {
        offset: Offset(offset),
        timestamp: Timestamp(if magic == 0 { -1 } else { 10_000 + offset }),
        sequence: -1,
        attributes: 0,
        key: Some(Bytes::from(vec![b'a' + (offset % 5) as u8])),
        value: (offset % 7 != 0).then(|| Bytes::from(vec![b'v'; 40])),
        headers: Vec::new(),
        size: 0,
    };
    let records: Vec<Record> = offsets.map(record).collect();
    let codec = Codec::of(compression);
    let clock = TimestampType::CreateTime;
    encode_messages(magic, codec, clock, &records).expect("it is encoded")
}

fn copy(log: &mut Log, bytes: Bytes) {
    let batches = check_replicated(bytes).expect("intact");
    log.append_as_follower(&batches, at(1_000))
        .expect("it is taken");
}

/// Wrappers and plain messages of both formats, and then batches of format 2.
fn append_mixed_formats(log: &mut Log) {
    for first in (0..400).step_by(20) {
        let magic = i8::from(first >= 200);
        let compression = match first % 40 {
            0 => Compression::Gzip,
            _ => Compression::None,
        };
        copy(log, messages(magic, compression, first..first + 20));
    }
    for _ in 0..20 {
        append(log, batch(5, 100, 20_000));
    }
}

fn offsets(log: &Log) -> Vec<i64> {
    let reader = log.reader();
    crate::damage::assert_sound(&reader, "old formats");
    let mut found = Vec::new();
    let mut next = log.log_start();
    while next < log.log_end() {
        let slice = reader.read(next, 1_000, log.log_end(), true);
        let Some(file) = slice.expect("in range").file else {
            break;
        };
        let bytes = file.read().expect("readable");
        for batch in batches(bytes.into()) {
            let batch = batch.expect("a batch");
            next = batch.header().next_offset();
            let records = batch.records(Limits::default());
            found.extend(records.map(|record| record.expect("a record").offset.0));
        }
    }
    found
}

#[test]
fn a_log_of_all_formats_is_read_found_by_time_cut_and_recovered() {
    let fixture = LogFixture::new(small_options());
    let mut log = fixture.open_new();
    append_mixed_formats(&mut log);
    assert_eq!(offsets(&log), Vec::from_iter(0..500));
    let reader = log.reader();
    for (time, offset) in [(10_205, 205), (10_399, 399), (10_400, 400), (1, 200)] {
        let found = reader.offset_for_timestamp(Timestamp(time));
        let found = found.expect("readable").expect("there is one");
        assert_eq!(found.offset, Offset(offset), "{time}");
    }
    drop(log);
    let (mut log, opened) = fixture.open_after_crash(Offset::ZERO, Offset::ZERO);
    assert_eq!((opened.truncated_bytes, opened.dropped_segments), (0, 0));
    assert_eq!(offsets(&log), Vec::from_iter(0..500));
    // Offset 245 is within a wrapper, which is removed as a whole.
    log.truncate_to(Offset(245), at(2_000)).expect("it is cut");
    assert_eq!(offsets(&log), Vec::from_iter(0..240));
    assert_eq!(log.log_end(), Offset(245));
}

#[test]
fn a_damaged_old_message_ends_the_log_after_a_crash() {
    let fixture = LogFixture::new(small_options());
    let mut log = fixture.open_new();
    copy(&mut log, messages(1, Compression::Snappy, 0..20));
    copy(&mut log, messages(1, Compression::Snappy, 20..40));
    drop(log);
    let name = "00000000000000000000.log";
    let mut bytes = fixture.bytes(name);
    let last = bytes.len() - 1;
    bytes[last] ^= 1;
    std::fs::write(fixture.dir().join(name), bytes).expect("it is written");
    let (log, opened) = fixture.open_after_crash(Offset::ZERO, Offset::ZERO);
    assert!(opened.truncated_bytes > 0);
    assert_eq!(offsets(&log), Vec::from_iter(0..20));
}

#[test]
fn an_old_message_truncated_after_its_magic_byte_ends_the_log() {
    let fixture = LogFixture::new(small_options());
    let mut log = fixture.open_new();
    copy(&mut log, messages(1, Compression::Gzip, 0..20));
    let whole = log.reader().size_bytes() as usize;
    copy(&mut log, messages(1, Compression::Gzip, 20..40));
    drop(log);
    let name = "00000000000000000000.log";
    let bytes = fixture.bytes(name);
    std::fs::write(fixture.dir().join(name), &bytes[..whole + 17]).expect("it is written");
    let (log, opened) = fixture.open_after_crash(Offset::ZERO, Offset::ZERO);
    assert_eq!(opened.truncated_bytes, 17);
    assert_eq!(offsets(&log), Vec::from_iter(0..20));
}

#[test]
fn indexes_of_older_brokers_are_used_without_a_recovery() {
    let fixture = LogFixture::new(small_options());
    let mut log = fixture.open_new();
    append_mixed_formats(&mut log);
    log.close_cleanly(at(2_000)).expect("it closes");
    // Kafka 1.0 noted the first offset of a batch, and followers the last one of several batches.
    for file in fixture
        .file_names()
        .iter()
        .filter(|n| n.ends_with(".index"))
    {
        let base: i64 = file.split('.').next().unwrap().parse().unwrap();
        let log_file = fixture.bytes(&file.replace(".index", ".log"));
        let entries = parse_offset_index(&fixture.bytes(file)).expect("an index");
        let mut bytes = Vec::new();
        for (index, entry) in entries.iter().enumerate() {
            let rest = Bytes::copy_from_slice(&log_file[entry.position as usize..]);
            let batches: Vec<_> = batches(rest).take(3).flatten().collect();
            let first = batches[0].records(Limits::default()).next();
            let offset = match index % 2 {
                0 => first.unwrap().unwrap().offset,
                _ => batches.last().unwrap().header().last_offset(),
            };
            bytes.extend(((offset.0 - base) as u32).to_be_bytes());
            bytes.extend(entry.position.to_be_bytes());
        }
        std::fs::write(fixture.dir().join(file), bytes).expect("it is written");
    }
    let hints = OpenHints {
        clean: true,
        ..OpenHints::NEW
    };
    let (log, opened) = fixture.open(hints);
    assert_eq!(opened.recovered_segments, 0);
    assert_eq!(offsets(&log), Vec::from_iter(0..500));
    assert_eq!(log.log_end(), Offset(500));
}

#[test]
fn a_segment_begins_no_later_than_the_first_record_of_a_compressed_message() {
    let fixture = LogFixture::new(LogOptions {
        segment_bytes: 100,
        ..small_options()
    });
    let mut log = fixture.open_new();
    for first in [0, 20, 40] {
        copy(&mut log, messages(1, Compression::Gzip, first..first + 20));
    }
    let sizes = log.reader().segment_sizes();
    let bases: Vec<i64> = sizes.iter().map(|(base, _)| base.0).collect();
    assert_eq!(bases, [0, 20, 40]);
}

#[test]
fn compaction_keeps_the_newest_old_message_of_each_key() {
    let fixture = LogFixture::new(compacted());
    let mut log = fixture.open_new();
    for magic in [0, 1] {
        for compression in [Compression::None, Compression::Gzip] {
            for _ in 0..10 {
                let end = log.log_end().0;
                copy(&mut log, messages(magic, compression, end..end + 10));
            }
        }
    }
    log.roll(at(1_000)).expect("it rolls");
    let (cleaned_to, stats) = clean(&mut log, None, 2_000, &cleaner()).expect("it is cleaned");
    assert_eq!(cleaned_to, Offset(400));
    assert_eq!((stats.records_read, stats.records_kept), (400, 5));
    // 399 is a tombstone, and stays until later segments are clean.
    assert_eq!(offsets(&log), Vec::from_iter(395..400));
    drop(log);
    let (log, _) = fixture.open_after_crash(Offset::ZERO, Offset::ZERO);
    assert_eq!(offsets(&log), Vec::from_iter(395..400));
}
