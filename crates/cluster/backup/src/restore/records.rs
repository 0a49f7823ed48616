//! Reads the records of internal topics in bounded memory.
//!
//! A restore has to parse these records, but a client with write access can have added one that decompresses to
//! gigabytes. That must not make the backup unrestorable. No genuine record is that large, so it is skipped with a
//! warning.

use milena_records::{Batch, Limits, Record, RecordError};
use tracing::warn;

/// No offset commit, share partition state or segment metadata is this large.
const RECORD_BYTES_MAX: usize = 16 << 20;

/// The records of a batch, without those that decompress to more than [`RECORD_BYTES_MAX`].
pub(super) fn bounded_records<'a>(
    topic: &'a str,
    batch: &'a Batch,
) -> impl Iterator<Item = Result<Record, RecordError>> + 'a {
    let mut scan = batch.scan(Limits::default());
    let bytes_max = RECORD_BYTES_MAX.max(batch.bytes().len());
    std::iter::from_fn(move || scan.next_within(bytes_max)).filter_map(move |read| match read {
        Ok((outline, None)) => {
            let offset = outline.offset.0;
            let bytes = outline.size;
            warn!(
                topic,
                offset, bytes, "a record is too large to be inspected, so it is restored unchanged"
            );
            None
        }
        Ok((_, Some(record))) => Some(Ok(record)),
        Err(error) => Some(Err(error)),
    })
}

#[cfg(test)]
mod tests {
    use milena_records::{BatchBuilder, Compression, NewRecord};

    use super::*;

    #[test]
    fn only_a_compressed_record_above_the_limit_is_left_out() {
        for (compression, expected) in [
            (Compression::Zstd, vec![0, 2]),
            (Compression::None, vec![0, 1, 2]),
        ] {
            let mut builder = BatchBuilder::new(compression);
            for bytes in [1, RECORD_BYTES_MAX, 2] {
                let record = NewRecord {
                    value: Some(&vec![0; bytes]),
                    ..NewRecord::default()
                };
                builder.append(record).unwrap();
            }
            let batch = Batch::parse(builder.build().to_bytes()).unwrap();
            let offsets = bounded_records("t", &batch).map(|record| record.unwrap().offset.0);
            assert_eq!(offsets.collect::<Vec<_>>(), expected);
        }
    }
}
