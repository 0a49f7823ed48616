//! OffsetFetch. v2: null selects all topics; top-level error. v7: `require_stable`. v8: several groups. v9: member id
//! and epoch (KIP-848). v10: topic ids.

use std::collections::BTreeSet;

use milena_base::{ErrorCode, Now};
use milena_coordinator::{ReplyHandle, Request, RequestContext, ShardOperation};
use milena_protocol::offset_fetch_request::{
    OffsetFetchRequestGroup, OffsetFetchRequestTopic, OffsetFetchRequestTopics,
};
use milena_protocol::offset_fetch_response::{
    OffsetFetchResponseGroup, OffsetFetchResponsePartition, OffsetFetchResponsePartitions,
    OffsetFetchResponseTopic, OffsetFetchResponseTopics,
};
use milena_protocol::{OffsetFetchRequest, OffsetFetchResponse, Str};

use super::GroupCoordinator;
use super::reads::{GroupRead, dispatch_reads};
use crate::context::ShardContext;
use crate::offsets::fetch::VisibleOffsets;
use crate::record::{GroupRecord, OffsetKey};
use crate::shard::{CommittedState, Group, GroupShard, Write};
use crate::topics::Topics;

/// First version with a list of groups.
const GROUPS_MIN_VERSION: i16 = 8;
/// First version that names topics by id.
const TOPIC_IDS_MIN_VERSION: i16 = 10;
/// The first version with a group-level error.
const GROUP_ERROR_MIN_VERSION: i16 = 2;

impl Request<GroupShard> for OffsetFetchRequest {
    fn routing_id(&self) -> Option<&str> {
        let first_group = self.groups.first();
        Some(first_group.map_or(&*self.group_id, |group| &*group.group_id))
    }

    fn dispatch<To>(
        self,
        dispatcher: &mut GroupCoordinator<To>,
        reply_to: To,
        context: RequestContext,
        now: Now,
    ) {
        let version = context.api_version;
        let require_stable = self.require_stable;
        let topics = dispatcher.shared().topics.clone();
        let groups = split_by_group(self, version, &*topics);
        let (groups, pending): (Vec<_>, Vec<_>) = groups.into_iter().unzip();
        let has_unfiltered_group = pending
            .iter()
            .any(|pending: &PendingGroup| pending.requests_all_topics);
        let fetches = groups.into_iter().map(|group| FetchOffsets {
            group,
            require_stable,
        });
        let compose = move |groups: Vec<_>| {
            let groups = groups.into_iter().zip(pending).collect();
            build_response(groups, version, &*topics)
        };
        if has_unfiltered_group && !require_stable {
            return dispatch_reads(dispatcher, reply_to, fetches, compose, now);
        }

        let operations = fetches
            .map(|fetch| (dispatcher.shard_of(fetch.group_id()), fetch))
            .collect();
        if has_unfiltered_group {
            dispatcher.dispatch_each_offloaded(reply_to, operations, compose, now)
        } else {
            dispatcher.dispatch_each(reply_to, operations, compose, now)
        }
    }
}

/// The offsets of one group.
struct FetchOffsets {
    group: OffsetFetchRequestGroup,
    require_stable: bool,
}

/// A snapshot of the offsets and the request. The lookup runs outside the shard.
type OffsetsLookup = Result<(VisibleOffsets, OffsetFetchRequestGroup), ErrorCode>;

impl GroupRead for FetchOffsets {
    type Entry = OffsetsLookup;

    const REQUIRES_COMMITTED_LOAD: bool = true;

    fn group_id(&self) -> &str {
        &self.group.group_id
    }

    fn read(self, shard: &GroupShard, committed: &CommittedState) -> OffsetsLookup {
        let group = shard.committed_group(&self.group.group_id, committed);
        if let Some(group) = group {
            group.validate_offset_fetch(&self.group)?;
        }

        let view = VisibleOffsets {
            table: group.map(|_| committed.offsets.clone()),
            unstable_keys: BTreeSet::new(),
        };
        Ok((view, self.group))
    }

    fn unavailable(self, error: ErrorCode) -> OffsetsLookup {
        Err(error)
    }
}

impl ShardOperation<GroupShard> for FetchOffsets {
    type Output = OffsetsLookup;

