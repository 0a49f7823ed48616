//! Batches that must not be stored (INVARIANTS F21, F22): each gets an error code and leaves the log as it was.

use bytes::Bytes;
use milena_base::{ErrorCode, Prng};
use milena_records::{BatchHeader, Codec, Compression, HEADER_BYTES};
use milena_testkit::layout;

use crate::node::NodeDir;
use crate::wire::{Outcome, RESPONSE_TIMEOUT, Wire, batch, produce};

const NOW: i64 = 1_700_000_000_000;

fn valid_batch() -> Vec<u8> {
    batch(&[b"one", b"two", b"three"], NOW, Codec::NONE).to_vec()
}

/// Overwrites bytes in a batch and recomputes its CRC.
fn patched(mut batch: Vec<u8>, at: usize, bytes: &[u8]) -> Bytes {
    batch[at..at + bytes.len()].copy_from_slice(bytes);
    with_valid_crc(batch)
}

fn with_valid_crc(mut batch: Vec<u8>) -> Bytes {
    let header = BatchHeader::parse(&batch).expect("a whole header");
    let crc = header.computed_crc(&batch[HEADER_BYTES..]);
    batch[layout::CRC].copy_from_slice(&crc.to_be_bytes());
    batch.into()
}

/// A name, the bytes, and the acceptable error codes.
type Case = (&'static str, Bytes, &'static [ErrorCode]);

const INVALID: &[ErrorCode] = &[ErrorCode::InvalidRecord];
const CORRUPT: &[ErrorCode] = &[ErrorCode::CorruptMessage];
const EITHER: &[ErrorCode] = &[ErrorCode::CorruptMessage, ErrorCode::InvalidRecord];
const TOO_LARGE: &[ErrorCode] = &[ErrorCode::MessageTooLarge];
const TOO_LATE: &[ErrorCode] = &[ErrorCode::InvalidTimestamp];

fn bad_frames() -> Vec<Case> {
    let mut wrong_crc = valid_batch();
    wrong_crc[layout::CRC.start] ^= 1;
    let mut flipped = valid_batch();
    *flipped.last_mut().expect("bytes") ^= 0x10;
    let two_gib = [0x7f, 0xff, 0xff, 0xff];
    let with_trailing_bytes = [valid_batch(), vec![0; 20]].concat();
    vec![
        ("no bytes", Bytes::new(), INVALID),
        ("a header cut", valid_batch()[..40].to_vec().into(), EITHER),
        ("records cut", valid_batch()[..70].to_vec().into(), EITHER),
        ("bytes after the batch", with_trailing_bytes.into(), EITHER),
        ("two batches", valid_batch().repeat(2).into(), INVALID),
        ("wrong CRC", wrong_crc.into(), CORRUPT),
        ("a bit flipped in a record", flipped.into(), CORRUPT),
        (
            "magic 0",
            patched(valid_batch(), layout::MAGIC, &[0]),
            EITHER,
        ),
        (
            "magic 1",
            patched(valid_batch(), layout::MAGIC, &[1]),
            EITHER,
        ),
        (
            "magic 3",
            patched(valid_batch(), layout::MAGIC, &[3]),
            EITHER,
        ),
        (
            "magic -1",
            patched(valid_batch(), layout::MAGIC, &[0xff]),
            EITHER,
        ),
        (
            "length 0",
            patched(valid_batch(), layout::LENGTH.start, &[0; 4]),
            EITHER,
        ),
        (
            "length -1",
            patched(valid_batch(), layout::LENGTH.start, &[0xff; 4]),
            EITHER,
        ),
        (
            "length 2 GiB",
            patched(valid_batch(), layout::LENGTH.start, &two_gib),
            EITHER,
        ),
    ]
}

fn bad_contents() -> Vec<Case> {
    let gzipped = batch(&[&[b'a'; 500]], NOW, Codec::of(Compression::Gzip)).to_vec();
    let broken = gzipped.len() - 20;
    let large = batch(&[&vec![b'x'; 1_100_000]], NOW, Codec::NONE);
    let late = patched(
        valid_batch(),
        layout::BASE_TIMESTAMP.start,
        &(NOW + 1_000_000_000_000).to_be_bytes(),
    );
    let max = [0x7f, 0xff, 0xff, 0xff];
    let with_codec = |codec| patched(valid_batch(), layout::ATTRIBUTES.start, &[0, codec]);
    let with_count = |count: &[u8; 4]| patched(valid_batch(), layout::RECORD_COUNT.start, count);
    vec![
        (
            "control",
            patched(
                valid_batch(),
                layout::ATTRIBUTES.start,
                &[0, layout::CONTROL_FLAG],
            ),
            INVALID,
        ),
        ("gzip that is none", with_codec(1), EITHER),
        ("snappy that is none", with_codec(2), EITHER),
        ("lz4 that is none", with_codec(3), EITHER),
        ("zstd that is none", with_codec(4), EITHER),
        (
            "gzip broken inside",
            patched(gzipped, broken, &[0xff; 8]),
            EITHER,
        ),
        ("one record too few", with_count(&[0, 0, 0, 4]), INVALID),
        ("one record too many", with_count(&[0, 0, 0, 2]), INVALID),
        ("count 0", with_count(&[0; 4]), INVALID),
        ("count -1", with_count(&[0xff; 4]), INVALID),
        ("count 2^31", with_count(&max), INVALID),
        (
            "last delta",
            patched(
                valid_batch(),
                layout::LAST_OFFSET_DELTA.start,
                &[0, 0, 0, 9],
            ),
            INVALID,
        ),
        (
            "last delta -1",
            patched(valid_batch(), layout::LAST_OFFSET_DELTA.start, &[0xff; 4]),
            INVALID,
        ),
        (
            "a record's length",
            patched(valid_batch(), HEADER_BYTES, &[0xff]),
            INVALID,
        ),
        ("far in the future", late, TOO_LATE),
        ("too large", large, TOO_LARGE),
    ]
}

