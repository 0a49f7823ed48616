//! Requests about offsets: ListOffsets, DeleteRecords, OffsetFetch and OffsetCommit. None is retried.

use std::collections::BTreeMap;

use milena_base::ErrorCode;
use milena_base::list_offsets::{EARLIEST, version_min};
use milena_protocol::delete_records_request::{DeleteRecordsPartition, DeleteRecordsTopic};
use milena_protocol::list_offsets_request::ListOffsetsPartition;
use milena_protocol::offset_commit_request::{
    OffsetCommitRequestPartition, OffsetCommitRequestTopic,
};
use milena_protocol::offset_fetch_request::{
    OffsetFetchRequestGroup, OffsetFetchRequestTopic, OffsetFetchRequestTopics,
};
use milena_protocol::{
    ApiKey, DeleteRecordsRequest, ListOffsetsRequest, ListOffsetsResponse, OffsetCommitRequest,
    OffsetFetchRequest, OffsetFetchResponse, Str, TopicPartition,
};

use crate::batches::{self, Batched, Coordinators, Parsed, Recipient, Route};
use crate::{Client, Connection, Error, Pending, Target};

/// The last version of OffsetFetch and OffsetCommit with topic names. A group may have offsets of deleted topics, which
/// have no id.
pub const NAMED_VERSION_MAX: i16 = 9;

/// How long a leader waits for its followers in DeleteRecords. Kafka's need 500 ms by default. It is short so that a stuck
/// follower does not hold up the requests to other leaders.
const FOLLOWER_TIMEOUT_MS: i32 = 2_000;

/// The partitions in one ListOffsets request. Each takes only a few bytes.
const LISTED_PARTITIONS_MAX: usize = 10_000;

/// An offset and its leader epoch; −1 if that is unknown.
pub type OffsetAndEpoch = (i64, i32);
/// A partition, the timestamp to look up, and the expected leader epoch or −1.
pub type Lookup = (TopicPartition, i64, i32);
/// The result of each partition in a response.
pub type Results<T> = Vec<(TopicPartition, Result<T, Error>)>;

/// The offset of a group in one partition.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Committed {
    pub offset: i64,
    /// −1 if it is unknown.
    pub leader_epoch: i32,
    pub metadata: Option<Str>,
}

/// Groups the items of a request by their topics.
pub(crate) fn by_topic<'a, T>(items: impl Iterator<Item = (&'a Str, T)>) -> BTreeMap<Str, Vec<T>> {
    let mut topics: BTreeMap<Str, Vec<T>> = BTreeMap::new();
    for (topic, item) in items {
        topics.entry(topic.clone()).or_default().push(item);
    }
    topics
}

/// Looks up offsets at their leader.
pub async fn list(
    leader: &Connection,
    lookups: &[Lookup],
    read_committed: bool,
    timeout_ms: i32,
) -> Result<Results<OffsetAndEpoch>, Error> {
    let request = list_request(lookups, read_committed, timeout_ms);
    Ok(parse_listed(leader.call(&request).await?))
}

fn list_request(lookups: &[Lookup], read_committed: bool, timeout_ms: i32) -> ListOffsetsRequest {
    let topics = by_topic(lookups.iter().map(|((topic, index), timestamp, epoch)| {
        let partition = ListOffsetsPartition {
            partition_index: *index,
            current_leader_epoch: *epoch,
            timestamp: *timestamp,
        };
        (topic, partition)
    }));
    ListOffsetsRequest {
        isolation_level: i8::from(read_committed),
        timeout_ms,
        ..ListOffsetsRequest::for_consumer(topics)
    }
}

fn parse_listed(response: ListOffsetsResponse) -> Results<OffsetAndEpoch> {
    let mut results = Results::new();
    for topic in response.topics {
        for it in topic.partitions {
            let result = Error::check(it.error_code, None).map(|()| (it.offset, it.leader_epoch));
            results.push(((topic.name.detached(), it.partition_index), result));
        }
    }
    results
}

/// Looks up offsets by timestamp at the leaders in the client's metadata, and calls `on_result` for each partition. One
/// without a reachable leader does not affect the others, whose results also remain if the caller times out.
pub async fn list_each(
    client: &mut Client,
    requested: &BTreeMap<TopicPartition, i64>,
    read_committed: bool,
    on_result: impl FnMut(TopicPartition, Result<OffsetAndEpoch, Error>),
) {
    let list = ListOffsets {
        requested,
        read_committed,
        timeout_ms: client.request_timeout_ms(),
    };
    let partitions = requested.keys().cloned().collect();
    batches::try_each(
        client,
        &mut Coordinators::default(),
        &list,
        partitions,
        on_result,
    )
    .await;
}

