//! Filters the batches of one Fetch response. This is the only code that touches every record.

use std::sync::Arc;

use bytes::Bytes;
use milena_base::{HeldBytes, Offset};
use milena_client::Error;
use milena_client::consumer::ConsumerRecord;
use milena_protocol::fetch_response::PartitionData;
use milena_protocol::{Records, Str};
use milena_records::{
    AbortedFilter, Batch, BatchError, BatchHeader, Compression, Limits, RecordOutline, batches,
};
use milena_schemas::wire::{KEY_HEADER, VALUE_HEADER};

use crate::contents::Contents;
use crate::filter::{Encoded, Verdict};
use crate::merge::RESPONSE_BYTES_MAX;
use crate::schemas::{is_plausible, named_id};
use crate::window::{Candidate, Counts, Window};
use crate::{Filter, Found, TransactionOutcome};

/// A scan cannot be cancelled, so it begins no further batch after this many bytes of records.
const SCANNED_BYTES_MAX: u64 = 256 << 20;
/// It begins no further window after this many bytes of candidates, because each window has room for a large one.
const KEPT_BYTES_MAX: usize = 4 << 20;

/// What all scans of a search share.
pub struct Rules {
    pub topic: Str,
    pub filter: Filter,
    pub decodes_schemas: bool,
    pub record_bytes_max: usize,
}

/// Why the scan of a window has ended.
#[derive(Debug, PartialEq, Eq)]
pub enum Ending {
    /// The window needs no more records, or the scan has done its share of work.
    Done,
    /// The response had no complete batch for the window.
    Empty,
    /// The next batch belongs to a finished transaction, whose outcome only a read-committed fetch reveals.
    NeedsOutcomes,
    /// A quota has delayed the request, and the response has no records.
    Throttled,
    MemoryFull,
    Failed(Error),
}

pub struct Scanner {
    rules: Arc<Rules>,
    is_read_committed: bool,
    contents: Contents,
    buffer: Vec<u8>,
    pub scanned_bytes: u64,
    pub held: HeldBytes,
    /// What `held` counts besides the buffers and the candidates.
    response_bytes: usize,
    /// The candidates of the windows that were scanned before the current one.
    kept_bytes: usize,
}

impl Scanner {
    /// `held` has `reserved_bytes` for the response.
    pub fn new(
        rules: Arc<Rules>,
        is_read_committed: bool,
        held: HeldBytes,
        reserved_bytes: usize,
    ) -> Scanner {
        Scanner {
            rules,
            is_read_committed,
            contents: Contents::default(),
            buffer: Vec::new(),
            scanned_bytes: 0,
            held,
            response_bytes: reserved_bytes,
            kept_bytes: 0,
        }
    }

    pub fn scan(&mut self, window: &mut Window, data: &PartitionData) -> Ending {
        if let Err(error) = Error::check_topic(&self.rules.topic, data.error_code) {
            return Ending::Failed(error);
        }
        let Some(Records::Bytes(bytes)) = &data.records else {
            return Ending::Empty;
        };
        if self.kept_bytes >= KEPT_BYTES_MAX {
            return Ending::Done;
        }
        self.response_bytes += bytes.len().saturating_sub(RESPONSE_BYTES_MAX);
        let result = self.scan_batches(window, bytes, data);
        self.kept_bytes += window.candidate_bytes;
        result.unwrap_or_else(|reason| {
            Ending::Failed(Error::Malformed {
                peer: format!("the leader of {}-{}", self.rules.topic, window.partition),
                description: format!(
                    "a corrupt batch at or after offset {}: {reason}",
                    window.unread.start
                ),
            })
        })
    }

    fn scan_batches(
        &mut self,
        window: &mut Window,
        bytes: &Bytes,
        data: &PartitionData,
    ) -> Result<Ending, BatchError> {
        let aborted = data.aborted_transactions.iter().flatten();
        let aborted = aborted.map(|it| (it.producer_id, Offset(it.first_offset)));
        let mut aborted = AbortedFilter::new(aborted.collect());
        let mut ending = Ending::Empty;
        for batch in batches(bytes.clone()) {
            let batch = batch?;
            let header = batch.header();
            // The first offset of a compressed message in an old format is not in its header.
            if !header.is_old() && header.base_offset().0 >= window.unread.end {
                window.advance_to(window.unread.end);
            }
            if !window.needs_records() || self.scanned_bytes >= SCANNED_BYTES_MAX {
                return Ok(Ending::Done);
            }

            batch.check_crc()?;
            let is_aborted = aborted.skips(&batch);
            let outcome = match header {
                _ if header.is_control() || !header.is_transactional() => None,
                _ if is_aborted => Some(TransactionOutcome::Aborted),
                _ if self.is_read_committed => Some(TransactionOutcome::Committed),
                _ if header.base_offset().0 < data.last_stable_offset => {
                    return Ok(Ending::NeedsOutcomes);
                }
                _ => Some(TransactionOutcome::Undecided),
            };
            window.enter_batch(header.base_offset().0, batch.bytes().len());
            if !header.is_control()
                && let Some(ending) = self.scan_records(window, &batch, outcome)?
            {
                return Ok(ending);
            }
            window.advance_to(header.next_offset().0);
            ending = Ending::Done;
        }
        Ok(ending)
    }

