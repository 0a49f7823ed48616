//! Selects the requests that are *offloaded*: handled by the threads of a queue instead of a network thread.
//!
//! A network thread serves many connections, so one long request delays all of them. Produces to a slow log directory,
//! requests whose response grows with the cluster, and Kerberos logins therefore each wait in a queue of their kind.
//! The decision precedes every request, so it decodes no large body, unless a directory is slow.

use milena_base::{ErrorCode, Offset, TopicIdPartition};
use milena_connection::IncomingRequest;
use milena_protocol::produce_response::{PartitionProduceResponse, TopicProduceResponse};
use milena_protocol::{ApiKey, DescribeClusterRequest, Message, ProduceRequest, ProduceResponse};

use super::Waiting;
use crate::dir_index::DirIndex;
use crate::events::caller::Caller;
use crate::events::reply::Reply;
use crate::partitions::Partitions;

/// A request with this many bytes of names takes a millisecond or more.
const INLINE_REQUEST_BYTES_MAX: usize = 4 * 1024;
/// The maximum number of topics described on a shared thread.
const INLINE_TOPICS_MAX: usize = 100;
/// The maximum number of ACLs searched on a shared thread. DescribeAcls visits all, whatever its filter is.
const INLINE_ACLS_MAX: usize = 1000;

/// The queue in which a request waits.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum OffloadQueue {
    /// The queue of a log directory, by its index in `log.dirs`.
    Directory(DirIndex),
    /// The queue of the fetches that need an index or a batch header from the device of a log directory.
    Reads(DirIndex),
    /// The queue of one API's requests whose responses grow with the cluster.
    Large(ApiKey),
    /// The queue of requests that no longer wait for a directory, because their partitions have other leaders.
    Released,
    /// The queue of Kerberos logins, whose library reads files.
    Logins,
}

impl OffloadQueue {
    /// The most threads that serve it. Only queues without an order between their requests have several.
    pub fn threads_max(self, partitions: &Partitions) -> usize {
        match self {
            OffloadQueue::Large(ApiKey::Metadata) => {
                (partitions.view.request_threads() / 2).clamp(2, 8)
            }
            OffloadQueue::Reads(dir) => partitions.read_limits[dir].busy_slot_count(),
            _ => 1,
        }
    }

    /// Whether its requests are only sent for their responses, so that they are useless after their client has left.
    pub fn only_reads(self) -> bool {
        matches!(self, OffloadQueue::Large(api) if api != ApiKey::PushTelemetry)
    }

    /// Whether its thread yields to all others. On a busy machine such a thread hardly runs, so this excludes the
    /// requests that producers, consumers and followers wait for. Exactly-once sinks can list transactions to recover.
    /// DescribeCluster briefly takes a lock of each connection that it lists.
    pub fn has_low_priority(self) -> bool {
        use ApiKey::{
            DescribeCluster, ListOffsets, ListTransactions, Metadata, OffsetFetch,
            OffsetForLeaderEpoch,
        };
        match self {
            OffloadQueue::Large(api) => !matches!(
                api,
                DescribeCluster
                    | Metadata
                    | ListOffsets
                    | ListTransactions
                    | OffsetFetch
                    | OffsetForLeaderEpoch
            ),
            OffloadQueue::Directory(_)
            | OffloadQueue::Reads(_)
            | OffloadQueue::Released
            | OffloadQueue::Logins => false,
        }
    }
}

/// The response to a Produce request that was removed from the queue of an unresponsive directory.
pub fn reject_queued_produce(caller: &Caller, incoming: IncomingRequest) -> Reply {
    match ProduceRequest::from_bytes(incoming.body, incoming.version) {
        Ok(request) if request.acks != 0 && request.mirror_data.is_empty() => {
            caller.to.respond(&timed_out(request), Vec::new())
        }
        _ => Reply::Close("a log directory of its Produce request does not respond".into()),
    }
}

fn timed_out(request: ProduceRequest) -> ProduceResponse {
    let partition_response = |index| PartitionProduceResponse {
        index,
        error_code: ErrorCode::RequestTimedOut.code(),
        base_offset: Offset::NONE.0,
        log_start_offset: Offset::NONE.0,
        ..PartitionProduceResponse::default()
    };

    let responses = request.topic_data.into_iter().map(|topic| {
        let indexes = topic.partition_data.iter().map(|partition| partition.index);
        TopicProduceResponse {
            partition_responses: indexes.map(partition_response).collect(),
            name: topic.name,
            topic_id: topic.topic_id,
        }
    });
    ProduceResponse {
        responses: responses.collect(),
        ..ProduceResponse::default()
    }
}

