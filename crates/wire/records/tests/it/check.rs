//! The rules for a produce request, one by one.

use std::ops::Range;

use bytes::Bytes;
use milena_base::{Epoch, ErrorCode, Offset, Prng, Timestamp};
use milena_records::{
    Batch, BatchBuilder, CheckOptions, Codec, Compression, Limits, NewRecord, Rejected,
    TimestampType, ValidBatch, check,
};
use milena_testkit::layout::{self, low_byte};

use crate::{NOW, patched, plain, resealed, sample};

fn two_records() -> ValidBatch {
    let mut builder = BatchBuilder::new(Codec::NONE);
    builder.append(plain(b"first")).unwrap();
    builder.append(plain(b"second")).unwrap();
    builder.build()
}

fn refused(bytes: impl Into<Bytes>, options: &CheckOptions) -> Rejected {
    check(bytes.into(), options, NOW).unwrap_err()
}

fn code(bytes: impl Into<Bytes>) -> ErrorCode {
    refused(bytes, &CheckOptions::default()).code
}

#[test]
fn a_produce_request_needs_exactly_one_batch_of_format_2() {
    let good = two_records().to_bytes();
    assert_eq!(code(""), ErrorCode::InvalidRecord);
    assert_eq!(code(good.slice(..good.len() - 1)), ErrorCode::InvalidRecord);
    assert_eq!(
        code([&good[..], &good[..]].concat()),
        ErrorCode::InvalidRecord
    );
    for magic in [0, 1] {
        let old = patched(&two_records(), |bytes| bytes[layout::MAGIC] = magic);
        assert_eq!(code(old), ErrorCode::InvalidRecord);
    }
    assert_eq!(
        code(patched(&two_records(), |bytes| bytes[layout::MAGIC] = 3)),
        ErrorCode::CorruptMessage
    );
    let mut tiny = good.to_vec();
    tiny[layout::LENGTH].copy_from_slice(&13i32.to_be_bytes());
    assert_eq!(code(tiny), ErrorCode::CorruptMessage);
}

#[test]
fn an_incomplete_batch_after_the_first_one_is_ignored() {
    let good = two_records().to_bytes();
    let with_tail = [&good[..], &good[..40]].concat();
    let valid = check(with_tail.into(), &CheckOptions::default(), NOW).unwrap();
    assert_eq!(valid.to_bytes(), good);
}

#[test]
fn a_changed_byte_in_a_batch_is_refused() {
    let good = two_records().to_bytes();
    let sequence_and_count = layout::BASE_SEQUENCE.start..layout::RECORD_COUNT.end;
    for at in (layout::CRC.start..good.len()).filter(|at| !sequence_and_count.contains(at)) {
        let mut bytes = good.to_vec();
        bytes[at] ^= 0x10;
        assert_eq!(code(bytes), ErrorCode::CorruptMessage, "byte {at}");
    }
}

#[test]
fn invalid_batch_headers_of_clients_are_refused() {
    let set = |field: Range<usize>, value: i32| {
        patched(&two_records(), |bytes| {
            bytes[field].copy_from_slice(&value.to_be_bytes())
        })
    };
    assert_eq!(
        code(set(layout::RECORD_COUNT, 0)),
        ErrorCode::InvalidRecord,
        "no records"
    );
    assert_eq!(
        code(set(layout::RECORD_COUNT, -1)),
        ErrorCode::InvalidRecord
    );
    assert_eq!(
        code(set(layout::RECORD_COUNT, 3)),
        ErrorCode::InvalidRecord,
        "count and offsets differ"
    );
    assert_eq!(
        code(set(layout::LAST_OFFSET_DELTA, 5)),
        ErrorCode::InvalidRecord,
        "offsets and count differ"
    );
    assert_eq!(
        code(set(layout::LAST_OFFSET_DELTA, -3)),
        ErrorCode::InvalidRecord
    );
    let control = patched(&two_records(), |bytes| {
        bytes[low_byte(layout::ATTRIBUTES)] |= layout::CONTROL_FLAG
    });
    assert_eq!(code(control), ErrorCode::InvalidRecord);
    let moved = patched(&two_records(), |bytes| {
        bytes[low_byte(layout::BASE_OFFSET)] = 1
    });
    assert_eq!(code(moved), ErrorCode::InvalidRecord, "base offset 1");
    let unsequenced = patched(&two_records(), |bytes| {
        bytes[layout::PRODUCER_ID].copy_from_slice(&9i64.to_be_bytes())
    });
    assert_eq!(code(unsequenced), ErrorCode::InvalidRecord);
    let unknown_codec = patched(&two_records(), |bytes| {
        bytes[low_byte(layout::ATTRIBUTES)] = 5
    });
    assert_eq!(code(unknown_codec), ErrorCode::InvalidRecord);
}

