//! Builds dead letters: Kafka's headers and, if the group is configured for it, a copy of the original record.

use std::collections::BTreeMap;

use milena_base::{ErrorCode, Now, Offset};
use milena_disk::FileSlice;
use milena_records::{
    Batch, BatchBuilder, Codec, LargeBufferPermit, Limits, NewRecord, Record, ValidBatch, batches,
};
use milena_replica::{Isolation, PartitionRead, ReadFailure, ReadFrom};
use milena_share::DeadLetter;
use tracing::warn;

use crate::events::reply::Outbox;
use crate::remote_reads::reads::{ConsumerRead, RemoteRead};
use crate::shares::leader::ShareLeader;

const TOPIC_HEADER: &str = "__dlq.errors.topic";
const PARTITION_HEADER: &str = "__dlq.errors.partition";
const OFFSET_HEADER: &str = "__dlq.errors.offset";
const GROUP_HEADER: &str = "__dlq.errors.group";
const DELIVERY_COUNT_HEADER: &str = "__dlq.errors.delivery.count";
const MESSAGE_HEADER: &str = "__dlq.errors.message";

/// Originals are read in pieces of this size.
const READ_BYTES_MAX: u32 = 1 << 20;
/// The memory that the parsed headers of an original may take, in addition to its size.
const HEADERS_BYTES_MAX: usize = 8 << 20;
/// An upper bound of a record's size without its key, value and headers.
const RECORD_OVERHEAD_BYTES: usize = 64;

/// One batch of dead letters.
pub(super) struct DeadLetterBatch {
    pub batch: ValidBatch,
    /// The offset of the last original.
    pub last_offset: i64,
}

/// The options and limits for one batch.
pub(super) struct BatchOptions {
    pub copies_record: bool,
    pub records_max: i64,
    pub bytes_max: usize,
}

/// Packs as many dead letters from `first` on as fit, and at least one. Fails if the originals cannot be read now.
pub(super) fn build_dead_letter_batch(
    leader: &ShareLeader,
    dead_letter: &DeadLetter,
    first: i64,
    options: &BatchOptions,
    now: Now,
    out: &mut Outbox,
) -> Result<DeadLetterBatch, ErrorCode> {
    let last_offset = dead_letter.last.min(first + options.records_max - 1);
    let mut originals = OriginalRecords {
        records: BTreeMap::new(),
        last_offset,
        bytes: 0,
    };
    if options.copies_record {
        originals.read(leader, first, options.bytes_max, now, out)?;
    }

    let mut builder = BatchBuilder::new(Codec::NONE);
    let mut bytes = 0;
    let mut last_added = first - 1;
    for offset in first..=originals.last_offset {
        let original = originals.records.get(&offset);
        let error_headers = error_headers(leader, dead_letter, offset);
        let size = estimated_size(original, &error_headers);
        if bytes > 0 && bytes + size > options.bytes_max {
            break;
        }

        // The error headers replace those of the original that have the same names.
        let original_headers = original.iter().flat_map(|record| &record.headers);
        let original_headers = original_headers.filter(|header| {
            error_headers
                .iter()
                .all(|(key, _)| *key.as_bytes() != header.key)
        });
        let original_headers =
            original_headers.map(|header| (&header.key[..], header.value.as_deref()));
        let error_headers = error_headers
            .iter()
            .map(|(key, value)| (key.as_bytes(), Some(value.as_bytes())));
        let headers: Vec<_> = original_headers.chain(error_headers).collect();

        let record = NewRecord {
            timestamp: now.wall,
            key: original.and_then(|record| record.key.as_deref()),
            value: original.and_then(|record| record.value.as_deref()),
            headers: &headers,
        };
        if builder.append(record).is_err() {
            break; // beyond 2 GiB
        }
        bytes += size;
        last_added = offset;
    }

    Ok(DeadLetterBatch {
        batch: builder.build(),
        last_offset: last_added.max(first),
    })
}

fn estimated_size(original: Option<&Record>, error_headers: &[(&str, String)]) -> usize {
    let error_headers = error_headers
        .iter()
        .map(|(key, value)| key.len() + value.len() + 4);
    let original = original.map_or(0, |record| record.size as usize);
    RECORD_OVERHEAD_BYTES + original + error_headers.sum::<usize>()
}

fn error_headers<'a>(
    leader: &ShareLeader,
    dead_letter: &DeadLetter,
    offset: i64,
) -> Vec<(&'a str, String)> {
    let reason = if dead_letter.is_rejected {
        "Offset rejected by client."
    } else {
        "Offset delivery count exceeded the threshold."
    };
    vec![
        (TOPIC_HEADER, leader.hosted.partition.name.topic.clone()),
        (
            PARTITION_HEADER,
            leader.share_partition.partition.to_string(),
        ),
        (OFFSET_HEADER, offset.to_string()),
        (GROUP_HEADER, leader.share_partition.group.to_string()),
        (DELIVERY_COUNT_HEADER, dead_letter.deliveries.to_string()),
        (MESSAGE_HEADER, reason.to_owned()),
    ]
}

