//! A search through the records of a topic, forwards, or backwards from the end. It is limited
//! in records, bytes and time.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;
use std::time::Duration;

use milena_client::Client;
use milena_client::consumer::ConsumerRecord;
use milena_protocol::TopicPartition;
use milena_protocol::metadata_response::MetadataResponseTopic;
use milena_registry::resolver::Resolver;
use tokio::time::Instant;

use super::filter::{RecordFilter, StartPosition};
use super::reader::RangeReader;
use super::transactions::{TransactionLookup, TransactionOutcome};
use super::unescape::unescaped;
use crate::page_error::PageError;
use crate::queries::{OffsetSpec, offsets};
use crate::schemas;
use crate::session::Session;

/// The number of records per page.
const RECORDS_PER_PAGE: usize = 50;
/// Bytes of keys, values and headers.
const SCANNED_BYTES_MAX: usize = 64 * 1024 * 1024;
const TIMEOUT: Duration = Duration::from_secs(20);
/// A live view times out, because the user may have left it open.
const LIVE_TIMEOUT: Duration = Duration::from_secs(30 * 60);
/// A backward search starts with this many records per partition, and quadruples that for each window.
const INITIAL_WINDOW_RECORDS: i64 = RECORDS_PER_PAGE as i64;
/// The search yields to other requests after this many records.
const YIELD_INTERVAL: usize = 256;

/// Why a search has ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum StopReason {
    Exhausted,
    PageFull,
    ScanLimit,
}

#[derive(Debug, Default)]
pub struct ScanStats {
    pub records: usize,
    pub bytes: usize,
    pub matches: usize,
}

pub struct RecordSearch {
    session: Arc<Session>,
    filter: RecordFilter,
    start_offsets: BTreeMap<TopicPartition, i64>,
    /// The offsets of the next records; in a backward search, the offsets after them.
    positions: BTreeMap<TopicPartition, i64>,
    direction: Direction,
    deadline: Instant,
    schemas: Option<Resolver>,
    transactions: TransactionLookup,
    pub scanned: ScanStats,
}

enum Direction {
    Forwards(Box<RangeReader>),
    Backwards {
        window: i64,
        /// The matches in the last window, newest first.
        pending_matches: BTreeMap<TopicPartition, VecDeque<ConsumerRecord>>,
        /// The end offsets of the next window.
        window_ends: BTreeMap<TopicPartition, i64>,
    },
}

/// The start offset of each partition.
async fn resolve_start_offsets(
    client: &mut Client,
    from: &StartPosition,
    start_offsets: &BTreeMap<TopicPartition, i64>,
    end_offsets: &BTreeMap<TopicPartition, i64>,
) -> Result<BTreeMap<TopicPartition, i64>, PageError> {
    let clamp = |(partition, end): (&TopicPartition, &i64), offset: i64| {
        let begin = start_offsets.get(partition).copied().unwrap_or_default();
        (partition.clone(), offset.clamp(begin.min(*end), *end))
    };
    let offset_of = |all: &[(i32, i64)], partition: &TopicPartition| {
        let entry = all.iter().find(|(index, _)| *index == partition.1);
        entry.map(|(_, offset)| *offset)
    };
    Ok(match from {
        StartPosition::Newest(before) => {
            let backward_start = |(p, end): (&TopicPartition, &i64)| {
                clamp((p, end), offset_of(before, p).unwrap_or(*end))
            };
            end_offsets.iter().map(backward_start).collect()
        }
        StartPosition::Oldest => start_offsets.clone(),
        StartPosition::Offset(offset) => end_offsets
            .iter()
            .map(|entry| clamp(entry, *offset))
            .collect(),
        StartPosition::Offsets(all) => {
            let start = |(p, end): (&TopicPartition, &i64)| {
                clamp((p, end), offset_of(all, p).unwrap_or(*end))
            };
            end_offsets.iter().map(start).collect()
        }
        StartPosition::Time(time) => {
            let partitions: Vec<TopicPartition> = end_offsets.keys().cloned().collect();
            let found = offsets(client, &partitions, OffsetSpec::AtTimestamp(*time)).await?;
            // If all records are older, the partition has no match.
            let start = |(p, end): (&TopicPartition, &i64)| match found.get(p) {
                Some(offset) if *offset >= 0 => (p.clone(), *offset),
                _ => (p.clone(), *end),
            };
            end_offsets.iter().map(start).collect()
        }
        StartPosition::Live => end_offsets.clone(),
    })
}