#[test]
fn too_small_and_too_large_record_counts_are_refused() {
    let with_count = |count: i32| {
        patched(&two_records(), |bytes| {
            bytes[layout::RECORD_COUNT].copy_from_slice(&count.to_be_bytes());
            bytes[layout::LAST_OFFSET_DELTA].copy_from_slice(&(count - 1).to_be_bytes());
        })
    };
    assert_eq!(
        code(with_count(1)),
        ErrorCode::InvalidRecord,
        "bytes are left"
    );
    assert_eq!(
        code(with_count(3)),
        ErrorCode::InvalidRecord,
        "bytes are missing"
    );
}

#[test]
fn batches_above_the_size_limits_are_refused() {
    let good = two_records().to_bytes();
    let options = CheckOptions {
        message_bytes_max: good.len() - 1,
        ..Default::default()
    };
    assert_eq!(refused(good, &options).code, ErrorCode::MessageTooLarge);

    let mut builder = BatchBuilder::new(Compression::Zstd);
    builder.append(plain(&vec![0; 1 << 20])).unwrap();
    let bomb = builder.build().to_bytes();
    assert!(bomb.len() < 300);
    let small_records = CheckOptions {
        limits: Limits {
            record_bytes_max: 1 << 19,
            ..Default::default()
        },
        ..Default::default()
    };
    assert_eq!(
        refused(bomb.clone(), &small_records).code,
        ErrorCode::InvalidRecord
    );
    let small_batches = CheckOptions {
        limits: Limits {
            batch_bytes_max: 1 << 19,
            ..Default::default()
        },
        ..Default::default()
    };
    assert_eq!(
        refused(bomb, &small_batches).code,
        ErrorCode::MessageTooLarge
    );
}

#[test]
fn old_produce_versions_cannot_use_zstd() {
    let batch = sample(Compression::Zstd, 3, &mut Prng::new(5)).to_bytes();
    let version = |produce_version| CheckOptions {
        produce_version,
        ..Default::default()
    };
    assert_eq!(
        refused(batch.clone(), &version(6)).code,
        ErrorCode::UnsupportedCompressionType
    );
    assert!(check(batch, &version(7), NOW).is_ok());
}

#[test]
fn a_compacted_topic_refuses_records_without_keys_and_names_them() {
    let mut builder = BatchBuilder::new(Codec::NONE);
    for key in [Some(&b"k"[..]), None, Some(b""), None] {
        builder.append(NewRecord { key, ..plain(b"v") }).unwrap();
    }
    let options = CheckOptions {
        compacted: true,
        ..Default::default()
    };
    for codec in Compression::ALL {
        let options = CheckOptions {
            compression: None,
            ..options.clone()
        };
        let mut builder = BatchBuilder::new(codec);
        for key in [Some(&b"k"[..]), None, Some(b""), None] {
            builder.append(NewRecord { key, ..plain(b"v") }).unwrap();
        }
        let rejected = refused(builder.build().to_bytes(), &options);
        assert_eq!(rejected.code, ErrorCode::InvalidRecord);
        let indexes: Vec<i32> = rejected
            .record_errors
            .iter()
            .map(|(index, _)| *index)
            .collect();
        assert_eq!(indexes, [1, 3]);
    }
}

#[test]
fn timestamps_outside_of_the_bounds_are_refused() {
    let options = CheckOptions {
        timestamp_before_ms_max: 1000,
        timestamp_after_ms_max: 500,
        ..Default::default()
    };
    let at = |timestamp: i64| {
        let mut builder = BatchBuilder::new(Codec::NONE);
        let record = NewRecord {
            timestamp: Timestamp(timestamp),
            ..plain(b"v")
        };
        builder.append(record).unwrap();
        check(builder.build().to_bytes(), &options, NOW)
    };
    assert!(at(NOW.0 - 1000).is_ok());
    assert!(at(NOW.0 + 500).is_ok());
    assert!(at(-1).is_ok());
    for timestamp in [NOW.0 - 1001, NOW.0 + 501, 0] {
        let rejected = at(timestamp).unwrap_err();
        assert_eq!(rejected.code, ErrorCode::InvalidTimestamp);
        assert_eq!(rejected.record_errors.len(), 1);
    }
}

#[test]
fn a_wrong_largest_timestamp_is_corrected() {
    let wrong_max = patched(&two_records(), |bytes| {
        bytes[layout::MAX_TIMESTAMP].copy_from_slice(&7i64.to_be_bytes())
    });
    let valid = check(wrong_max, &CheckOptions::default(), NOW).unwrap();
    assert_eq!(valid.max_timestamp(), NOW);
    Batch::parse(valid.to_bytes()).unwrap().check_crc().unwrap();
}

