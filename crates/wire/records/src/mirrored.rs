//! Batches that are copied from another cluster at their own offsets.
//!
//! Such a batch has format 2 and no producer, and belongs to no transaction. It may be compacted or empty. The topic's
//! rules for sizes, timestamps, keys and compression do not apply, because the source has accepted the batch.
//! The only control batch is the [`closing_marker`].

use bytes::{Bytes, BytesMut};
use milena_base::{Epoch, Offset, Timestamp};

use crate::codec::Framing;
use crate::copy::RecordCopier;
use crate::retain::{from_copy_error, offset_delta};
use crate::walk::{RecordSource, SliceSource, StreamSource};
use crate::{
    Batch, BatchBuilder, BatchError, BatchHeader, Codec, Compression, ControlType, Decoder,
    HEADER_BYTES, Limits, NO_SEQUENCE, RecordError, Rejected, TimestampType, ValidBatch, batches,
    marker_batch,
};

/// A log reserves the upper half of all offsets for the names of its own files.
const OFFSET_MAX: Offset = Offset(i64::MAX / 4);
/// The size limit of a batch that is encoded again.
const REBUILT_BYTES_MAX: usize = 1 << 30;
/// The same for a broker, which holds the partition's lock meanwhile.
const REBASED_BYTES_MAX: usize = 16 << 20;
/// Far above the ids that a cluster allocates, so that the marker ends no producer's transaction.
pub(crate) const CLOSING_PRODUCER_ID: i64 = i64::from_be_bytes(*b"MilenaMR");

