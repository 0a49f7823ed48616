//! Fuzzes the framing of gzip, Snappy, LZ4 and zstd. The input is the codec's id and a compressed stream.

use milena_records::{Compression, compress, decompress};

const DECOMPRESSED_BYTES_MAX: usize = 256 << 10;

/// For each codec, a short stream, two concatenated ones, and one with several blocks.
pub fn seeds() -> Vec<Vec<u8>> {
    let mut seeds = Vec::new();
    for compression in &Compression::ALL[1..] {
        let stream =
            |bytes: &[u8]| compress((*compression).into(), bytes).expect("the level is valid");
        let short = stream(b"one record, and one more record");
        for body in [short.repeat(2), short, stream(&[7; 70_000])] {
            seeds.push([&[compression.id() as u8], &body[..]].concat());
        }
    }
    seeds
}

pub fn decode(input: &[u8]) -> bool {
    let Some((id, stream)) = input.split_first() else {
        return false;
    };
    Compression::from_id((*id).into())
        .is_some_and(|compression| decompress(compression, stream, DECOMPRESSED_BYTES_MAX).is_ok())
}