/// A broker is not sent the special timestamps that it is too old for.
struct ListOffsets<'a> {
    requested: &'a BTreeMap<TopicPartition, i64>,
    read_committed: bool,
    timeout_ms: i32,
}

fn is_supported(timestamp: i64, connection: &Connection) -> bool {
    version_min(timestamp) <= connection.version(ApiKey::ListOffsets).unwrap_or(0)
}

impl Batched for ListOffsets<'_> {
    type Key = TopicPartition;
    type Output = OffsetAndEpoch;
    type Request = ListOffsetsRequest;
    const CALL: &'static str = "listOffsets";

    fn route(&self, (topic, index): &TopicPartition) -> Route {
        Route::Leader(topic.clone(), *index)
    }

    fn items_max(&self, _: &Connection) -> usize {
        LISTED_PARTITIONS_MAX
    }

    fn request(&self, keys: &[TopicPartition], connection: &Connection) -> ListOffsetsRequest {
        let mut lookups =
            Vec::from_iter(keys.iter().map(|tp| (tp.clone(), self.requested[tp], -1)));
        lookups.retain(|(_, timestamp, _)| is_supported(*timestamp, connection));
        list_request(&lookups, self.read_committed, self.timeout_ms)
    }

    fn parse(
        &self,
        keys: &[TopicPartition],
        response: ListOffsetsResponse,
        from: &Recipient,
    ) -> Parsed<TopicPartition, OffsetAndEpoch> {
        let mut results = BTreeMap::from_iter(parse_listed(response));
        for tp in keys {
            let timestamp = self.requested[tp];
            if !is_supported(timestamp, &from.connection) {
                let description = format!("ListOffsets with the time {timestamp}");
                let peer = from.connection.peer().to_owned();
                results.insert(tp.clone(), Err(Error::Unsupported { peer, description }));
            }
        }
        Ok(results)
    }
}

/// The start of a log after a deletion.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct LogStart {
    pub offset: i64,
    /// Whether the replicas have confirmed the offset. Otherwise it is the leader's.
    pub is_replicated: bool,
}

impl LogStart {
    /// Fails with a retriable error while the records can still return.
    pub fn check_replicated(&self) -> Result<(), Error> {
        if self.is_replicated {
            return Ok(());
        }
        let reason = "The leader has deleted the records, but a follower has not confirmed that.";
        Err(Error::refused(ErrorCode::RequestTimedOut, Some(reason)))
    }
}

/// Deletes the records below these offsets. If the leader times out waiting for a follower, its own log start offset is
/// looked up.
pub async fn delete_records(
    client: &mut Client,
    leader: Target,
    offsets: &[(TopicPartition, i64)],
) -> Result<Results<LogStart>, Error> {
    let timeout_ms = FOLLOWER_TIMEOUT_MS.min(client.request_timeout_ms() / 2);
    let mut results = BTreeMap::new();
    let mut lookups = Vec::new();
    for (partition, result) in request_deletion(client, leader, offsets, timeout_ms).await? {
        if result
            .as_ref()
            .is_err_and(|error| error.code() == Some(ErrorCode::RequestTimedOut))
        {
            lookups.push((partition.clone(), EARLIEST, -1));
        }
        results.insert(
            partition,
            result.map(|offset| LogStart {
                offset,
                is_replicated: true,
            }),
        );
    }

    if !lookups.is_empty() {
        let connection = client.connection(leader).await?;
        let starts = BTreeMap::from_iter(list(&connection, &lookups, false, timeout_ms).await?);
        for (partition, requested) in offsets {
            if let Some(&Ok((offset, _))) = starts.get(partition)
                && offset >= *requested
            {
                results.insert(
                    partition.clone(),
                    Ok(LogStart {
                        offset,
                        is_replicated: false,
                    }),
                );
            }
        }
    }
    Ok(results.into_iter().collect())
}

/// Sends DeleteRecords, and returns the new low watermarks.
async fn request_deletion(
    client: &mut Client,
    leader: Target,
    offsets: &[(TopicPartition, i64)],
    timeout_ms: i32,
) -> Result<Results<i64>, Error> {
    let topics = by_topic(offsets.iter().map(|((topic, index), offset)| {
        let partition = DeleteRecordsPartition {
            partition_index: *index,
            offset: *offset,
        };
        (topic, partition)
    }));
    let topic = |(name, partitions)| DeleteRecordsTopic { name, partitions };
    let topics = topics.into_iter().map(topic).collect();
    let request = DeleteRecordsRequest { topics, timeout_ms };
    let mut results = Results::new();
    for topic in client.call_once(leader, &request).await?.topics {
        for it in topic.partitions {
            let result = Error::check(it.error_code, None).map(|()| it.low_watermark);
            results.push(((topic.name.detached(), it.partition_index), result));
        }
    }
    Ok(results)
}