fn may_list_connections(incoming: &IncomingRequest) -> bool {
    let decode = || DescribeClusterRequest::from_bytes(incoming.body.clone(), incoming.version);
    incoming.body.len() > INLINE_REQUEST_BYTES_MAX
        || decode().is_ok_and(|request| request.include_connections)
}

impl Waiting {
    /// The queue for a request, or `None` to handle it inline. The inline case is nearly free.
    pub fn offload_queue(
        &self,
        caller: &Caller,
        incoming: &IncomingRequest,
    ) -> Option<OffloadQueue> {
        match incoming.api {
            ApiKey::SaslAuthenticate => {
                let session = caller.session.as_ref();
                let is_slow = session.is_some_and(|session| session.may_block());
                is_slow.then_some(OffloadQueue::Logins)
            }
            ApiKey::Fetch => None,
            ApiKey::Produce if self.partitions.is_any_slow() => {
                self.slow_dir(incoming).map(OffloadQueue::Directory)
            }
            ApiKey::Produce => None,
            api => self
                .has_large_response(api, incoming)
                .then_some(OffloadQueue::Large(api)),
        }
    }

    fn has_large_response(&self, api: ApiKey, incoming: &IncomingRequest) -> bool {
        // A request for all topics begins with a null array, or with an empty one in version 0 of Metadata.
        let all_topics_prefix = match (api, incoming.version) {
            (ApiKey::Metadata, 0) => Some(&[0; 4][..]),
            (ApiKey::Metadata, 1..9) | (ApiKey::DescribeLogDirs, ..2) => Some(&[0xff; 4][..]),
            (ApiKey::Metadata | ApiKey::DescribeLogDirs, _) => Some(&[0][..]),
            (
                ApiKey::ListOffsets
                | ApiKey::DescribeConfigs
                | ApiKey::DescribeProducers
                | ApiKey::DescribeTopicPartitions
                | ApiKey::OffsetForLeaderEpoch
                | ApiKey::PushTelemetry,
                _,
            ) => None,
            (ApiKey::DescribeCluster, _) => return may_list_connections(incoming),
            (ApiKey::DescribeAcls, _) => {
                return self.partitions.view.image().security.acls.len() > INLINE_ACLS_MAX;
            }
            _ => return false,
        };

        let requests_all =
            || all_topics_prefix.is_some_and(|prefix| incoming.body.starts_with(prefix));
        incoming.body.len() > INLINE_REQUEST_BYTES_MAX
            || requests_all() && self.partitions.view.image().topics.len() > INLINE_TOPICS_MAX
    }

    /// The directory that a produce would wait for.
    fn slow_dir(&self, incoming: &IncomingRequest) -> Option<DirIndex> {
        let request = ProduceRequest::from_bytes(incoming.body.clone(), incoming.version).ok()?;
        let is_slow = |dir: &DirIndex| {
            let dir = self.partitions.dirs.get(*dir);
            dir.health.is_slow() && !dir.is_offline()
        };
        // A request for a partition that another broker leads is rejected without waiting for the disk.
        let slow_dir_of = |id| {
            let hosted = self.partitions.hosted_if_open(id)?;
            let replica = &hosted.partition;
            let leads = replica.role().is_leader && !self.partitions.view.is_replaced(replica);
            Some(hosted.dir()).filter(|dir| leads && is_slow(dir))
        };

        let mirrored = request.mirror_data.iter().flat_map(|topic| {
            let indexes = topic.partitions.iter().map(|data| data.index);
            indexes.map(|index| TopicIdPartition::new(topic.topic_id, index))
        });
        if let Some(dir) = { mirrored }.find_map(slow_dir_of) {
            return Some(dir);
        }

        request.topic_data.iter().find_map(|topic| {
            let id = if incoming.version >= 13 {
                topic.topic_id
            } else {
                self.partitions.view.topic_id(&topic.name)?
            };
            let partitions = topic.partition_data.iter();
            let ids = partitions.map(|data| TopicIdPartition::new(id, data.index));
            { ids }.find_map(slow_dir_of)
        })
    }
}
