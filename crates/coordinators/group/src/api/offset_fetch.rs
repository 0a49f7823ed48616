//! OffsetFetch. v2: null selects all topics; top-level error. v7: `require_stable`. v8: several groups. v9: member id
//! and epoch (KIP-848). v10: topic ids.

use std::collections::BTreeSet;

use milena_base::{ErrorCode, Now};
use milena_coordinator::{ShardOperation, Request, RequestContext, Ticket};
use milena_protocol::offset_fetch_request::{
    OffsetFetchRequestGroup, OffsetFetchRequestTopic, OffsetFetchRequestTopics,
};
use milena_protocol::offset_fetch_response::{
    OffsetFetchResponseGroup, OffsetFetchResponsePartition, OffsetFetchResponsePartitions,
    OffsetFetchResponseTopic, OffsetFetchResponseTopics,
};
use milena_protocol::{OffsetFetchRequest, OffsetFetchResponse, Str};

use super::GroupCoordinator;
use crate::offsets::fetch::View;
use crate::shard::{Group, GroupShard, Write};
use crate::topics::Topics;
use crate::context::ShardContext;

/// First version with a list of groups.
const GROUPS_MIN_VERSION: i16 = 8;
/// First version that names topics by id.
const TOPIC_IDS_MIN_VERSION: i16 = 10;
/// The first version with a group-level error.
const GROUP_ERROR_MIN_VERSION: i16 = 2;

impl Request<GroupShard> for OffsetFetchRequest {
    fn first_id(&self) -> Option<&str> {
        let batched = self.groups.first();
        Some(batched.map_or(&*self.group_id, |group| &*group.group_id))
    }

    fn dispatch<To>(self, dispatcher: &mut GroupCoordinator<To>, to: To, context: RequestContext, now: Now) {
        let (version, require_stable) = (context.api_version, self.require_stable);
        let topics = dispatcher.shared().topics.clone();
        let groups = groups(self, version, &*topics);
        let (groups, held): (Vec<_>, Vec<_>) = groups.into_iter().unzip();
        let has_all = held.iter().any(|held: &PendingGroup| held.all);
        let fetch = |group: OffsetFetchRequestGroup| {
            let shard = dispatcher.shard_of(&group.group_id);
            let fetch = Fetch {
                group,
                require_stable,
            };
            (shard, fetch)
        };
        let operations = groups.into_iter().map(fetch).collect();
        let compose = move |groups: Vec<_>| {
            let groups = groups.into_iter().zip(held).collect();
            build_response(groups, version, &*topics)
        };
        if has_all {
            dispatcher.dispatch_each_large(to, operations, compose, now)
        } else {
            dispatcher.dispatch_each(to, operations, compose, now)
        }
    }
}

/// The offsets of one group.
struct Fetch {
    group: OffsetFetchRequestGroup,
    require_stable: bool,
}

/// A snapshot of the offsets and the request. The lookup runs outside the shard.
type OffsetsLookup = Result<(View, OffsetFetchRequestGroup), ErrorCode>;

impl ShardOperation<GroupShard> for Fetch {
    type Output = OffsetsLookup;

    /// If stable offsets are required, the response is built from the latest state and waits until that is committed.
    fn decide(
        self,
        shard: &mut GroupShard,
        ticket: Ticket<Self::Output>,
        context: &mut ShardContext<'_>,
    ) -> Option<Write> {
        let id = &self.group.group_id;
        let committed = context.committed(shard);
        let group = if self.require_stable {
            shard.groups.get(id).map(Group::kind)
        } else {
            shard.committed_group(id, &committed)
        };
        if let Some(Err(error)) = group.map(|group| group.validate_offset_fetch(&self.group)) {
            context.reply(ticket, Err(error));
            return None;
        }
        let there = group.is_some();
        if self.require_stable {
            let offsets = &shard.offsets;
            let view = View {
                table: there.then(|| offsets.table.clone()),
                open: offsets.open.keys_of(id).cloned().collect(),
            };
            return Some(Write::new(Vec::new()).respond(ticket, Ok((view, self.group))));
        }
        let view = View {
            table: there.then_some(committed.offsets),
            open: BTreeSet::new(),
        };
        context.reply(ticket, Ok((view, self.group)));
        None
    }

