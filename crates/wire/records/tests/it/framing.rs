//! Compressed frames on which Java's or librdkafka's consumer fails are never stored, and stored ones stay readable.

use bytes::Bytes;
use milena_base::ErrorCode;
use milena_records::{
    Batch, BatchBuilder, CheckOptions, Compression, HEADER_BYTES, Limits, check, check_replicated,
    compress, retain_records,
};
use milena_testkit::layout::{self, low_byte};
use xxhash_rust::xxh32::xxh32;

use crate::{NOW, plain, resealed};

/// An uncompressed batch of one record.
fn original() -> Bytes {
    let mut builder = BatchBuilder::new(Compression::None);
    builder.append(plain(b"a value")).unwrap();
    builder.build().to_bytes()
}

fn content() -> Bytes {
    original().slice(HEADER_BYTES..)
}

fn batch_of(compression: Compression, frame: &[u8]) -> Bytes {
    let mut bytes = [&original()[..HEADER_BYTES], frame].concat();
    bytes[low_byte(layout::ATTRIBUTES)] = compression.id() as u8;
    resealed(bytes)
}

/// An LZ4 frame of one uncompressed block. `descriptor` begins with the flags, and `end` follows the block.
fn lz4(descriptor: &[u8], end: &[&[u8]]) -> Bytes {
    let checksum = [(xxh32(descriptor, 0) >> 8) as u8];
    let length = (content().len() as u32 | 1 << 31).to_le_bytes();
    let magic = [0x04, 0x22, 0x4d, 0x18];
    let parts: [&[u8]; 6] = [
        &magic,
        descriptor,
        &checksum,
        &length,
        &content(),
        &end.concat(),
    ];
    batch_of(Compression::Lz4, &parts.concat())
}

fn sized(bytes: usize) -> Vec<u8> {
    [&[0x68, 0x40][..], &(bytes as u64).to_le_bytes()].concat()
}

const PLAIN: &[u8] = &[0x60, 0x40];
const CHECKSUMMED: &[u8] = &[0x64, 0x40];
const END: &[u8] = &[0; 4];

fn invalid_frames() -> Vec<Bytes> {
    let checksum = xxh32(&content(), 0).to_le_bytes();
    vec![
        lz4(CHECKSUMMED, &[END]),
        lz4(CHECKSUMMED, &[END, &checksum[..3]]),
        lz4(CHECKSUMMED, &[END, b"none"]),
        lz4(&sized(content().len() + 1), &[END]),
        lz4(&sized(content().len() - 1), &[END]),
        // A compressed block without content.
        lz4(PLAIN, &[&[1, 0, 0, 0, 0], END]),
    ]
}

#[test]
fn a_correct_lz4_frame_is_stored_unchanged() {
    let checksum = xxh32(&content(), 0).to_le_bytes();
    for batch in [
        lz4(PLAIN, &[END]),
        lz4(CHECKSUMMED, &[END, &checksum]),
        lz4(&sized(content().len()), &[END]),
        lz4(&sized(0), &[END]),
    ] {
        let stored = check(batch.clone(), &CheckOptions::default(), NOW).unwrap();
        assert_eq!(stored.to_bytes(), batch);
    }
}

#[test]
fn an_lz4_frame_that_contradicts_its_header_is_rejected() {
    for (index, batch) in invalid_frames().into_iter().enumerate() {
        for compression in [None, Some(Compression::Gzip.into())] {
            let options = CheckOptions {
                compression,
                ..CheckOptions::default()
            };
            let rejected = check(batch.clone(), &options, NOW).unwrap_err();
            assert_eq!(rejected.code, ErrorCode::InvalidRecord, "{index}");
        }
    }
}

#[test]
fn a_stored_invalid_frame_is_replicated_read_and_compacted() {
    for bytes in invalid_frames() {
        assert_eq!(check_replicated(bytes.clone()).unwrap().len(), 1);
        let batch = Batch::parse(bytes).unwrap();
        let record = batch.records(Limits::default()).next().unwrap().unwrap();
        assert_eq!(record.value.unwrap(), "a value");
        let compacted = retain_records(&batch, &[true], None, Limits::default()).unwrap();
        check(compacted, &CheckOptions::default(), NOW).unwrap();
    }
}

#[test]
fn a_framing_that_only_java_reads_is_compressed_again() {
    let content = content();
    let packed = |compression: Compression, bytes| compress(compression.into(), bytes).unwrap();
    let in_two = |codec| [packed(codec, &content[..5]), packed(codec, &content[5..])].concat();
    let (gzip, snappy) = (Compression::Gzip, Compression::Snappy);
    for (compression, batch) in [
        (gzip, batch_of(gzip, &in_two(gzip))),
        (snappy, batch_of(snappy, &in_two(snappy))),
        (
            snappy,
            batch_of(snappy, &[packed(snappy, &content), vec![0; 3]].concat()),
        ),
        (Compression::Lz4, lz4(PLAIN, &[END, b"more"])),
        (Compression::Lz4, lz4(PLAIN, &[&[0, 0, 0, 0x80]])),
    ] {
        let stored = check(batch, &CheckOptions::default(), NOW).unwrap();
        assert_eq!(
            stored.parts()[1],
            packed(compression, &content),
            "{compression}"
        );
    }
}
