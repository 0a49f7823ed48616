//! Loads batches that are much larger after decompression.

use bytes::Bytes;
use milena_base::Timestamp;
use milena_coordinator::{KeyValue, LoadedRecord, Payload, build_batch, read_batches};
use milena_records::{Codec, Compression};
use milena_testkit::peak_memory;

/// Reads all records. Only those with the key `state` need more than their prefix.
pub fn read_all(bytes: Bytes) -> Result<Vec<LoadedRecord>, String> {
    let mut records = Vec::new();
    let on_part = |part| {
        records.extend(part);
        Ok(())
    };
    read_batches(bytes, |prefix| prefix.key == "state", on_part)?;
    Ok(records)
}

fn record(key: &'static str, value: Vec<u8>) -> KeyValue {
    KeyValue {
        key: key.into(),
        value: Some(value.into()),
    }
}

fn compressed_batch(records: &[KeyValue]) -> Bytes {
    let batch = build_batch(records, Codec::of(Compression::Zstd), Timestamp(5));
    batch.unwrap().to_bytes()
}

#[test]
fn a_large_compressed_batch_is_loaded_in_bounded_memory() {
    let many_records = vec![record("state", vec![0; 2 << 20]); 24];
    let huge_value = vec![record("other", vec![0; 48 << 20])];
    let huge_key = vec![KeyValue {
        key: vec![0; 48 << 20].into(),
        value: None,
    }];
    for records in [many_records, huge_value, huge_key] {
        let (bytes, mut offsets) = (compressed_batch(&records), Vec::new());
        let on_part = |part: Vec<LoadedRecord>| {
            offsets.extend(part.iter().map(|record| record.offset.0));
            Ok(())
        };
        let peak = peak_memory(|| read_batches(bytes, |it| it.key == "state", on_part).unwrap());
        assert!(peak.bytes < 12 << 20, "{peak:?}");
        assert_eq!(offsets, Vec::from_iter(0..records.len() as i64));
    }
}

#[test]
fn a_large_record_is_loaded_whole_if_parsing_needs_it() {
    let records = [
        record("small", vec![1]),
        record("state", vec![2; 9 << 20]),
        record("state", vec![3; 2 << 20]),
        record("empty", Vec::new()),
        record("small", vec![4]),
        record("state", vec![5; (1 << 20) + 1]),
    ];
    let loaded = read_all(compressed_batch(&records)).unwrap();
    let payloads = loaded.into_iter().map(|record| record.payload);
    assert!(payloads.eq(records.map(Payload::Data)));
}
