//! Batches that are copied from another cluster at their own offsets.
//!
//! Such a batch has format 2 and no producer, and belongs to no transaction. It may be compacted or empty. The topic's
//! rules for sizes, timestamps, keys and compression do not apply, because the source has accepted the batch.

use bytes::{Bytes, BytesMut};
use milena_base::Offset;

use crate::codec::Framing;
use crate::copy::RecordCopier;
use crate::retain::from_copy_error;
use crate::walk::{RecordSource, SliceSource, StreamSource};
use crate::{
    Batch, BatchBuilder, BatchError, BatchHeader, Codec, Compression, Decoder, HEADER_BYTES,
    Limits, NO_SEQUENCE, RecordError, Rejected, TimestampType, ValidBatch, batches,
};

/// A log reserves the upper half of all offsets for the names of its own files.
const OFFSET_MAX: Offset = Offset(i64::MAX / 4);
/// The size limit of a batch that is encoded again.
const REBUILT_BYTES_MAX: usize = 1 << 30;

/// Checks the batches of a mirror for one partition. They must be complete, in order, and begin at `from` or later.
pub fn check_mirrored(records: Bytes, from: Offset) -> Result<Vec<ValidBatch>, Rejected> {
    let (mut valid, mut next) = (Vec::new(), from.max(Offset::ZERO));
    let mut batches = batches(records);
    for batch in &mut batches {
        let batch = batch?;
        batch.check_crc()?;
        check_header(batch.header(), next)?;
        check_records(&batch)?;
        next = batch.header().next_offset();
        valid.push(ValidBatch::new(*batch.header(), batch.into_bytes()));
    }
    if batches.rest().is_empty() {
        Ok(valid)
    } else {
        Err(Rejected::invalid("the last batch is incomplete"))
    }
}

fn check_header(header: &BatchHeader, next: Offset) -> Result<(), Rejected> {
    if header.is_old() {
        return Err(BatchError::OldFormat(header.magic()).into());
    }
    if header.has_producer_id() || header.is_transactional() || header.is_control() {
        let reason = "a mirrored batch may have no producer id, transaction or control record";
        return Err(Rejected::invalid(reason));
    }
    let base = header.base_offset();
    if !(next..OFFSET_MAX).contains(&base) || header.last_offset_delta() < 0 || header.count() < 0 {
        return Err(Rejected::invalid(format!(
            "a batch of {} records from offset {base} to {} cannot be appended at offset {next}",
            header.count(),
            header.last_offset()
        )));
    }
    Ok(())
}

fn check_records(batch: &Batch) -> Result<(), RecordError> {
    let (header, records) = (batch.header(), &batch.bytes()[HEADER_BYTES..]);
    let compression = header.compression().map_err(RecordError::UnknownCodec)?;
    if compression == Compression::None {
        return walk(header, &mut SliceSource::new(records), u32::MAX);
    }
    let (decoder, limits) = (Decoder::verifying(compression, records)?, Limits::default());
    let mut source = StreamSource::new(decoder, limits.batch_bytes_max);
    walk(header, &mut source, limits.record_bytes_max)?;
    match source.framing() {
        Framing::Regular | Framing::Irregular => Ok(()),
        Framing::Invalid(reason) => Err(RecordError::Undecodable(reason.into())),
    }
}

fn walk(
    header: &BatchHeader,
    source: &mut impl RecordSource,
    record_bytes_max: u32,
) -> Result<(), RecordError> {
    let mut previous = -1;
    for _ in 0..header.count() {
        let delta = source.record(record_bytes_max)?.offset_delta;
        if delta <= previous || delta > header.last_offset_delta() {
            return Err(RecordError::Malformed("an offset that does not follow"));
        }
        previous = delta;
    }
    if source.at_end()? {
        Ok(())
    } else {
        Err(RecordError::Malformed(
            "trailing bytes after the last record of the batch",
        ))
    }
}

/// An empty batch that occupies one offset. It has no timestamp, so it affects neither retention nor lookups by time.
pub fn filler_batch(offset: Offset) -> ValidBatch {
    BatchBuilder::new(Codec::NONE).base_offset(offset).build()
}

/// Appends a data batch to `out` as a mirror sends it: in format 2, without its producer, and without the records
/// before `from`. Only an old message, or a batch that begins before `from`, is decompressed. Returns the offset after
/// the appended batch, or `None` if no record remains.
///
/// The caller has checked the batch's checksum.
pub fn write_mirrored(
    batch: &Batch,
    from: Offset,
    out: &mut BytesMut,
) -> Result<Option<Offset>, BatchError> {
    let mut header = *batch.header();
    if header.count() == 0 {
        return Ok(None);
    }
    if header.is_old() || header.base_offset() < from {
        let rebuilt = rebuild(batch, from)?;
        return Ok(rebuilt.map(|rebuilt| {
            out.extend_from_slice(&rebuilt.to_bytes());
            rebuilt.header().next_offset()
        }));
    }
    let records = &batch.bytes()[HEADER_BYTES..];
    if header.has_producer_id() || header.is_transactional() {
        header.set_producer_id(-1);
        header.set_producer_epoch(-1);
        header.set_base_sequence(NO_SEQUENCE);
        header.clear_transactional_flag();
        header.set_crc(header.computed_crc(records));
    }
    out.extend_from_slice(header.as_bytes());
    out.extend_from_slice(records);
    Ok(Some(header.next_offset()))
}