    /// Returns an ending if it stops within the batch.
    fn scan_records(
        &mut self,
        window: &mut Window,
        batch: &Batch,
        outcome: Option<TransactionOutcome>,
    ) -> Result<Option<Ending>, BatchError> {
        let mut bytes_max = self.rules.record_bytes_max;
        if batch.header().compression() == Ok(Compression::None) {
            // The contents are in memory already, so only a record that its headers multiply is left out.
            bytes_max = bytes_max.max(2 * batch.bytes().len());
        }
        let mut records = batch.scan(Limits::default());
        while window.needs_records() {
            self.contents.clear(bytes_max);
            let Some(outline) = records.next_with(|piece| self.contents.add(piece)) else {
                return Ok(None);
            };
            let outline = outline?;
            if !window.unread.contains(&outline.offset.0) {
                continue;
            }

            let mut counts = window.counts;
            let verdict = self.judge(&outline, &mut counts);
            let mut candidate = None;
            if verdict != Verdict::No {
                let buffer_bytes = self.contents.memory_bytes() + self.buffer.capacity();
                let bytes =
                    self.response_bytes + buffer_bytes + self.kept_bytes + window.candidate_bytes;
                if !self.held.try_resize(bytes) {
                    return Ok(Some(Ending::MemoryFull));
                }
                let record = self.copy_record(window.partition, batch.header(), &outline);
                candidate = Some(Candidate {
                    found: Found {
                        record,
                        outcome,
                        schema: None,
                    },
                    is_certain: verdict == Verdict::Yes,
                    counts_before: window.counts,
                });
            }
            counts.records += 1;
            counts.bytes += u64::from(outline.size);
            window.counts = counts;
            self.scanned_bytes += u64::from(outline.size);
            window.push(outline.offset.0, outline.timestamp.0, candidate);
        }
        Ok(Some(Ending::Done))
    }

    fn judge(&mut self, outline: &RecordOutline, counts: &mut Counts) -> Verdict {
        let Rules {
            filter,
            decodes_schemas,
            ..
        } = &*self.rules;
        let contents = &self.contents;
        if !filter.includes_time(outline.timestamp.0) {
            return Verdict::No;
        }
        if contents.is_omitted() && filter.has_text() {
            counts.too_large += 1;
            return Verdict::No;
        }

        let schema = |content: Option<&[u8]>, header| named_id(content?, contents.header(header));
        let value_schema = schema(contents.value(), VALUE_HEADER);
        counts.undecoded += u64::from(!decodes_schemas && value_schema.is_some_and(is_plausible));
        let encoded = Encoded {
            key: filter.integers.keys
                || *decodes_schemas && schema(contents.key(), KEY_HEADER).is_some(),
            value: filter.integers.values || *decodes_schemas && value_schema.is_some(),
            headers: filter.integers.headers,
        };
        let parts = [contents.key(), contents.value()];
        filter.judge(parts, contents.headers(), encoded, &mut self.buffer)
    }

    fn copy_record(
        &self,
        partition: i32,
        header: &BatchHeader,
        outline: &RecordOutline,
    ) -> ConsumerRecord {
        ConsumerRecord {
            topic: self.rules.topic.clone(),
            partition,
            offset: outline.offset.0,
            timestamp: outline.timestamp.0,
            timestamp_type: header.timestamp_type(),
            key: self.contents.key().map(Bytes::copy_from_slice),
            value: self.contents.value().map(Bytes::copy_from_slice),
            headers: self.contents.copy_headers(),
            leader_epoch: header.leader_epoch_raw(),
            transactional_producer: header.is_transactional().then(|| header.producer_id()),
            delivery_count: None,
            omitted_bytes: self.contents.is_omitted().then_some(outline.size),
        }
    }
}
