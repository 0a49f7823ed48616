//! Message formats 0 and 1.

use std::assert_matches;

use bytes::Bytes;
use milena_base::{Epoch, Offset, Prng, Timestamp};
use milena_records::{
    Batch, BatchError, Codec, Compression, Limits, Record, TimestampType, batches,
    check_replicated, encode_messages, retain_records,
};
use milena_testkit::layout;

/// zstd is younger than these formats.
const CODECS: [Compression; 4] = [
    Compression::None,
    Compression::Gzip,
    Compression::Snappy,
    Compression::Lz4,
];

fn record(offset: i64, timestamp: i64) -> Record {
    Record {
        offset: Offset(offset),
        timestamp: Timestamp(timestamp),
        sequence: -1,
        attributes: 0,
        key: (offset % 3 != 0).then(|| Bytes::from(format!("key {offset}"))),
        value: (offset % 5 != 0).then(|| Bytes::from(format!("value {offset}"))),
        headers: Vec::new(),
        size: 0,
    }
}

fn sample(magic: i8, compression: Compression, clock: TimestampType) -> (Vec<Record>, Bytes) {
    let records: Vec<Record> = (11..19)
        .map(|offset| match (magic, clock) {
            (0, _) => record(offset, -1),
            (_, TimestampType::LogAppendTime) => record(offset, 9_000),
            _ => record(offset, 1_000 + offset * 7 % 10),
        })
        .collect();
    let bytes = encode_messages(magic, Codec::of(compression), clock, &records);
    (records, bytes.expect("it is encoded"))
}

fn read(bytes: &Bytes) -> Vec<Record> {
    let mut records = Vec::new();
    for batch in batches(bytes.clone()) {
        let batch = batch.expect("a batch");
        batch.check_crc().expect("intact");
        let old = batch.old_messages(Limits::default()).expect("an old one");
        assert!(old.flatten().all(|message| message.is_intact()));
        for record in batch.records(Limits::default()) {
            let record = record.expect("readable");
            records.push(Record { size: 0, ..record });
        }
    }
    records
}

#[test]
fn messages_of_formats_0_and_1_keep_offsets_timestamps_keys_and_values() {
    for compression in CODECS {
        for (magic, clock) in [
            (0, TimestampType::NoTimestampType),
            (1, TimestampType::CreateTime),
            (1, TimestampType::LogAppendTime),
        ] {
            let (records, bytes) = sample(magic, compression, clock);
            assert_eq!(read(&bytes), records, "{magic} {compression}");
            let copied = check_replicated(bytes.clone()).expect("a follower takes them");
            let last = copied.last().expect("there are some").header();
            assert_eq!(last.last_offset(), Offset(18));
            assert_eq!((last.magic(), last.timestamp_type()), (magic, clock));
            let stored: Vec<u8> = copied
                .iter()
                .flat_map(|batch| batch.parts().concat())
                .collect();
            assert_eq!(stored, bytes, "byte for byte");
        }
    }
}

#[test]
fn messages_that_compaction_keeps_become_a_batch_of_format_2() {
    for compression in &CODECS[1..] {
        for magic in [0, 1] {
            let (records, bytes) = sample(magic, *compression, TimestampType::CreateTime);
            let batch = Batch::parse(bytes).expect("one batch");
            let keep: Vec<bool> = (0..records.len()).map(|at| at % 3 == 1).collect();
            let retained =
                retain_records(&batch, &keep, None, Limits::default()).expect("rewritten");
            let retained = Batch::parse(retained).expect("one batch");
            retained.check_crc().expect("intact");
            let header = retained.header();
            assert_eq!((header.magic(), header.leader_epoch()), (2, Epoch::ZERO));
            assert_eq!(header.compression(), Ok(*compression));
            assert_eq!(header.base_offset(), Offset(12));
            assert_eq!(header.last_offset(), Offset(18));
            let expected = records.into_iter().skip(1).step_by(3);
            let found = retained.records(Limits::default()).map(|record| Record {
                size: 0,
                ..record.expect("readable")
            });
            assert!(found.eq(expected), "{magic} {compression}");
        }
    }
}

#[test]
fn a_wrapper_with_offset_0_has_absolute_inner_offsets() {
    let (_, bytes) = sample(1, Compression::Gzip, TimestampType::CreateTime);
    let mut bytes = bytes.to_vec();
    bytes[layout::BASE_OFFSET].fill(0);
    let found: Vec<i64> = read(&bytes.into()).iter().map(|r| r.offset.0).collect();
    assert_eq!(found, [0, 1, 2, 3, 4, 5, 6, 7]);
}

#[test]
fn damaged_messages_are_refused_and_cause_no_panic() {
    let limits = Limits {
        record_bytes_max: 1 << 20,
        batch_bytes_max: 1 << 22,
    };
    let mut prng = Prng::new(5);
    for _ in 0..4_000 {
        let magic = prng.below(2) as i8;
        let compression = CODECS[prng.below(4) as usize];
        let (_, bytes) = sample(magic, compression, TimestampType::CreateTime);
        let mut bytes = bytes.to_vec();
        let at = prng.below(bytes.len() as u64) as usize;
        bytes[at] ^= 1 << prng.below(8);
        bytes.truncate(bytes.len() - prng.below(3) as usize);
        let bytes = Bytes::from(bytes);
        for batch in batches(bytes.clone()).flatten() {
            let _ = batch.records(limits).count();
        }
        // The offset and the length are outside of the checksum.
        let covered =
            at % bytes.len() >= layout::old_message::CRC.end && compression != Compression::None;
        if let (true, Ok(copied)) = (covered, check_replicated(bytes)) {
            assert!(copied.is_empty(), "byte {at}");
        }
    }
    let (_, bytes) = sample(1, Compression::None, TimestampType::CreateTime);
    let mut bytes = bytes.to_vec();
    bytes[layout::old_message::KEY] ^= 1;
    let refused = check_replicated(bytes.into());
    assert_matches!(refused, Err(BatchError::Crc { .. }));
}
