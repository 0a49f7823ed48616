//! Fuzzes a record batch of any message format, as a leader, a follower, the log cleaner and the mirror read it. The
//! input is a byte that selects the topic's settings, and the batch. Its length and checksum are repaired.

use bytes::{Bytes, BytesMut};
use milena_base::{Offset, Timestamp};
use milena_records::{
    Batch, BatchBuilder, CheckOptions, Codec, Compression, ControlType, HEADER_BYTES,
    LOG_OVERHEAD_BYTES, Limits, NewRecord, OldCrc, TimestampType, ValidBatch, check,
    check_mirrored, check_replicated, crc32c, encode_messages, marker_batch, retain_records,
    split_first, write_mirrored,
};
use milena_testkit::layout;

pub const NOW: Timestamp = Timestamp(1_700_000_000_000);
const LIMITS: Limits = Limits {
    record_bytes_max: 64 << 10,
    batch_bytes_max: 256 << 10,
};

/// A batch with a record, a tombstone and headers.
pub fn sample(mut builder: BatchBuilder) -> ValidBatch {
    for value in [Some(&b"value"[..]), None] {
        let record = NewRecord {
            timestamp: NOW,
            key: Some(b"key"),
            value,
            headers: &[(b"trace", Some(b"1")), (b"none", None)],
        };
        builder.append(record).expect("the record fits");
    }
    builder.build()
}

/// The records of [`sample`] in message format 0 or 1.
pub fn old_sample(magic: i8, compression: Compression) -> Bytes {
    let bytes = sample(BatchBuilder::new(Compression::None)).to_bytes();
    let batch = Batch::parse(bytes).expect("the sample is valid");
    let records = Vec::from_iter(batch.records(LIMITS).flatten());
    encode_messages(
        magic,
        compression.into(),
        TimestampType::CreateTime,
        &records,
    )
    .expect("the records fit")
}

pub fn abort_marker(producer_id: i64) -> ValidBatch {
    marker_batch(ControlType::Abort, producer_id, 0, 1, NOW).expect("the marker fits")
}

/// Corrects the checksums of a sequence of batches, which the fuzzer cannot guess.
pub fn repair_checksums(mut bytes: &mut [u8]) {
    while let Ok(Some((size, magic))) = split_first(bytes) {
        let (batch, rest) = bytes.split_at_mut(size);
        if magic < 2 {
            let mut crc = OldCrc::new();
            crc.update(&batch[layout::old_message::CRC.end..]);
            batch[layout::old_message::CRC].copy_from_slice(&crc.sum().to_be_bytes());
        } else if size >= HEADER_BYTES {
            let crc = crc32c(&batch[layout::CRC.end..]);
            batch[layout::CRC].copy_from_slice(&crc.to_be_bytes());
        }
        bytes = rest;
    }
}

pub fn seeds() -> Vec<Vec<u8>> {
    let mut batches = vec![abort_marker(7).to_bytes()];
    for compression in Compression::ALL {
        batches.push(sample(BatchBuilder::new(compression).producer(7, 0, 0)).to_bytes());
        batches.extend([0, 1].map(|magic| old_sample(magic, compression)));
    }
    batches
        .iter()
        .map(|batch| [&[0], &batch[..]].concat())
        .collect()
}

pub fn read(input: &[u8]) -> bool {
    let Some((settings, batch)) = input.split_first() else {
        return false;
    };
    let Some(length) = batch.len().checked_sub(LOG_OVERHEAD_BYTES) else {
        return false;
    };
    let mut bytes = batch.to_vec();
    bytes[layout::LENGTH].copy_from_slice(&(length as u32).to_be_bytes());
    repair_checksums(&mut bytes);

    let bytes = Bytes::from(bytes);
    if let Ok(batch) = Batch::parse(bytes.clone()) {
        read_stored(&batch);
    }
    produce(bytes, *settings)
}

fn read_stored(batch: &Batch) {
    batch.records(LIMITS).for_each(drop);
    batch.scan(LIMITS).for_each(drop);
    let _ = check_replicated(batch.bytes().clone());
    let _ = retain_records(batch, &[true, true, false, true], Some(NOW), LIMITS);
    let _ = check_mirrored(batch.bytes().clone(), Offset::ZERO);
    let _ = write_mirrored(batch, Offset(1), &mut BytesMut::new());
}

/// If a leader accepts the batch, a consumer must be able to read all its records.
fn produce(bytes: Bytes, settings: u8) -> bool {
    let options = CheckOptions {
        compression: Compression::from_id((settings & 7).into()).map(Codec::of),
        compacted: settings & 8 != 0,
        limits: LIMITS,
        ..CheckOptions::default()
    };
    let Ok(valid) = check(bytes, &options, NOW) else {
        return false;
    };

    let batch = Batch::parse(valid.to_bytes()).expect("an accepted batch is complete");
    assert_eq!(batch.check_crc(), Ok(()));
    let readable = batch.records(Limits::default()).flatten().count();
    assert_eq!(readable, batch.header().count() as usize);
    true
}