#[test]
fn bad_batches_are_refused_and_nothing_is_stored() {
    let node_dir = NodeDir::new();
    let node = node_dir.start();
    let mut wire = Wire::connect(&node.address);
    wire.create_topic("strict", 1, &[]);
    assert_eq!(
        wire.produce("strict", valid_batch().into(), -1).error_code,
        0
    );
    let all = [bad_frames(), bad_contents()].concat();
    for (case, bytes, codes) in &all {
        let response = wire.produce("strict", bytes.clone(), 1);
        let code = ErrorCode::from_code(response.error_code);
        let code = code.unwrap_or_else(|| panic!("{case}: code {}", response.error_code));
        assert!(
            codes.contains(&code),
            "{case}: {code:?} {:?}",
            response.error_message
        );
        assert_eq!(response.base_offset, -1, "{case}");
        assert_eq!(wire.log_end("strict"), 3, "{case}");
    }
    // As in Kafka, trailing bytes that are too few for a batch header are dropped.
    let rest = [valid_batch(), vec![0; 11]].concat();
    assert_eq!(wire.produce("strict", rest.into(), 1).error_code, 0);
    let segment = std::fs::metadata(node_dir.partition_file("strict", ".log"));
    assert_eq!(segment.unwrap().len(), 2 * valid_batch().len() as u64);
    let unknown_acks = wire.produce("strict", valid_batch().into(), 7);
    let refused = ErrorCode::InvalidRequiredAcks.code();
    assert_eq!(unknown_acks.error_code, refused);
    // With acks=0 there is no response to carry the error, so the connection is closed.
    let mut silent = Wire::connect(&node.address);
    silent.send(&produce("strict", all[5].1.clone(), 0), 9);
    assert_eq!(silent.outcome(RESPONSE_TIMEOUT), Outcome::Closed);
    assert_eq!(wire.log_end("strict"), 6);
    println!("bad batches: {} cases", all.len() + 3);
}

#[test]
fn batches_with_random_bits_break_nothing() {
    let node_dir = NodeDir::new();
    let node = node_dir.start();
    let mut wire = Wire::connect(&node.address);
    wire.create_topic("bits", 1, &[]);
    let mut prng = Prng::new(22);
    let (mut accepted, mut refused) = (0, 0);
    for compression in [
        Compression::None,
        Compression::Gzip,
        Compression::Snappy,
        Compression::Lz4,
        Compression::Zstd,
    ] {
        for _ in 0..60 {
            let values: [&[u8]; 2] = [&[b'a'; 100], b"0123456789"];
            let mut bytes = batch(&values, NOW, Codec::of(compression)).to_vec();
            // Skip the length and magic, without which the bytes would not be a batch.
            let at = layout::ATTRIBUTES.start
                + prng.below((bytes.len() - layout::ATTRIBUTES.start) as u64) as usize;
            bytes[at] ^= 1 << prng.below(8);
            match wire.produce("bits", with_valid_crc(bytes), 1).error_code {
                0 => accepted += 1,
                _ => refused += 1,
            }
        }
    }
    let valid = wire.produce("bits", valid_batch().into(), 1);
    assert_eq!(valid.error_code, 0, "the log still takes what is right");
    assert!(refused > 0, "no bit matters");
    assert!(!node_dir.log().contains("panicked"), "{}", node_dir.log());
    println!("random bits: {refused} batches refused, {accepted} taken");
}

#[test]
fn decompression_is_bounded() {
    let node_dir = NodeDir::new();
    let node = node_dir.start();
    let mut wire = Wire::connect(&node.address);
    wire.create_topic("bombs", 1, &[("max.message.bytes", "10000000")]);
    let zeros = vec![0_u8; 100 << 20];
    let mut cases = 0;
    for compression in [Compression::Gzip, Compression::Lz4, Compression::Zstd] {
        let bomb = batch(&[&zeros], NOW, Codec::of(compression));
        wire.produce("bombs", bomb, 1);
        cases += 1;
    }
    assert!(wire.is_served());
    let peak = node.peak_mib();
    assert!(peak < 28, "{peak} MiB for a record of 100 MiB of zeros");
    println!("bombs: {cases} codecs, {peak} MiB at most");
}