/// Checks the batches of a mirror for one partition. They must be complete, in order, and begin at `from` or later.
pub fn check_mirrored(records: Bytes, from: Offset) -> Result<Vec<ValidBatch>, Rejected> {
    let mut valid = Vec::new();
    let mut next = from.max(Offset::ZERO);
    let mut batches = batches(records);
    for batch in &mut batches {
        let batch = batch?;
        batch.check_crc()?;
        check_header(&batch, next)?;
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

fn check_header(batch: &Batch, next: Offset) -> Result<(), Rejected> {
    let header = batch.header();
    if header.is_old() {
        return Err(BatchError::OldFormat(header.magic()).into());
    }
    let is_plain = !(header.has_producer_id() || header.is_transactional() || header.is_control());
    if !is_plain && *batch.bytes() != closing_marker(header.base_offset()).to_bytes() {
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
    let header = batch.header();
    let records = &batch.bytes()[HEADER_BYTES..];
    let compression = header.compression().map_err(RecordError::UnknownCodec)?;
    if compression == Compression::None {
        return walk(header, &mut SliceSource::new(records), u32::MAX);
    }
    let decoder = Decoder::verifying(compression, records)?;
    let limits = Limits::default();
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

/// A commit marker that ends no transaction. It occupies the last offset of a gap at the end of a log, because every
/// client reads past a marker, but some fail on an empty batch. It has no timestamp, so it affects neither retention nor
/// lookups by time.
pub fn closing_marker(offset: Offset) -> ValidBatch {
    let marker = marker_batch(
        ControlType::Commit,
        CLOSING_PRODUCER_ID,
        0,
        0,
        Timestamp::NONE,
    );
    let mut marker = marker.expect("a marker is small");
    marker.stamp(offset, Epoch::ZERO, None);
    marker
}

/// Batches that replace this one and begin at the earlier offset `base`. The records keep their offsets, as if
/// compaction had removed the first ones. Only if they cannot be encoded like that, an empty batch precedes them.
pub fn begin_at(batch: &ValidBatch, base: Offset) -> Vec<ValidBatch> {
    if batch.header().is_control() {
        return vec![closing_marker(base), batch.clone()];
    }
    let rebased = Batch::parse(batch.to_bytes())
        .and_then(|parsed| rebuild(&parsed, base, Some(base), REBASED_BYTES_MAX));
    if let Ok(Some(rebased)) = rebased {
        return vec![rebased];
    }
    let empty = BatchBuilder::new(Codec::NONE).base_offset(base).build();
    vec![empty, batch.clone()]
}

/// Appends a data batch to `out` as a mirror sends it: in format 2, without its producer, and without the records
/// before `from`. It is decompressed only if it is an old message, begins before `from`, or lacks its maximum
/// timestamp. Returns the offset after the appended batch, or `None` if no record remains.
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
    if header.is_old() || header.base_offset() < from || needs_renumbering(batch) {
        let rebuilt = rebuild(batch, from, None, REBUILT_BYTES_MAX)?;
        return Ok(rebuilt.map(|rebuilt| {
            out.extend_from_slice(&rebuilt.to_bytes());
            rebuilt.header().next_offset()
        }));
    }
    let records = &batch.bytes()[HEADER_BYTES..];
    if lacks_max_timestamp(&header) {
        let mut max = Timestamp::NONE;
        for record in batch.scan(Limits::default()) {
            max = max.max(record?.timestamp);
        }
        header.set_max_timestamp(TimestampType::CreateTime, max, records.len());
    }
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

/// Whether the target would reject the records, and [renumbering](crate::Scan::renumbered) may prevent that. Apache
/// Kafka stores no compressed batch with wrong offsets, so none is decompressed here.
fn needs_renumbering(batch: &Batch) -> bool {
    let header = batch.header();
    header.compression() == Ok(Compression::None)
        && header.is_dense()
        && check_records(batch).is_err()
}

/// Some producers omit it, and some brokers store their batches unchanged. Retention and lookups by time depend on it.
fn lacks_max_timestamp(header: &BatchHeader) -> bool {
    let first = match header.delete_horizon() {
        Some(_) => Timestamp(0),
        None => header.base_timestamp(),
    };
    header.timestamp_type() == TimestampType::CreateTime && header.max_timestamp() < first
}

/// A batch of format 2 with the same codec that holds the records from `from` on. It begins at the first of them, or at
/// `base`. In that case, it also ends where it did.
fn rebuild(
    batch: &Batch,
    from: Offset,
    mut base: Option<Offset>,
    bytes_max: usize,
) -> Result<Option<ValidBatch>, BatchError> {
    let header = batch.header();
    let compression = header.compression().map_err(RecordError::UnknownCodec)?;
    let mut builder = BatchBuilder::new(Codec::of(compression));
    if header.timestamp_type() == TimestampType::LogAppendTime {
        builder = builder.log_append_time(header.max_timestamp());
    }
    let last_delta = base.map(|base| i32::try_from(offset_delta(header.last_offset(), base)));
    let Ok(last_delta) = last_delta.transpose() else {
        return Ok(None);
    };
    let mut copier = RecordCopier::new(batch, Limits::default(), bytes_max);
    while let Some(record) = copier.advance()? {
        if record.offset >= from {
            let delta = offset_delta(record.offset, *base.get_or_insert(record.offset));
            copier.copy(&mut builder, delta).map_err(from_copy_error)?;
        }
    }
    if let Some(delta) = last_delta {
        builder = builder.last_offset_delta(delta);
    }
    Ok(base.map(|base| builder.base_offset(base).build()))
}

#[cfg(test)]
mod tests {
    use milena_base::ErrorCode;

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
        let keep = [false, true, false, true];
        let horizon = Some(Timestamp(9));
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

    /// Three records from offset 10 on, with one-byte deltas that no builder would write.
    fn irregular(timestamp: i64, deltas: [i8; 3]) -> Batch {
        let mut builder = BatchBuilder::new(Compression::None).base_offset(Offset(10));
        for _ in deltas {
            builder.append(NewRecord::default()).unwrap();
        }
        let built = builder.build();
        let mut records = built.to_bytes()[HEADER_BYTES..].to_vec();
        // Each record has seven bytes, of which the fourth is its offset delta.
        for (record, delta) in records.chunks_mut(7).zip(deltas) {
            record[3] = ((delta << 1) ^ (delta >> 7)) as u8;
        }
        let mut header = *built.header();
        header.set_base_timestamp_raw(timestamp);
        header.set_crc(header.computed_crc(&records));
        Batch::parse([&header.as_bytes()[..], &records].concat().into()).unwrap()
    }

    fn offsets_and_timestamps(batch: &Batch, from: i64) -> Vec<(i64, i64)> {
        let valid = check_mirrored(mirrored(batch, from), Offset(from)).unwrap();
        let records = valid[0].records(Limits::default()).map(Result::unwrap);
        records.map(|it| (it.offset.0, it.timestamp.0)).collect()
    }

    #[test]
    fn records_with_wrong_offsets_are_renumbered() {
        for deltas in [[0, 0, 0], [2, 1, 0], [1, 2, 3], [-1, 0, 1]] {
            let batch = irregular(0, deltas);
            assert!(check_mirrored(batch.bytes().clone(), Offset(10)).is_err());
            assert_eq!(
                offsets_and_timestamps(&batch, 10),
                [(10, 0), (11, 0), (12, 0)]
            );
            assert_eq!(offsets_and_timestamps(&batch, 12), [(12, 0)]);
        }
    }

    #[test]
    fn a_date_before_1970_survives_the_encoding_of_its_batch() {
        let batch = irregular(-5, [0, 1, 2]);
        assert_eq!(offsets_and_timestamps(&batch, 11), [(11, -5), (12, -5)]);
        let whole = check_mirrored(mirrored(&batch, 10), Offset(4)).unwrap();
        assert_eq!(begin_at(&whole[0], Offset(4)).len(), 1);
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
            code(closing_marker(OFFSET_MAX).to_bytes(), 0),
            ErrorCode::InvalidRecord
        );
        let mut flipped = good.to_vec();
        let inside_records = HEADER_BYTES + 4;
        flipped[inside_records] ^= 1;
        assert_eq!(code(flipped.into(), 0), ErrorCode::CorruptMessage);
        let mut short = BatchHeader::parse(&good).unwrap();
        short.set_last_offset_delta(2);
        short.set_crc(short.computed_crc(&good[HEADER_BYTES..]));
        let short = [&short.as_bytes()[..], &good[HEADER_BYTES..]].concat();
        assert_eq!(code(short.into(), 0), ErrorCode::InvalidRecord);
        let other_marker = marker_batch(ControlType::Commit, 7, 0, 0, Timestamp::NONE).unwrap();
        assert_eq!(code(other_marker.to_bytes(), 0), ErrorCode::InvalidRecord);
        assert!(check_mirrored(closing_marker(Offset(3)).to_bytes(), Offset(3)).is_ok());
    }

    #[test]
    fn a_batch_covers_the_gap_before_it_without_an_empty_batch() {
        let batch = check_mirrored(mirrored(&compacted(Compression::Lz4), 10), Offset(4)).unwrap();
        let [rebased] = &begin_at(&batch[0], Offset(4))[..] else {
            panic!("there is more than one batch");
        };
        let header = rebased.header();
        assert_eq!((header.base_offset().0, header.next_offset().0), (4, 14));
        let records = rebased.records(Limits::default()).map(Result::unwrap);
        let offsets: Vec<i64> = records.map(|record| record.offset.0).collect();
        assert_eq!(offsets, [11, 13]);
        let markers = begin_at(&closing_marker(Offset(9)), Offset(4));
        assert!(markers.iter().all(|batch| batch.header().count() == 1));
        assert_eq!(markers[0].header().base_offset(), Offset(4));
    }

    #[test]
    fn an_omitted_maximum_timestamp_is_filled_in() {
        let mut builder = BatchBuilder::new(Compression::Lz4);
        for timestamp in [5, 9, 7].map(Timestamp) {
            let record = NewRecord {
                timestamp,
                ..NewRecord::default()
            };
            builder.append(record).unwrap();
        }
        let bytes = builder.build().to_bytes();
        let mut header = BatchHeader::parse(&bytes).unwrap();
        let records = &bytes[HEADER_BYTES..];
        header.set_max_timestamp(TimestampType::CreateTime, Timestamp::NONE, records.len());
        let batch = Batch::parse([&header.as_bytes()[..], records].concat().into()).unwrap();
        let valid = check_mirrored(mirrored(&batch, 0), Offset(0)).unwrap();
        assert_eq!(valid[0].max_timestamp(), Timestamp(9));
    }
}
