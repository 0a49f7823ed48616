//! The producer snapshot file: a version, a CRC-32C of the rest, and entries of fixed size.
//!
//! An entry has one batch, and Kafka writes only the last one of each producer. A restarted leader would then take the
//! retry of an earlier batch for a gap. So a producer has one entry for each remembered batch, the oldest first. Apache
//! Kafka and older versions let a later entry replace an earlier one, and thus load the state that they would have stored.

use milena_base::{Offset, Timestamp};

use crate::error::Malformed;
use crate::producers::entry::{BatchMetadata, ProducerEntry, RecentBatches};

const VERSION: i16 = 1;
/// Number of bytes before the part that the CRC covers.
const HEADER: usize = 6;
const ENTRY: usize = 46;

/// The largest snapshot file, with about a million entries. A file is read as a whole.
pub(crate) const SNAPSHOT_BYTES_MAX: u64 = 64 << 20;

/// The bytes of a snapshot. If the earlier batches would make it too large, it has only the last ones.
pub fn format_snapshot<'a>(producers: impl Iterator<Item = &'a ProducerEntry> + Clone) -> Vec<u8> {
    let all_entries: usize = producers.clone().map(|it| it.batches().len().max(1)).sum();
    let size = HEADER + 4 + all_entries * ENTRY;
    let has_earlier_batches = size as u64 <= SNAPSHOT_BYTES_MAX;

    let mut bytes = Vec::with_capacity(size.min(SNAPSHOT_BYTES_MAX as usize));
    bytes.extend_from_slice(&VERSION.to_be_bytes());
    bytes.extend_from_slice(&[0; 8]);
    for producer in producers {
        if has_earlier_batches && let Some((_, earlier)) = producer.batches().split_last() {
            for batch in earlier {
                // Kafka skips expired entries, so an earlier one must not outlast the last.
                let timestamp = batch.timestamp.min(producer.last_timestamp);
                write_entry(&mut bytes, producer, Some(batch), timestamp);
            }
        }
        write_entry(
            &mut bytes,
            producer,
            producer.last_batch(),
            producer.last_timestamp,
        );
    }

    let count = (bytes.len() - HEADER - 4) / ENTRY;
    bytes[HEADER..HEADER + 4].copy_from_slice(&(count as i32).to_be_bytes());
    let crc = milena_records::crc32c(&bytes[HEADER..]);
    bytes[2..HEADER].copy_from_slice(&crc.to_be_bytes());
    bytes
}

fn write_entry(
    bytes: &mut Vec<u8>,
    producer: &ProducerEntry,
    batch: Option<&BatchMetadata>,
    timestamp: Timestamp,
) {
    let txn_first_offset = producer.txn_first_offset.unwrap_or(Offset::NONE);
    bytes.extend_from_slice(&producer.producer_id.to_be_bytes());
    bytes.extend_from_slice(&producer.producer_epoch.to_be_bytes());
    bytes.extend_from_slice(&batch.map_or(-1, |it| it.last_sequence).to_be_bytes());
    bytes.extend_from_slice(&batch.map_or(-1, |it| it.last_offset.0).to_be_bytes());
    bytes.extend_from_slice(&batch.map_or(0, |it| it.offset_delta).to_be_bytes());
    bytes.extend_from_slice(&timestamp.0.to_be_bytes());
    bytes.extend_from_slice(&producer.coordinator_epoch.to_be_bytes());
    bytes.extend_from_slice(&txn_first_offset.0.to_be_bytes());
}

/// Parses a snapshot into one value for each producer. Its CRC has to match.
pub fn parse_snapshot(bytes: &[u8]) -> Result<Vec<ProducerEntry>, Malformed> {
    let mut producers = parse_snapshot_entries(bytes)?;
    producers.dedup_by(|next, merged| {
        let is_same = next.producer_id == merged.producer_id;
        if is_same {
            let mut recent = merged.recent;
            next.batches().iter().for_each(|batch| recent.push(*batch));
            *merged = ProducerEntry { recent, ..*next };
        }
        is_same
    });
    Ok(producers)
}

/// Parses the entries of a snapshot as they are stored, each with at most one batch.
pub fn parse_snapshot_entries(bytes: &[u8]) -> Result<Vec<ProducerEntry>, Malformed> {
    let mut reader = Fields { bytes };
    let version = i16::from_be_bytes(reader.take()?);
    if version != VERSION {
        return Err(Malformed(format!(
            "producer snapshot of unknown version {version}"
        )));
    }
    let stored = u32::from_be_bytes(reader.take()?);
    let computed = milena_records::crc32c(reader.bytes);
    if stored != computed {
        return Err(Malformed(format!(
            "producer snapshot with CRC {computed}, {stored} stored"
        )));
    }
    let count = i32::from_be_bytes(reader.take()?);
    if usize::try_from(count).ok() != Some(reader.bytes.len() / ENTRY)
        || !reader.bytes.len().is_multiple_of(ENTRY)
    {
        let bytes = reader.bytes.len();
        return Err(Malformed(format!("{count} producers in {bytes} bytes")));
    }
    let mut entries = Vec::with_capacity(reader.bytes.len() / ENTRY);
    for _ in 0..count {
        entries.push(entry(&mut reader)?);
    }
    Ok(entries)
}