    fn refused(self, error: ErrorCode) -> Self::Output {
        Err(error)
    }

    /// Consumers before 3.9 retry only after `NOT_COORDINATOR`.
    fn failed(_: Self::Output, error: ErrorCode) -> Self::Output {
        Err(match error {
            ErrorCode::CoordinatorNotAvailable => ErrorCode::NotCoordinator,
            other => other,
        })
    }
}

/// The data that a group's response needs in addition to the shard's result.
#[derive(Debug)]
struct PendingGroup {
    group: Str,
    /// Topics whose id is unknown.
    refused: Vec<OffsetFetchResponseTopics>,
    /// The requested partitions, for versions that have no group-level error.
    requested: Vec<OffsetFetchRequestTopics>,
    /// Whether all topics were requested.
    all: bool,
}

impl PendingGroup {
    fn of(group: &OffsetFetchRequestGroup) -> PendingGroup {
        PendingGroup {
            group: group.group_id.clone(),
            refused: Vec::new(),
            requested: Vec::new(),
            all: group.topics.is_none(),
        }
    }
}

/// Splits a request of any version into one operation per group.
fn groups(
    request: OffsetFetchRequest,
    version: i16,
    topics: &dyn Topics,
) -> Vec<(OffsetFetchRequestGroup, PendingGroup)> {
    if version < GROUPS_MIN_VERSION {
        let one = OffsetFetchRequestGroup {
            group_id: request.group_id,
            topics: request
                .topics
                .map(|topics| topics.into_iter().map(modern).collect()),
            ..Default::default()
        };
        let mut held = PendingGroup::of(&one);
        if version < GROUP_ERROR_MIN_VERSION {
            held.requested = one.topics.clone().unwrap_or_default();
        }
        return vec![(one, held)];
    }
    let groups = request.groups.into_iter();
    let split = |mut group| {
        let mut held = PendingGroup::of(&group);
        if version >= TOPIC_IDS_MIN_VERSION {
            held.refused = name_topics(&mut group, topics);
        }
        (group, held)
    };
    groups.map(split).collect()
}

fn modern(topic: OffsetFetchRequestTopic) -> OffsetFetchRequestTopics {
    OffsetFetchRequestTopics {
        name: topic.name,
        partition_indexes: topic.partition_indexes,
        ..Default::default()
    }
}

/// Keeps the topics with known ids in the request and rejects the others.
fn name_topics(
    group: &mut OffsetFetchRequestGroup,
    topics: &dyn Topics,
) -> Vec<OffsetFetchResponseTopics> {
    let mut refused = Vec::new();
    for list in group.topics.iter_mut() {
        list.retain_mut(|topic| match topics.name(topic.topic_id) {
            Some(name) => {
                topic.name = name;
                true
            }
            None => {
                refused.push(topic_error(topic, ErrorCode::UnknownTopicId));
                false
            }
        });
    }
    refused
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
    let finished = groups
        .into_iter()
        .map(|(group, held)| finish(group, held, version, topics));
    if version >= GROUPS_MIN_VERSION {
        return OffsetFetchResponse {
            groups: finished.collect(),
            ..Default::default()
        };
    }
    let Some(group) = finished.into_iter().next() else {
        return OffsetFetchResponse::default();
    };
    OffsetFetchResponse {
        error_code: if version >= GROUP_ERROR_MIN_VERSION {
            group.error_code
        } else {
            0
        },
        topics: group.topics.into_iter().map(old).collect(),
        ..Default::default()
    }
}

fn finish(
    offsets: OffsetsLookup,
    held: PendingGroup,
    version: i16,
    topics: &dyn Topics,
) -> OffsetFetchResponseGroup {
    let mut group = match offsets {
        Ok((view, requested)) => view.fetch(requested, topics),
        Err(error) => {
            let errors = held.requested.iter().map(|topic| topic_error(topic, error));
            return OffsetFetchResponseGroup {
                group_id: held.group,
                topics: errors.collect(),
                error_code: error.code(),
            };
        }
    };
    if held.all && version >= TOPIC_IDS_MIN_VERSION {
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
    group.topics.extend(held.refused);
    group
}

fn old(topic: OffsetFetchResponseTopics) -> OffsetFetchResponseTopic {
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
