//! Queries partition leaders for end offsets and for the timestamp of the record at an offset.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use milena_base::{BrokerId, Now, Offset, TopicIdPartition};
use milena_protocol::fetch_request::{FetchPartition, FetchTopic};
use milena_protocol::list_offsets_request::{ListOffsetsPartition, ListOffsetsTopic};
use milena_protocol::{FetchRequest, ListOffsetsRequest, Records, Request, Str};
use milena_records::{BatchHeader, HEADER_BYTES, TimestampType};
use milena_replica::{Isolation, PartitionRead, ReadFrom};

use crate::broker::Broker;
use crate::events::peers::{Asker, Lane, PeerAddress, PeerAnswer, PeerCall, Unanswered};
use crate::events::reply::Outbox;
use crate::remote::reads::{ConsumerRead, RemoteRead};
use crate::survey::{Growth, Named};

/// The request timeout.
const TIMEOUT: Duration = Duration::from_secs(3);
/// The ListOffsets timestamp that selects the latest offset.
const LATEST: i64 = -1;
/// The last version of Fetch that names topics.
const FETCH_BY_NAME: i16 = 12;
/// A broker returns the whole batch at an offset, so each request is limited in partitions and bytes. The rest is
/// requested by the next survey.
const DATES_MAX: usize = 64;
const DATES_BYTES_MAX: i32 = 4 << 20;
const BATCH_BYTES_MAX: i32 = 64 << 10;
/// Local lookups read only batch headers, so their limit is higher.
const DATES_HERE_MAX: usize = 1000;

/// A leader's result for one partition.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Said {
    End(i64),
    /// An offset and the timestamp of its record.
    Timestamp(i64, i64),
}

/// The in-flight requests.
#[derive(Debug, Default)]
pub(super) struct Calls {
    /// The partitions and offsets of each request, by tag. Empty for end offset requests.
    asked: BTreeMap<u64, BTreeMap<Named, i64>>,
    last: u64,
}

impl Calls {
    pub fn are_over(&self) -> bool {
        self.asked.is_empty()
    }

    pub fn ask_ends(&mut self, of: BrokerId, partitions: Vec<Named>, now: Now, out: &mut Outbox) {
        let topics = by_topic(partitions, |(topic, partition)| {
            let partition = ListOffsetsPartition {
                partition_index: partition,
                timestamp: LATEST,
                ..Default::default()
            };
            (topic, partition)
        });
        let topic = |(name, partitions)| ListOffsetsTopic { name, partitions };
        let request = ListOffsetsRequest {
            replica_id: -1,
            topics: topics.into_iter().map(topic).collect(),
            ..Default::default()
        };
        self.call(of, request, BTreeMap::new(), i16::MAX, now, out);
    }

    pub fn ask_dates(
        &mut self,
        of: BrokerId,
        mut offsets: Vec<(Named, i64)>,
        now: Now,
        out: &mut Outbox,
    ) {
        offsets.truncate(DATES_MAX);
        let asked = offsets.iter().cloned().collect();
        let topics = by_topic(offsets, |((topic, partition), fetch_offset)| {
            let partition = FetchPartition {
                partition,
                current_leader_epoch: -1,
                fetch_offset,
                last_fetched_epoch: -1,
                log_start_offset: -1,
                partition_max_bytes: BATCH_BYTES_MAX,
                ..Default::default()
            };
            (topic, partition)
        });
        let topic = |(topic, partitions)| FetchTopic {
            topic,
            partitions,
            ..Default::default()
        };
        let request = FetchRequest {
            replica_id: -1,
            max_bytes: DATES_BYTES_MAX,
            session_epoch: -1,
            topics: topics.into_iter().map(topic).collect(),
            ..Default::default()
        };
        self.call(of, request, asked, FETCH_BY_NAME, now, out);
    }

    fn call(
        &mut self,
        of: BrokerId,
        request: impl Request,
        asked: BTreeMap<Named, i64>,
        version_max: i16,
        now: Now,
        out: &mut Outbox,
    ) {
        self.last += 1;
        self.asked.insert(self.last, asked);
        let (to, deadline) = (PeerAddress::Broker(of), now.mono + TIMEOUT);
        let call = PeerCall::new(
            to,
            Lane::Survey,
            request,
            deadline,
            Asker::SURVEY,
            self.last,
        );
        out.call(PeerCall {
            version_max,
            ..call
        });
    }