impl RecordSearch {
    pub async fn begin(
        mut client: Client,
        session: Arc<Session>,
        topic: &MetadataResponseTopic,
        filter: RecordFilter,
    ) -> Result<RecordSearch, PageError> {
        let name = topic.name.clone().unwrap_or_default();
        let partitions = topic.partitions.iter().map(|p| p.partition_index);
        let partitions =
            partitions.filter(|p| filter.partition.is_none_or(|selected| selected == *p));
        let partitions: Vec<TopicPartition> = partitions.map(|p| (name.clone(), p)).collect();
        if partitions.is_empty() {
            return Err(PageError::not_found(format!(
                "The topic {name} has no such partition."
            )));
        }
        let start_offsets = offsets(&mut client, &partitions, OffsetSpec::Beginning).await?;
        let end_offsets = offsets(&mut client, &partitions, OffsetSpec::End).await?;
        let positions =
            resolve_start_offsets(&mut client, &filter.start, &start_offsets, &end_offsets).await?;
        let is_live = filter.start == StartPosition::Live;
        let direction = match filter.start {
            StartPosition::Newest(_) => Direction::Backwards {
                window: INITIAL_WINDOW_RECORDS,
                pending_matches: BTreeMap::new(),
                window_ends: positions.clone(),
            },
            _ => {
                let reader =
                    RangeReader::new(&session, &positions, (!is_live).then_some(end_offsets))?;
                Direction::Forwards(Box::new(reader))
            }
        };
        Ok(RecordSearch {
            session,
            filter,
            start_offsets,
            positions,
            direction,
            deadline: Instant::now() + if is_live { LIVE_TIMEOUT } else { TIMEOUT },
            schemas: None,
            transactions: TransactionLookup::new(client),
            scanned: ScanStats::default(),
        })
    }

    /// Searches and returns records that have a schema as JSON, if `is_enabled` and the node has a registry.
    pub fn with_schema_decoding(mut self, is_enabled: bool) -> RecordSearch {
        self.schemas = schemas::resolver(&self.session).filter(|_| is_enabled);
        self
    }

    /// The next matching record, or the reason why the search ended.
    pub async fn next(&mut self) -> Result<Result<ConsumerRecord, StopReason>, PageError> {
        if self.scanned.matches >= RECORDS_PER_PAGE && self.filter.start != StartPosition::Live {
            return Ok(Err(StopReason::PageFull));
        }
        let found = match &self.direction {
            Direction::Forwards(_) => self.next_forwards().await?,
            Direction::Backwards { .. } => self.next_backwards().await?,
        };
        // A live view must not show records that arrive after its user has logged out.
        if self.session.is_closed() {
            return Ok(Err(StopReason::ScanLimit));
        }
        if let Ok(record) = &found {
            self.scanned.matches += 1;
            let (key, is_backwards) = (
                (record.topic.clone(), record.partition),
                matches!(self.direction, Direction::Backwards { .. }),
            );
            self.positions.insert(
                key,
                if is_backwards {
                    record.offset
                } else {
                    record.offset + 1
                },
            );
        }
        Ok(found)
    }

    /// The outcome of a record's transaction, if it has one.
    pub async fn transaction_outcome(
        &mut self,
        record: &ConsumerRecord,
    ) -> Option<TransactionOutcome> {
        self.transactions.outcome(record).await
    }

    /// The parameters `from` and `positions` that continue the search at its current offsets.
    pub fn continuation(&self) -> Option<(&'static str, String)> {
        let from = match self.filter.start {
            StartPosition::Live => return None,
            StartPosition::Newest(_) => "newest",
            _ => "offset",
        };
        let offsets = self
            .positions
            .iter()
            .map(|((_, partition), offset)| format!("{partition}:{offset}"));
        Some((from, offsets.collect::<Vec<_>>().join(",")))
    }

    fn is_over_limit(&self) -> bool {
        Instant::now() >= self.deadline
            || self.scanned.bytes > SCANNED_BYTES_MAX && self.filter.start != StartPosition::Live
    }

    async fn next_forwards(&mut self) -> Result<Result<ConsumerRecord, StopReason>, PageError> {
        loop {
            if self.is_over_limit() {
                return Ok(Err(StopReason::ScanLimit));
            }
            let Direction::Forwards(reader) = &mut self.direction else {
                return Ok(Err(StopReason::Exhausted));
            };
            let (mut next, is_at_end) = (reader.next(self.deadline).await?, reader.is_at_end());
            if let Some(record) = &mut next {
                self.decode(record).await;
            }
            match next {
                Some(record) if self.count_and_match(&record).await => return Ok(Ok(record)),
                Some(record) => {
                    let key = (record.topic, record.partition);
                    self.positions.insert(key, record.offset + 1);
                }
                None if is_at_end => return Ok(Err(StopReason::Exhausted)),
                None => {}
            }
        }
    }