    /// If stable offsets are required, the response is built from the latest state and waits until that is committed.
    /// A consumer resumes at such an offset, so it must not come from a coordinator that was replaced.
    fn decide(
        self,
        shard: &mut GroupShard,
        reply_handle: ReplyHandle<Self::Output>,
        context: &mut ShardContext<'_>,
    ) -> Option<Write> {
        if !self.require_stable {
            let lookup = if context.is_load_committed() {
                self.read(shard, &context.committed_state(shard))
            } else {
                Err(ErrorCode::CoordinatorLoadInProgress)
            };
            context.reply(reply_handle, lookup);
            return None;
        }

        let id = &self.group.group_id;
        let group = shard.groups.get(id).map(Group::kind);
        if let Some(Err(error)) = group.map(|group| group.validate_offset_fetch(&self.group)) {
            context.reply(reply_handle, Err(error));
            return None;
        }

        let offsets = &shard.offsets;
        let view = VisibleOffsets {
            table: group.map(|_| offsets.table.clone()),
            unstable_keys: offsets.open_transactions.keys_of(id).cloned().collect(),
        };
        let must_confirm = shard.topics.may_have_successor(shard.index)
            && !context.has_appended_since(reply_handle);
        let records = Vec::from_iter(must_confirm.then(|| leadership_probe(id)));
        Some(Write::new(records).respond(reply_handle, Ok((view, self.group))))
    }

    fn reject(self, error: ErrorCode) -> Self::Output {
        Err(error)
    }

    /// Every client retries `COORDINATOR_LOAD_IN_PROGRESS`. Java's consumers before 3.9 fail on
    /// `COORDINATOR_NOT_AVAILABLE`.
    fn failed(_: Self::Output, error: ErrorCode) -> Self::Output {
        Err(match error {
            ErrorCode::CoordinatorNotAvailable => ErrorCode::CoordinatorLoadInProgress,
            other => other,
        })
    }
}

/// A record whose commit shows that this node still leads. It deletes the offset of a topic that cannot exist, so it
/// changes nothing, also in Apache Kafka.
fn leadership_probe(group: &str) -> GroupRecord {
    GroupRecord::offset_tombstone(OffsetKey::new(group, "", 0))
}

/// The data that a group's response needs in addition to the shard's result.
#[derive(Debug)]
struct PendingGroup {
    group: Str,
    /// Topics whose id is unknown.
    rejected: Vec<OffsetFetchResponseTopics>,
    /// The requested partitions, for versions that have no group-level error.
    requested: Vec<OffsetFetchRequestTopics>,
    /// The first partition of a request for stable offsets.
    first_stable: Option<OffsetFetchRequestTopics>,
    /// Whether all topics were requested.
    requests_all_topics: bool,
}

impl PendingGroup {
    fn new(group: &OffsetFetchRequestGroup, require_stable: bool) -> PendingGroup {
        let first_topic = group.topics.iter().flatten().next();
        let first_partition = |topic: &OffsetFetchRequestTopics| OffsetFetchRequestTopics {
            name: topic.name.clone(),
            topic_id: topic.topic_id,
            partition_indexes: Vec::from_iter(topic.partition_indexes.first().copied()),
        };
        PendingGroup {
            group: group.group_id.clone(),
            rejected: Vec::new(),
            requested: Vec::new(),
            first_stable: first_topic.filter(|_| require_stable).map(first_partition),
            requests_all_topics: group.topics.is_none(),
        }
    }

    /// After `NOT_COORDINATOR`, librdkafka finds the new coordinator, but never starts the consumer's partitions. It also
    /// repeats the request if a partition is unstable. Other clients ignore the partitions of a group with an error.
    fn error_response(self, error: ErrorCode) -> OffsetFetchResponseGroup {
        let failed = self.requested.iter().map(|topic| topic_error(topic, error));
        let unstable = self
            .first_stable
            .filter(|_| error == ErrorCode::NotCoordinator)
            .map(|topic| topic_error(&topic, ErrorCode::UnstableOffsetCommit));
        OffsetFetchResponseGroup {
            group_id: self.group,
            topics: failed.chain(unstable).collect(),
            error_code: error.code(),
        }
    }
}