/// Requests a group's offsets in these partitions, or in all (`None`). [`receive_committed`] reads the response.
pub fn request_committed(
    coordinator: &Connection,
    group: &Str,
    partitions: Option<&[TopicPartition]>,
    requires_stable: bool,
) -> Result<Pending<OffsetFetchRequest>, Error> {
    let groups = std::slice::from_ref(group);
    let request = committed_request(coordinator, groups, partitions, requires_stable);
    coordinator.send_capped(&request, NAMED_VERSION_MAX)
}

/// Whether one OffsetFetch request can name several groups.
pub(crate) fn fetches_in_batches(coordinator: &Connection) -> bool {
    coordinator.version(ApiKey::OffsetFetch) >= Some(8)
}

/// There must be exactly one group, unless the coordinator [`fetches_in_batches`].
pub(crate) fn committed_request(
    coordinator: &Connection,
    groups: &[Str],
    partitions: Option<&[TopicPartition]>,
    requires_stable: bool,
) -> OffsetFetchRequest {
    let topics = partitions.map(|all| by_topic(all.iter().map(|(topic, index)| (topic, *index))));
    let version = coordinator.version(ApiKey::OffsetFetch);
    let mut request = OffsetFetchRequest {
        require_stable: requires_stable && version >= Some(7),
        ..Default::default()
    };
    if fetches_in_batches(coordinator) {
        let topic = |(name, partition_indexes)| OffsetFetchRequestTopics {
            name,
            partition_indexes,
            ..Default::default()
        };
        let topics = topics.map(|topics| Vec::from_iter(topics.into_iter().map(topic)));
        let group = |id: &Str| OffsetFetchRequestGroup {
            group_id: id.clone(),
            member_id: None,
            topics: topics.clone(),
            ..Default::default()
        };
        request.groups = groups.iter().map(group).collect();
    } else {
        let topic = |(name, partition_indexes)| OffsetFetchRequestTopic {
            name,
            partition_indexes,
        };
        request.group_id = groups[0].clone();
        request.topics = topics.map(|topics| topics.into_iter().map(topic).collect());
    }
    request
}

/// Partitions without an offset are omitted. An error for one partition fails the whole call.
pub async fn receive_committed(
    pending: Pending<OffsetFetchRequest>,
) -> Result<Vec<(TopicPartition, Committed)>, Error> {
    let response = pending.response().await?;
    batches::only(parse_committed(&response, &Str::EMPTY)?)
}

/// The offsets by group id. A response in the layout without groups belongs to `single`.
pub(crate) fn parse_committed(
    response: &OffsetFetchResponse,
    single: &Str,
) -> Parsed<Str, Vec<(TopicPartition, Committed)>> {
    // The two layouts of the response have different types with the same fields.
    macro_rules! offsets_of {
        ($group:expr) => {
            Error::check($group.error_code, None).and_then(|()| {
                let mut found = Vec::new();
                for topic in &$group.topics {
                    let name = topic.name.detached();
                    for partition in &topic.partitions {
                        Error::check(partition.error_code, None)?;
                        let committed = Committed {
                            offset: partition.committed_offset,
                            leader_epoch: partition.committed_leader_epoch,
                            metadata: partition.metadata.as_ref().map(Str::detached),
                        };
                        found.push(((name.clone(), partition.partition_index), committed));
                    }
                }
                found.retain(|(_, committed)| committed.offset >= 0);
                Ok(found)
            })
        };
    }
    Error::check(response.error_code, None)?;
    if response.groups.is_empty() {
        return Ok(BTreeMap::from([(single.clone(), offsets_of!(response))]));
    }
    let groups = response.groups.iter();
    Ok(groups
        .map(|group| (group.group_id.clone(), offsets_of!(group)))
        .collect())
}

/// A commit without a member id. Each partition has an offset, a leader epoch or −1, and metadata. The request must be
/// sent with at most [`NAMED_VERSION_MAX`].
pub fn commit_request<'a>(
    group: &Str,
    offsets: impl Iterator<Item = (&'a TopicPartition, i64, i32, Option<Str>)>,
) -> OffsetCommitRequest {
    let topics = by_topic(offsets.map(|((topic, index), offset, epoch, metadata)| {
        let partition = OffsetCommitRequestPartition {
            partition_index: *index,
            committed_offset: offset,
            committed_leader_epoch: epoch,
            committed_metadata: metadata,
            ..Default::default()
        };
        (topic, partition)
    }));
    let topic = |(name, partitions)| OffsetCommitRequestTopic {
        name,
        partitions,
        ..Default::default()
    };
    OffsetCommitRequest {
        group_id: group.clone(),
        topics: topics.into_iter().map(topic).collect(),
        ..Default::default()
    }
}
