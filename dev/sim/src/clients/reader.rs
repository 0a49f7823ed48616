//! The logic shared by all consumers: positions, fetch requests, and the validation of responses.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use milena_base::{ErrorCode, TopicIdPartition};
use milena_protocol::fetch_request::{FetchPartition, FetchTopic};
use milena_protocol::fetch_response::{AbortedTransaction, PartitionData};
use milena_protocol::{FetchRequest, Records};
use milena_records::{Batch, ControlType, Limits, batches};

use super::Cx;
use crate::partition_checks::{Violation, value_of, violation};

pub const FETCH_VERSION: i16 = 16;
const BYTES_MAX: i32 = 64 * 1024;

/// Offsets and values.
pub type Read = Vec<(i64, u64)>;

/// The positions and fetches of a client that reads.
#[derive(Default)]
pub struct Reader {
    /// Next offset of each partition; those without one are read from their start.
    pub positions: BTreeMap<TopicIdPartition, i64>,
    /// The leader epoch of the last record that was read from each partition.
    pub epochs: BTreeMap<TopicIdPartition, i32>,
    /// Whether it uses `isolation.level=read_committed`.
    pub committed: bool,
    /// Records read.
    pub read: u64,
}

impl Reader {
    /// A fetch of these partitions, each with the epoch that its leader is believed to have.
    pub fn request(&self, targets: &[(TopicIdPartition, i32)]) -> FetchRequest {
        let mut topics: Vec<FetchTopic> = Vec::new();
        for (target, epoch) in targets {
            let partition = FetchPartition {
                partition: target.partition,
                current_leader_epoch: *epoch,
                fetch_offset: self.positions.get(target).copied().unwrap_or(0),
                last_fetched_epoch: -1,
                log_start_offset: -1,
                partition_max_bytes: BYTES_MAX,
                ..FetchPartition::default()
            };
            match topics.last_mut().filter(|t| t.topic_id == target.topic_id) {
                Some(topic) => topic.partitions.push(partition),
                None => topics.push(FetchTopic {
                    topic_id: target.topic_id,
                    partitions: vec![partition],
                    ..FetchTopic::default()
                }),
            }
        }
        FetchRequest {
            max_wait_ms: 200,
            min_bytes: 1,
            max_bytes: BYTES_MAX,
            isolation_level: self.committed.into(),
            session_epoch: -1,
            topics,
            ..FetchRequest::default()
        }
    }

    /// Handles a partition's response. Returns `None` if its leader must be looked up again.
    pub fn on_partition_data(
        &mut self,
        id: TopicIdPartition,
        data: PartitionData,
        cx: &Cx<'_>,
    ) -> Result<Option<Read>, Violation> {
        let position = self.positions.entry(id).or_default();
        match ErrorCode::from_code(data.error_code) {
            Some(ErrorCode::None) => {}
            // The records were deleted, so reset to the log start offset.
            Some(ErrorCode::OffsetOutOfRange) if *position < cx.partition_checks.log_start(id) => {
                *position = cx.partition_checks.log_start(id);
                return Ok(Some(Read::new()));
            }
            Some(ErrorCode::OffsetOutOfRange) => {
                let details = format!("{position} of {id:?} is out of range");
                return violation("reads-go-on", details);
            }
            _ => return Ok(None),
        }
        let Some(Records::Bytes(bytes)) = data.records else {
            return Ok(Some(Read::new()));
        };
        let mut aborted = Aborted::new(data.aborted_transactions);
        let mut read = Read::new();
        for batch in batches(bytes) {
            let batch = batch.ok().filter(|batch| batch.check_crc().is_ok());
            let Some(batch) = batch else {
                if cx.has_corruption {
                    return Ok((!read.is_empty()).then_some(read));
                }
                return violation(
                    "reads-are-valid",
                    format!("a batch at {position} of {id:?}"),
                );
            };
            let is_aborted = aborted.is_aborted(&batch);
            for record in batch.records(Limits::default()).flatten() {
                let offset = record.offset.0;
                if offset < *position {
                    continue;
                }
                if offset != *position {
                    let details = format!("{offset} of {id:?} after {position}");
                    return violation("reads-go-on", details);
                }
                *position += 1;
                self.epochs.insert(id, batch.header().leader_epoch().0);
                let value = value_of(record.value.as_ref()).filter(|_| !is_aborted);
                if let Some(value) = value {
                    cx.partition_checks.check_read(id, offset, value)?;
                    read.push((offset, value));
                }
            }
        }
        self.read += read.len() as u64;
        Ok(Some(read))
    }
}

/// Identifies the batches of aborted transactions in a response, as Kafka's consumer does.
pub(super) struct Aborted {
    /// The aborted transactions that start later.
    upcoming: VecDeque<AbortedTransaction>,
    open: BTreeSet<i64>,
}

impl Aborted {
    pub fn new(transactions: Option<Vec<AbortedTransaction>>) -> Aborted {
        let mut transactions = transactions.unwrap_or_default();
        transactions.sort_by_key(|txn| txn.first_offset);
        Aborted {
            upcoming: transactions.into(),
            open: BTreeSet::new(),
        }
    }

    /// Whether the next batch is aborted.
    pub fn is_aborted(&mut self, batch: &Batch) -> bool {
        let header = batch.header();
        let (id, last) = (header.producer_id(), header.last_offset().0);
        while let Some(txn) = self.upcoming.pop_front_if(|txn| txn.first_offset <= last) {
            self.open.insert(txn.producer_id);
        }
        if !header.is_control() {
            return header.is_transactional() && self.open.contains(&id);
        }
        let marker = batch.records(Limits::default()).flatten().next();
        let key = marker.and_then(|marker| marker.key);
        if key.and_then(|key| ControlType::of_key(&key)) == Some(ControlType::Abort) {
            self.open.remove(&id);
        }
        false
    }
}