/// Splits a request of any version into one operation per group.
fn split_by_group(
    request: OffsetFetchRequest,
    version: i16,
    topics: &dyn Topics,
) -> Vec<(OffsetFetchRequestGroup, PendingGroup)> {
    if version < GROUPS_MIN_VERSION {
        let group = OffsetFetchRequestGroup {
            group_id: request.group_id,
            topics: request
                .topics
                .map(|topics| topics.into_iter().map(to_batched_topic).collect()),
            ..Default::default()
        };
        let mut pending = PendingGroup::new(&group, request.require_stable);
        if version < GROUP_ERROR_MIN_VERSION {
            pending.requested = group.topics.clone().unwrap_or_default();
        }
        return vec![(group, pending)];
    }
    let groups = request.groups.into_iter();
    let split = |mut group| {
        let mut pending = PendingGroup::new(&group, request.require_stable);
        if version >= TOPIC_IDS_MIN_VERSION {
            pending.rejected = resolve_topic_names(&mut group, topics);
        }
        (group, pending)
    };
    groups.map(split).collect()
}

fn to_batched_topic(topic: OffsetFetchRequestTopic) -> OffsetFetchRequestTopics {
    OffsetFetchRequestTopics {
        name: topic.name,
        partition_indexes: topic.partition_indexes,
        ..Default::default()
    }
}

/// Keeps the topics with known ids in the request and rejects the others.
fn resolve_topic_names(
    group: &mut OffsetFetchRequestGroup,
    topics: &dyn Topics,
) -> Vec<OffsetFetchResponseTopics> {
    let mut rejected = Vec::new();
    for list in group.topics.iter_mut() {
        list.retain_mut(|topic| match topics.name(topic.topic_id) {
            Some(name) => {
                topic.name = name;
                true
            }
            None => {
                rejected.push(topic_error(topic, ErrorCode::UnknownTopicId));
                false
            }
        });
    }
    rejected
}

fn topic_error(topic: &OffsetFetchRequestTopics, error: ErrorCode) -> OffsetFetchResponseTopics {
    let failed = |&partition_index: &i32| OffsetFetchResponsePartitions {
        partition_index,
        committed_offset: -1,
        committed_leader_epoch: -1,
        metadata: Some(Str::EMPTY),
        error_code: error.code(),
    };
    OffsetFetchResponseTopics {
        name: topic.name.clone(),
        topic_id: topic.topic_id,
        partitions: topic.partition_indexes.iter().map(failed).collect(),
        ..Default::default()
    }
}

/// Builds the response in the request's version, with the groups in request order.
fn build_response(
    groups: Vec<(OffsetsLookup, PendingGroup)>,
    version: i16,
    topics: &dyn Topics,
) -> OffsetFetchResponse {
    let group_responses = groups
        .into_iter()
        .map(|(group, pending)| group_response(group, pending, version, topics));
    if version >= GROUPS_MIN_VERSION {
        return OffsetFetchResponse {
            groups: group_responses.collect(),
            ..Default::default()
        };
    }
    let Some(group) = group_responses.into_iter().next() else {
        return OffsetFetchResponse::default();
    };
    OffsetFetchResponse {
        error_code: if version >= GROUP_ERROR_MIN_VERSION {
            group.error_code
        } else {
            0
        },
        topics: group.topics.into_iter().map(to_legacy_topic).collect(),
        ..Default::default()
    }
}

fn group_response(
    offsets: OffsetsLookup,
    pending: PendingGroup,
    version: i16,
    topics: &dyn Topics,
) -> OffsetFetchResponseGroup {
    let mut group = match offsets {
        Ok((view, requested)) => view.fetch(requested, topics),
        Err(error) => return pending.error_response(error),
    };
    if pending.requests_all_topics && version >= TOPIC_IDS_MIN_VERSION {
        group
            .topics
            .retain_mut(|topic| match topics.id(&topic.name) {
                Some(id) => {
                    topic.topic_id = id;
                    true
                }
                None => false,
            });
    }
    group.topics.extend(pending.rejected);
    group
}

fn to_legacy_topic(topic: OffsetFetchResponseTopics) -> OffsetFetchResponseTopic {
    let partitions = topic
        .partitions
        .into_iter()
        .map(|p| OffsetFetchResponsePartition {
            partition_index: p.partition_index,
            committed_offset: p.committed_offset,
            committed_leader_epoch: p.committed_leader_epoch,
            metadata: p.metadata,
            error_code: p.error_code,
        });
    OffsetFetchResponseTopic {
        name: topic.name,
        partitions: partitions.collect(),
    }
}