    async fn next_backwards(&mut self) -> Result<Result<ConsumerRecord, StopReason>, PageError> {
        loop {
            let Direction::Backwards {
                pending_matches,
                window_ends,
                ..
            } = &mut self.direction
            else {
                return Ok(Err(StopReason::Exhausted));
            };
            let newest_timestamp =
                |(_, found): &(&TopicPartition, &mut VecDeque<ConsumerRecord>)| {
                    found.front().map(|record| record.timestamp)
                };
            let newest = pending_matches
                .iter_mut()
                .filter(|(_, found)| !found.is_empty())
                .max_by_key(newest_timestamp);
            if let Some(record) = newest.and_then(|(_, found)| found.pop_front()) {
                return Ok(Ok(record));
            }
            // A continued search starts before the records that were read.
            self.positions.clone_from(window_ends);
            if window_ends.iter().all(|(partition, window_end)| {
                self.start_offsets
                    .get(partition)
                    .is_none_or(|begin| window_end <= begin)
            }) {
                return Ok(Err(StopReason::Exhausted));
            }
            if self.is_over_limit() {
                return Ok(Err(StopReason::ScanLimit));
            }
            self.read_window().await?;
        }
    }

    /// Reads the records before the last window.
    async fn read_window(&mut self) -> Result<(), PageError> {
        let Direction::Backwards {
            window,
            window_ends,
            ..
        } = &self.direction
        else {
            return Ok(());
        };
        let (window, end_offsets) = (*window, window_ends.clone());
        let begin = |partition: &TopicPartition| {
            self.start_offsets
                .get(partition)
                .copied()
                .unwrap_or_default()
        };
        let window_start = |(partition, window_end): (&TopicPartition, &i64)| {
            (
                partition.clone(),
                (window_end - window).max(begin(partition)).min(*window_end),
            )
        };
        let window_starts: BTreeMap<TopicPartition, i64> =
            end_offsets.iter().map(window_start).collect();
        let mut reader = RangeReader::new(&self.session, &window_starts, Some(end_offsets))?;
        let mut found: BTreeMap<TopicPartition, VecDeque<ConsumerRecord>> = BTreeMap::new();
        while !self.is_over_limit()
            && let Some(mut record) = reader.next(self.deadline).await?
        {
            self.decode(&mut record).await;
            if self.count_and_match(&record).await {
                let key = (record.topic.clone(), record.partition);
                let newest = found.entry(key).or_default();
                newest.push_front(record);
                // The page is full before it needs more of one partition.
                newest.truncate(RECORDS_PER_PAGE);
            }
        }
        // A continued search would skip the unread records. The first window is kept anyway to ensure progress.
        if window > INITIAL_WINDOW_RECORDS && !reader.is_at_end() {
            return Ok(());
        }
        if let Direction::Backwards {
            window,
            pending_matches,
            window_ends,
        } = &mut self.direction
        {
            (*window, *pending_matches, *window_ends) =
                (window.saturating_mul(4), found, window_starts);
        }
        Ok(())
    }

    async fn decode(&mut self, record: &mut ConsumerRecord) {
        if let Some(resolver) = &mut self.schemas {
            schemas::decode(resolver, record).await;
        }
    }

    /// Counts a record, and returns whether it matches.
    async fn count_and_match(&mut self, record: &ConsumerRecord) -> bool {
        let (key, value) = (record.key.as_deref(), record.value.as_deref());
        let headers = record.headers.iter();
        let headers =
            headers.map(|header| header.key.len() + header.value.as_deref().map_or(0, <[u8]>::len));
        self.scanned.records += 1;
        self.scanned.bytes +=
            key.map_or(0, <[u8]>::len) + value.map_or(0, <[u8]>::len) + headers.sum::<usize>();
        if self.scanned.records.is_multiple_of(YIELD_INTERVAL) {
            tokio::task::yield_now().await;
        }
        let matches_headers = || {
            let mut headers = record.headers.iter();
            headers.any(|header| {
                let value = header.value.as_deref().unwrap_or_default();
                contains_text(
                    &[&header.key[..], b": ", value].concat(),
                    &self.filter.header,
                )
            })
        };
        contains_text(key.unwrap_or_default(), &self.filter.key)
            && contains_text(value.unwrap_or_default(), &self.filter.value)
            && (self.filter.header.is_empty() || matches_headers())
    }
}

/// Whether the bytes contain the text, ignoring case and JSON's escapes for non-ASCII characters.
fn contains_text(bytes: &[u8], text: &str) -> bool {
    if !text.is_ascii() {
        let (content, text) = (String::from_utf8_lossy(bytes), text.to_lowercase());
        return unescaped(&content).to_lowercase().contains(&text);
    }
    let text = text.as_bytes();
    text.is_empty()
        || bytes
            .windows(text.len())
            .any(|part| part.eq_ignore_ascii_case(text))
}