/// The original records of consecutive dead letters.
struct OriginalRecords {
    records: BTreeMap<i64, Record>,
    /// The last offset that is covered. If a record up to here is missing, it is no longer in the log, corrupt or huge,
    /// and its dead letter has only headers, as in Kafka.
    last_offset: i64,
    bytes: usize,
}

impl OriginalRecords {
    /// Reads one piece of the log from `first` on, and lowers `last_offset` to the end of what was read.
    fn read(
        &mut self,
        leader: &ShareLeader,
        first: i64,
        bytes_max: usize,
        now: Now,
        out: &mut Outbox,
    ) -> Result<(), ErrorCode> {
        let partition = &leader.hosted.partition;
        let offsets = partition.offsets();
        let from = first.max(offsets.log_start.0);
        if from > self.last_offset || from >= offsets.log_end.0 {
            return Ok(());
        }

        let request = PartitionRead {
            offset: Offset(from),
            bytes_max: READ_BYTES_MAX,
            at_least_one: true,
            current_leader_epoch: -1,
            last_fetched_epoch: -1,
            from: ReadFrom::Consumer(Isolation::ReadUncommitted),
        };
        let read = ConsumerRead {
            hosted: &leader.hosted,
            request,
            remote_bytes_max: READ_BYTES_MAX,
            now,
        };
        let slice = match leader
            .remote()
            .read(read, |request| partition.read(request), out)
        {
            Ok((read, None)) => read.slice,
            Ok((_, Some(RemoteRead::Records(batches)))) => Some(batches.slice()),
            Ok((_, Some(RemoteRead::Failed(code)))) => return Err(code),
            Ok((_, Some(_))) => return Err(ErrorCode::OffsetNotAvailable),
            Err(ReadFailure::Code(code)) => return Err(code),
            Err(ReadFailure::Fault(fault)) => {
                leader.waiting.partitions.on_fault(fault, out);
                return Err(ErrorCode::KafkaStorageError);
            }
        };

        let Some(slice) = slice else {
            // Either compaction removed the records, or the high watermark of a new leader has not reached them yet.
            self.last_offset = self.last_offset.min(offsets.high_watermark.0 - 1);
            return if self.last_offset >= first {
                Ok(())
            } else {
                Err(ErrorCode::OffsetNotAvailable)
            };
        };
        self.add_batches(leader, &slice, first, bytes_max)
    }

    /// Adds the records of a slice from `first` on, and lowers the last offset to the slice's end.
    fn add_batches(
        &mut self,
        leader: &ShareLeader,
        slice: &FileSlice,
        first: i64,
        bytes_max: usize,
    ) -> Result<(), ErrorCode> {
        let partition = &leader.hosted.partition;
        let _permit = LargeBufferPermit::for_buffer(slice.length as usize);
        let bytes = slice.read().map_err(|_| ErrorCode::KafkaStorageError)?;

        let mut last_read_offset = None;
        for batch in batches(bytes.into()).map_while(Result::ok) {
            if !self.add_batch(&batch, first, bytes_max) {
                partition
                    .reader()
                    .suspect(Offset(first).max(partition.offsets().log_start));
                warn!(partition = %partition.name, offset = batch.header().base_offset().0,
                    "A record batch is corrupt, so its dead letters may have only headers.");
            }
            last_read_offset = Some(batch.header().last_offset().0);
            if last_read_offset >= Some(self.last_offset) {
                break;
            }
        }

        let last_read_offset =
            last_read_offset.filter(|last_read_offset| *last_read_offset >= first);
        self.last_offset = self
            .last_offset
            .min(last_read_offset.ok_or(ErrorCode::CorruptMessage)?);
        Ok(())
    }

    /// Adds the records of a batch until there are enough for `bytes_max`. Returns false if the batch is corrupt.
    fn add_batch(&mut self, batch: &Batch, first: i64, bytes_max: usize) -> bool {
        // The dead letter gets a new checksum, which would hide the damage.
        if batch.check_crc().is_err() {
            return false;
        }
        let mut scan = batch.scan(Limits::default());
        while let Some(read) = scan.next_within(bytes_max + HEADERS_BYTES_MAX) {
            let Ok((summary, record)) = read else {
                return false;
            };
            let offset = summary.offset.0;
            if offset > self.last_offset {
                break;
            }
            if offset >= first {
                let Some(record) = record else {
                    warn!(
                        offset,
                        bytes = summary.size,
                        "The record exceeds max.message.bytes of the dead-letter topic or its share of the memory budget, \
                         so its dead letter has only headers."
                    );
                    continue;
                };
                self.bytes += record.size as usize + size_of_val(&record.headers[..]);
                self.records.insert(offset, record);
                if self.bytes >= bytes_max {
                    self.last_offset = offset;
                }
            }
        }
        true
    }
}