    /// Parses a response. Partitions with errors are omitted, and the next survey retries them.
    pub fn answered(&mut self, answer: PeerAnswer) -> Vec<(Named, Said)> {
        let Some(asked) = self.asked.remove(&answer.tag) else {
            return Vec::new();
        };
        let said = if asked.is_empty() {
            ends(answer)
        } else {
            dates(answer, &asked)
        };
        said.unwrap_or_default()
    }
}

fn ends(answer: PeerAnswer) -> Result<Vec<(Named, Said)>, Unanswered> {
    let mut said = Vec::new();
    for topic in answer.decode::<ListOffsetsRequest>()?.topics {
        let known = topic.partitions.iter().filter(|p| p.error_code == 0);
        said.extend(known.map(|partition| {
            let name = (topic.name.detached(), partition.partition_index);
            (name, Said::End(partition.offset))
        }));
    }
    Ok(said)
}

fn dates(
    answer: PeerAnswer,
    asked: &BTreeMap<Named, i64>,
) -> Result<Vec<(Named, Said)>, Unanswered> {
    let mut said = Vec::new();
    for topic in answer.decode::<FetchRequest>()?.responses {
        for partition in topic.partitions {
            let name = (topic.topic.detached(), partition.partition_index);
            let Some(Records::Bytes(records)) = partition.records else {
                continue;
            };
            let timestamp = timestamp_in(&records);
            if let (Some(offset), Some(timestamp)) = (asked.get(&name), timestamp) {
                said.push((name, Said::Timestamp(*offset, timestamp)));
            }
        }
    }
    Ok(said)
}

/// The timestamp in a batch's header.
fn timestamp_in(batch: &[u8]) -> Option<i64> {
    let header = BatchHeader::parse(batch)?;
    // Compaction replaces the base timestamp with the delete horizon.
    let is_last = header.delete_horizon().is_some();
    let timestamp = match header.timestamp_type() {
        TimestampType::CreateTime if !is_last => header.base_timestamp(),
        _ => header.max_timestamp(),
    };
    (timestamp.0 >= 0).then_some(timestamp.0)
}

/// Like [`Calls::ask_dates`], for a locally led partition. Deleted records get the timestamp of the first remaining
/// record. A remote record gets its timestamp in a later survey, once it is downloaded.
pub(super) fn date_here(
    broker: &Broker,
    id: TopicIdPartition,
    offsets: &BTreeSet<i64>,
    growth: &mut Growth,
    now: Now,
    out: &mut Outbox,
) {
    let Some(hosted) = broker.partitions.hosted(id) else {
        return;
    };
    let start = hosted.partition.offsets().log_start;
    for offset in offsets.iter().take(DATES_HERE_MAX) {
        let wanted = PartitionRead {
            offset: Offset(*offset).max(start),
            bytes_max: HEADER_BYTES as u32,
            at_least_one: true,
            current_leader_epoch: -1,
            last_fetched_epoch: -1,
            from: ReadFrom::Consumer(Isolation::ReadUncommitted),
        };
        let read = ConsumerRead {
            hosted: &hosted,
            wanted,
            remote_bytes_max: wanted.bytes_max,
            now,
        };
        let header =
            match broker
                .remote_reads
                .read(read, |wanted| hosted.partition.read(wanted), out)
            {
                Ok((_, Some(RemoteRead::Records(batches)))) => Some(batches.slice()),
                read => read.ok().and_then(|(answer, _)| answer.slice),
            };
        let header = header.and_then(|slice| slice.head(HEADER_BYTES as u32).read().ok());
        if let Some(timestamp) = header.and_then(|header| timestamp_in(&header)) {
            growth.learned(*offset, timestamp);
        }
    }
}

/// Groups consecutive partitions of the same topic.
fn by_topic<A, P>(asked: Vec<A>, one: impl Fn(A) -> (Str, P)) -> Vec<(Str, Vec<P>)> {
    let mut topics: Vec<(Str, Vec<P>)> = Vec::new();
    for (topic, partition) in asked.into_iter().map(one) {
        match topics.last_mut().filter(|(name, _)| *name == topic) {
            Some((_, partitions)) => partitions.push(partition),
            None => topics.push((topic, vec![partition])),
        }
    }
    topics
}
