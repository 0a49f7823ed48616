//! Tests of `milena-records` through its public functions. Batches that are built can be read, invalid ones are refused
//! with Kafka's error code, and no bytes cause a panic.

mod aborted;
mod builder;
mod check;
mod framing;
mod memory;
mod mutate;
mod old;
mod replicated;
mod scan;

use bytes::Bytes;
use milena_base::{Prng, Timestamp};
use milena_records::{BatchBuilder, Compression, HEADER_BYTES, NewRecord, ValidBatch};
use milena_testkit::layout;

pub const NOW: Timestamp = Timestamp(1_700_000_000_000);

/// A batch of `count` records with keys and values, and sometimes a header.
pub fn sample(compression: Compression, count: i64, prng: &mut Prng) -> ValidBatch {
    let mut builder = BatchBuilder::new(compression);
    for index in 0..count {
        let mut value = vec![0; prng.below(200) as usize];
        prng.fill(&mut value);
        let key = index.to_be_bytes();
        let headers: [(&[u8], Option<&[u8]>); 2] = [(b"trace", Some(&key[4..])), (b"none", None)];
        builder
            .append(NewRecord {
                timestamp: Timestamp(NOW.0 - prng.below(1000) as i64),
                key: Some(&key),
                value: prng.chance(9, 10).then_some(&value),
                headers: &headers[..prng.below(3) as usize],
            })
            .unwrap();
    }
    builder.build()
}

/// A record with only a value.
pub fn plain(value: &[u8]) -> NewRecord<'_> {
    NewRecord {
        timestamp: NOW,
        key: None,
        value: Some(value),
        headers: &[],
    }
}

/// Changes bytes of a batch, and corrects its CRC.
pub fn patched(batch: &ValidBatch, change: impl FnOnce(&mut Vec<u8>)) -> Bytes {
    let mut bytes = batch.to_bytes().to_vec();
    change(&mut bytes);
    resealed(bytes)
}

/// Corrects the length and the CRC.
pub fn resealed(mut bytes: Vec<u8>) -> Bytes {
    assert!(bytes.len() >= HEADER_BYTES);
    let length = (bytes.len() - layout::LENGTH.end) as i32;
    bytes[layout::LENGTH].copy_from_slice(&length.to_be_bytes());
    let header = milena_records::BatchHeader::parse(&bytes).unwrap();
    let crc = header.computed_crc(&bytes[HEADER_BYTES..]);
    bytes[layout::CRC].copy_from_slice(&crc.to_be_bytes());
    bytes.into()
}