fn entry(reader: &mut Fields<'_>) -> Result<ProducerEntry, Malformed> {
    let producer_id = i64::from_be_bytes(reader.take()?);
    let producer_epoch = i16::from_be_bytes(reader.take()?);
    let last_sequence = i32::from_be_bytes(reader.take()?);
    let last_offset = Offset(i64::from_be_bytes(reader.take()?));
    let offset_delta = i32::from_be_bytes(reader.take()?);
    let last_timestamp = Timestamp(i64::from_be_bytes(reader.take()?));
    let coordinator_epoch = i32::from_be_bytes(reader.take()?);
    let txn_first_offset = Offset(i64::from_be_bytes(reader.take()?));
    let mut recent = RecentBatches::default();
    if last_offset >= Offset::ZERO {
        recent.push(BatchMetadata {
            last_sequence,
            last_offset,
            offset_delta,
            timestamp: last_timestamp,
        });
    }
    Ok(ProducerEntry {
        producer_id,
        producer_epoch,
        coordinator_epoch,
        last_timestamp,
        txn_first_offset: (txn_first_offset >= Offset::ZERO).then_some(txn_first_offset),
        recent,
    })
}

struct Fields<'a> {
    bytes: &'a [u8],
}

impl Fields<'_> {
    fn take<const N: usize>(&mut self) -> Result<[u8; N], Malformed> {
        let (head, tail) = self
            .bytes
            .split_first_chunk()
            .ok_or_else(|| Malformed("producer snapshot is cut off".into()))?;
        self.bytes = tail;
        Ok(*head)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn sample() -> Vec<ProducerEntry> {
        let mut first = ProducerEntry::empty(4000);
        first.enter_epoch(3);
        first.last_timestamp = Timestamp(1_700_000_000_000);
        first.txn_first_offset = Some(Offset(90));
        first.recent.push(BatchMetadata {
            last_sequence: 9,
            last_offset: Offset(99),
            offset_delta: 9,
            timestamp: Timestamp(1_700_000_000_000),
        });
        vec![first, ProducerEntry::empty(4001)]
    }

    #[test]
    fn a_snapshot_is_read_back() {
        let entries = sample();
        let bytes = format_snapshot(entries.iter());
        assert_eq!(bytes.len(), 10 + 2 * ENTRY);
        assert_eq!(parse_snapshot(&bytes), Ok(entries));
        assert_eq!(parse_snapshot(&format_snapshot([].iter())), Ok(vec![]));
    }

    #[test]
    fn the_last_entry_of_a_producer_is_the_one_that_kafka_would_write() {
        let mut producer = sample()[0];
        producer.recent.push(BatchMetadata {
            last_sequence: 10,
            last_offset: Offset(100),
            offset_delta: 0,
            timestamp: Timestamp(5),
        });
        producer.last_timestamp = Timestamp(5);

        let bytes = format_snapshot([producer].iter());
        let entries = parse_snapshot_entries(&bytes).unwrap();
        let summary = |it: &ProducerEntry| (it.last_sequence(), it.last_timestamp.0);
        assert_eq!(
            Vec::from_iter(entries.iter().map(summary)),
            [(9, 5), (10, 5)]
        );
        let merged = parse_snapshot(&bytes).unwrap();
        assert_eq!((merged.len(), merged[0].batches().len()), (1, 2));
    }

    #[test]
    fn a_snapshot_that_would_be_too_large_has_only_the_last_batches() {
        let mut producer = sample()[0];
        (0..4).for_each(|_| producer.recent.push(producer.batches()[0]));
        let count = SNAPSHOT_BYTES_MAX as usize / ENTRY / 5 + 1;
        let bytes = format_snapshot(std::iter::repeat_n(&producer, count));
        assert_eq!(bytes.len(), 10 + count * ENTRY);
    }

    #[test]
    fn every_truncation_and_every_flipped_bit_is_refused() {
        let bytes = format_snapshot(sample().iter());
        for length in 0..bytes.len() {
            assert!(parse_snapshot(&bytes[..length]).is_err(), "{length}");
        }
        for bit in 0..bytes.len() * 8 {
            let mut flipped = bytes.clone();
            flipped[bit / 8] ^= 1 << (bit % 8);
            assert!(parse_snapshot(&flipped).is_err(), "{bit}");
        }
    }
}
