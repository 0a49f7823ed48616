//! Reads the records of shards from the batches of a log.
//!
//! A client with write access to an internal topic can append a batch of a few kilobytes that decompresses to 2 GiB.
//! No record is skipped for its size, because the state of a large group is a large record too. Instead, the records
//! are passed on in parts, and a large key or value is held only if parsing needs more than its beginning.

use bytes::Bytes;
use milena_base::Offset;
use milena_records::{
    Batch, Compression, ControlType, Field, Limits, Piece, RecordError, RecordOutline, Scan,
    batches,
};

use crate::{KeyValue, LoadedRecord, Payload};

/// A part is passed on once its records need this much memory.
const PART_BYTES: usize = 8 << 20;
/// The length of the prefix of a compressed key or value that is read first.
pub const PREFIX_BYTES: usize = 1 << 20;

/// Verifies the checksums of complete batches, and passes their records to `on_part` in one or more parts, each for an
/// [`crate::Event::Records`]. The error describes the corruption, or is the error of `on_part`.
///
/// `is_truncated` receives the prefix of a large record, and returns whether parsing reaches the end of its key or
/// value. Only then is the whole record read. Records of uncompressed batches share the input's memory.
pub fn read_batches(
    bytes: Bytes,
    is_truncated: impl Fn(&KeyValue) -> bool,
    mut on_part: impl FnMut(Vec<LoadedRecord>) -> Result<(), String>,
) -> Result<(), String> {
    let mut part = Vec::new();
    let mut part_bytes = 0;
    for batch in batches(bytes) {
        let batch = batch.map_err(|error| error.to_string())?;
        batch.check_crc().map_err(|error| error.to_string())?;
        for record in records(&batch, &is_truncated) {
            let (offset, record) = record.map_err(|error| error.to_string())?;
            part_bytes += size_of::<LoadedRecord>() + payload_bytes(&record);
            part.extend(to_loaded_record(&batch, offset, record));
            if part_bytes >= PART_BYTES {
                on_part(std::mem::take(&mut part))?;
                part_bytes = 0;
            }
        }
    }
    on_part(part)
}

fn records<'a>(
    batch: &'a Batch,
    is_truncated: &'a impl Fn(&KeyValue) -> bool,
) -> Box<dyn Iterator<Item = Result<(Offset, KeyValue), RecordError>> + 'a> {
    if batch.header().compression() == Ok(Compression::None) {
        return Box::new(batch.records(Limits::default()).map(|record| {
            let record = record?;
            let key = record.key.unwrap_or_default();
            let value = record.value;
            Ok((record.offset, KeyValue { key, value }))
        }));
    }
    let mut scan = batch.scan(Limits::default());
    // A second scan follows the first one, so that a batch is decompressed at most twice.
    let mut full_scan = None;
    let mut skipped = 0;
    Box::new(std::iter::from_fn(move || {
        let mut read = read_record_prefix(&mut scan, PREFIX_BYTES)?;
        let is_incomplete = |(summary, prefix): &(RecordOutline, KeyValue)| {
            summary.key_bytes.max(summary.value_bytes) > PREFIX_BYTES as i32 && is_truncated(prefix)
        };
        if read.as_ref().is_ok_and(is_incomplete) {
            let full_scan = full_scan.get_or_insert_with(|| batch.scan(Limits::default()));
            full_scan.take(std::mem::take(&mut skipped)).for_each(drop);
            read = read_record_prefix(full_scan, usize::MAX).unwrap_or(Err(RecordError::Cut));
        } else {
            skipped += 1;
        }
        Some(read.map(|(summary, record)| (summary.offset, record)))
    }))
}

/// Reads the next record, with at most `bytes_max` bytes each of its key and value, and without its headers.
fn read_record_prefix(
    scan: &mut Scan<'_>,
    bytes_max: usize,
) -> Option<Result<(RecordOutline, KeyValue), RecordError>> {
    let mut key = Vec::new();
    let mut value = Vec::new();
    let summary = scan.next_with(|piece| {
        let (Piece::Length(field, _) | Piece::Bytes(field, _)) = piece;
        let out: &mut Vec<u8> = match field {
            Field::Key => &mut key,
            Field::Value => &mut value,
            _ => return,
        };
        match piece {
            Piece::Length(_, length) => out.reserve_exact(bytes_max.min(length.max(0) as usize)),
            Piece::Bytes(_, bytes) => {
                out.extend_from_slice(&bytes[..bytes.len().min(bytes_max - out.len())]);
            }
        }
    })?;
    Some(summary.map(|summary| {
        let key = key.into();
        let value = (summary.value_bytes >= 0).then(|| value.into());
        (summary, KeyValue { key, value })
    }))
}

fn payload_bytes(record: &KeyValue) -> usize {
    record.key.len() + record.value.as_ref().map_or(0, Bytes::len)
}

/// `None` for a control record that is not a transaction marker.
fn to_loaded_record(batch: &Batch, offset: Offset, record: KeyValue) -> Option<LoadedRecord> {
    let payload = if batch.header().is_control() {
        match ControlType::of_key(&record.key)? {
            ControlType::Commit => Payload::EndTransaction { committed: true },
            ControlType::Abort => Payload::EndTransaction { committed: false },
            _ => return None,
        }
    } else {
        Payload::Data(record)
    };
    Some(LoadedRecord {
        offset,
        producer_id: batch.header().producer_id(),
        payload,
    })
}