/// A batch of format 2 with the same codec that holds the records from `from` on.
fn rebuild(batch: &Batch, from: Offset) -> Result<Option<ValidBatch>, BatchError> {
    let header = batch.header();
    let compression = header.compression().map_err(RecordError::UnknownCodec)?;
    let mut builder = BatchBuilder::new(Codec::of(compression));
    if header.timestamp_type() == TimestampType::LogAppendTime {
        builder = builder.log_append_time(header.max_timestamp());
    }
    let mut copier = RecordCopier::new(batch, Limits::default(), REBUILT_BYTES_MAX);
    let mut base = None;
    while let Some(record) = copier.advance()? {
        if record.offset >= from {
            let delta = record.offset - *base.get_or_insert(record.offset);
            copier.copy(&mut builder, delta).map_err(from_copy_error)?;
        }
    }
    Ok(base.map(|base| builder.base_offset(base).build()))
}

#[cfg(test)]
mod tests {
    use milena_base::{ErrorCode, Timestamp};

    use super::*;
    use crate::{NewRecord, retain_records};

    /// Offsets 10 to 13 of a transaction, of which compaction has kept 11 and 13.
    fn compacted(compression: Compression) -> Batch {
        let mut builder = BatchBuilder::new(compression)
            .base_offset(Offset(10))
            .producer(7, 1, 0)
            .transactional(true)
            .log_append_time(Timestamp(5));
        for value in [b"a", b"b", b"c", b"d"] {
            let record = NewRecord {
                value: Some(value),
                ..NewRecord::default()
            };
            builder.append(record).unwrap();
        }
        let batch = Batch::parse(builder.build().to_bytes()).unwrap();
        let (keep, horizon) = ([false, true, false, true], Some(Timestamp(9)));
        Batch::parse(retain_records(&batch, &keep, horizon, Limits::default()).unwrap()).unwrap()
    }

    fn mirrored(batch: &Batch, from: i64) -> Bytes {
        let mut out = BytesMut::new();
        write_mirrored(batch, Offset(from), &mut out).unwrap();
        out.freeze()
    }

    #[test]
    fn a_mirrored_batch_loses_only_its_producer_and_earlier_records() {
        for compression in [Compression::None, Compression::Lz4] {
            let batch = compacted(compression);
            let whole = mirrored(&batch, 10);
            assert_eq!(whole[HEADER_BYTES..], batch.bytes()[HEADER_BYTES..]);
            for (from, expected) in [(10, vec![11, 13]), (12, vec![13])] {
                let valid = check_mirrored(mirrored(&batch, from), Offset(from)).unwrap();
                let records = valid[0].records(Limits::default()).map(Result::unwrap);
                let offsets: Vec<i64> = records.map(|record| record.offset.0).collect();
                assert_eq!(offsets, expected);
                assert_eq!(valid[0].header().compression(), Ok(compression));
                assert_eq!(
                    valid[0].header().timestamp_type(),
                    TimestampType::LogAppendTime
                );
                assert_eq!(valid[0].max_timestamp(), Timestamp(5));
            }
            assert!(mirrored(&batch, 14).is_empty());
        }
    }

    #[test]
    fn invalid_batches_are_rejected() {
        let code = |bytes: Bytes, from| check_mirrored(bytes, Offset(from)).unwrap_err().code;
        let batch = compacted(Compression::None);
        let good = mirrored(&batch, 0);
        assert_eq!(code(batch.bytes().clone(), 0), ErrorCode::InvalidRecord);
        assert_eq!(code(good.clone(), 11), ErrorCode::InvalidRecord);
        assert_eq!(code(good.repeat(2).into(), 0), ErrorCode::InvalidRecord);
        assert_eq!(code(good.slice(..70), 0), ErrorCode::InvalidRecord);
        assert_eq!(
            code(filler_batch(OFFSET_MAX).to_bytes(), 0),
            ErrorCode::InvalidRecord
        );
        let mut flipped = good.to_vec();
        flipped[65] ^= 1;
        assert_eq!(code(flipped.into(), 0), ErrorCode::CorruptMessage);
        let mut short = BatchHeader::parse(&good).unwrap();
        short.set_last_offset_delta(2);
        short.set_crc(short.computed_crc(&good[HEADER_BYTES..]));
        let short = [&short.as_bytes()[..], &good[HEADER_BYTES..]].concat();
        assert_eq!(code(short.into(), 0), ErrorCode::InvalidRecord);
        assert!(check_mirrored(filler_batch(Offset(3)).to_bytes(), Offset(3)).is_ok());
    }
}