#[test]
fn a_producer_may_not_mark_log_append_time_where_the_broker_sets_it() {
    let mut builder = BatchBuilder::new(Codec::NONE).log_append_time(NOW);
    builder.append(plain(b"v")).unwrap();
    let marked = builder.build().to_bytes();
    let options = CheckOptions {
        timestamp_type: TimestampType::LogAppendTime,
        ..Default::default()
    };
    assert_eq!(
        refused(marked.clone(), &options).code,
        ErrorCode::InvalidTimestamp
    );
    // If the topic uses the create time, Kafka removes the flag.
    let valid = check(marked, &CheckOptions::default(), NOW).unwrap();
    assert_eq!(valid.header().timestamp_type(), TimestampType::CreateTime);
    Batch::parse(valid.to_bytes()).unwrap().check_crc().unwrap();
}

#[test]
fn the_compression_type_of_the_topic_replaces_that_of_the_producer() {
    let mut prng = Prng::new(6);
    for from in Compression::ALL {
        let sent = sample(from, 30, &mut prng);
        for to in Compression::ALL {
            let options = CheckOptions {
                compression: Some(to.into()),
                ..Default::default()
            };
            let mut valid = check(sent.to_bytes(), &options, NOW).unwrap();
            valid.stamp(Offset(50), Epoch(1), None);
            assert_eq!(valid.header().compression(), Ok(to));
            let stored = Batch::parse(valid.to_bytes()).unwrap();
            stored.check_crc().unwrap();
            let pairs = stored
                .records(Limits::default())
                .zip(sent.records(Limits::default()));
            for (stored, sent) in pairs {
                let (stored, sent) = (stored.unwrap(), sent.unwrap());
                assert_eq!(stored.offset, sent.offset + 50);
                assert_eq!((stored.timestamp, stored.key), (sent.timestamp, sent.key));
                assert_eq!((stored.value, stored.headers), (sent.value, sent.headers));
            }
        }
    }
}

#[test]
fn a_batch_that_grows_past_the_limit_is_refused() {
    let mut builder = BatchBuilder::new(Compression::Gzip);
    builder.append(plain(&[0; 10_000])).unwrap();
    let options = CheckOptions {
        message_bytes_max: 1000,
        compression: Some(Codec::NONE),
        ..Default::default()
    };
    let rejected = refused(builder.build().to_bytes(), &options);
    assert_eq!(rejected.code, ErrorCode::MessageTooLarge);
}

#[test]
fn offsets_in_a_batch_increase_by_one_or_are_corrected() {
    for compression in Compression::ALL {
        let mut builder = BatchBuilder::new(compression).producer(4, 0, 10);
        builder.append_at(1, plain(b"a")).unwrap();
        builder.append_at(2, plain(b"b")).unwrap();
        let odd = patched(&builder.build(), |bytes| {
            bytes[layout::LAST_OFFSET_DELTA].copy_from_slice(&1i32.to_be_bytes());
        });
        assert_eq!(code(odd.clone()), ErrorCode::InvalidRecord);
        let to = Compression::ALL[(compression.id() as usize + 1) % 5];
        let options = CheckOptions {
            compression: Some(to.into()),
            ..Default::default()
        };
        let valid = check(odd, &options, NOW).unwrap();
        let offsets: Vec<Offset> = valid
            .records(Limits::default())
            .map(|record| record.unwrap().offset)
            .collect();
        assert_eq!(offsets, [Offset(0), Offset(1)]);
        assert_eq!(valid.header().base_sequence(), 10);
    }
}

#[test]
fn a_batch_that_cannot_be_decompressed_is_refused() {
    for compression in &Compression::ALL[1..] {
        let mut bytes = two_records().to_bytes().to_vec();
        bytes[low_byte(layout::ATTRIBUTES)] = compression.id() as u8;
        let rejected = refused(resealed(bytes), &CheckOptions::default());
        assert_eq!(rejected.code, ErrorCode::InvalidRecord, "{compression}");
    }
}

#[test]
fn the_number_of_reported_record_errors_is_limited() {
    let mut builder = BatchBuilder::new(Compression::Zstd);
    for _ in 0..5000 {
        builder.append(plain(b"")).unwrap();
    }
    let options = CheckOptions {
        compacted: true,
        ..Default::default()
    };
    let rejected = refused(builder.build().to_bytes(), &options);
    assert_eq!(rejected.record_errors.len(), 1000);
    assert!(rejected.message.contains("5000"));
}
