//! A share group's requests to the share coordinator, and the handling of their results. The group records its intent
//! before it sends a request, so that the next coordinator can resume the work.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::RangeBounds;
use std::sync::Arc;

use milena_base::{Epoch, ErrorCode, TopicIdPartition, Uuid};
use milena_coordinator::{ReplyHandle, client_error_for_append};
use milena_protocol::alter_share_group_offsets_response::AlterShareGroupOffsetsResponsePartition;
use milena_protocol::delete_groups_response::DeletableGroupResult;
use milena_protocol::delete_share_group_offsets_response::DeleteShareGroupOffsetsResponseTopic;
use milena_protocol::describe_share_group_offsets_response::{
    DescribeShareGroupOffsetsResponseGroup, DescribeShareGroupOffsetsResponsePartition,
};
use milena_protocol::{
    AlterShareGroupOffsetsResponse, DeleteShareGroupOffsetsResponse, Failable, Str,
};

use crate::context::{ShardContext, StateOperation, StateTask, StateTaskId};
use crate::kind::GroupKind;
use crate::record::{GroupRecord, PartitionsWithTopicNames, ShareTopics};
use crate::share::group::{ShareGroup, Subscriptions};
use crate::share::{ShareGroups, Write};

/// The records are committed, so the request with this number can be sent to the share coordinator.
#[derive(Debug)]
pub struct PostWriteAction(u64);

/// A group's pending request to the share coordinator.
#[derive(Debug)]
pub(crate) struct PendingStateRequest {
    group: Str,
    /// The leader epoch in which the request was sent.
    epoch: Option<Epoch>,
    partitions: Vec<(TopicIdPartition, StateOperation)>,
    callback: StateCallback,
}

/// The request that waits for the result.
#[derive(Debug)]
pub(crate) enum StateCallback {
    /// No request waits: new partitions are assigned in later heartbeats.
    Initialized,
    OffsetsAltered(
        ReplyHandle<AlterShareGroupOffsetsResponse>,
        AlterShareGroupOffsetsResponse,
    ),
    OffsetsDeleted(
        ReplyHandle<DeleteShareGroupOffsetsResponse>,
        DeleteShareGroupOffsetsResponse,
    ),
    GroupDeleted(ReplyHandle<DeletableGroupResult>, Str),
    OffsetsDescribed(
        ReplyHandle<DescribeShareGroupOffsetsResponseGroup>,
        DescribeShareGroupOffsetsResponseGroup,
    ),
}

/// A group's progress in a partition. `lag` is the number of unprocessed records, or −1 if unknown.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ShareProgress {
    pub start_offset: i64,
    pub leader_epoch: i32,
    pub lag: i64,
}

/// The results of a [`StateTask`]. Only [`StateOperation::ReadOffsetAndLag`] returns a value.
#[derive(Clone, Debug)]
pub(crate) struct StateResults {
    pub(crate) task_id: StateTaskId,
    pub(crate) results: BTreeMap<TopicIdPartition, Result<Option<ShareProgress>, ErrorCode>>,
}

impl ShareGroups {
    /// Builds the write for a heartbeat, and initializes the state of subscribed partitions that have none.
    pub(super) fn build_heartbeat_write(
        &mut self,
        group: &ShareGroup,
        epoch: i32,
        subscriptions: &Subscriptions,
        mut records: Vec<GroupRecord>,
    ) -> Write {
        let missing = self.uninitialized_partitions(group, subscriptions);
        if missing.is_empty() {
            return Write::new(records);
        }
        let topics = &group.topics;
        let operation = |id: &Uuid| StateOperation::Initialize {
            state_epoch: epoch,
            // Partitions that were added to a topic are read from their beginning.
            start_offset: if topics.initialized.contains_key(id) {
                0
            } else {
                -1
            },
        };
        let partitions = partition_ids(&missing)
            .map(|partition_id| (partition_id, operation(&partition_id.topic_id)))
            .collect();
        records.push(group.topics_record(with_initializing_partitions(topics, missing)));
        self.request_after_commit(&group.id, records, partitions, StateCallback::Initialized)
    }

    fn uninitialized_partitions(
        &self,
        group: &ShareGroup,
        subscriptions: &Subscriptions,
    ) -> PartitionsWithTopicNames {
        let mut missing = PartitionsWithTopicNames::new();
        let in_flight = self.in_flight_partitions(&group.id);
        for name in subscriptions.keys() {
            let (Some(id), Some(count)) = (self.topics.id(name), self.topics.partitions(name))
            else {
                continue;
            };
            let initialized = group.topics.initialized.get(&id);
            if initialized.is_some_and(|(_, partitions)| partitions.len() >= count as usize) {
                continue;
            }
            let mut partitions: BTreeSet<i32> = (0..count).collect();
            let known = initialized.into_iter().flat_map(|(_, known)| known);
            known.for_each(|partition| _ = partitions.remove(partition));
            partitions.retain(|p| !in_flight.contains(&TopicIdPartition::new(id, *p)));
            if !partitions.is_empty() {
                missing.insert(id, (name.clone(), partitions));
            }
        }
        missing
    }

    /// Whether partitions of a group are being initialized.
    pub(super) fn is_initializing(&self, group: &str) -> bool {
        let mut pending = self.pending_requests.values();
        pending.any(|request| {
            *request.group == *group && matches!(request.callback, StateCallback::Initialized)
        })
    }

    /// The partitions of a group that have a pending request.
    fn in_flight_partitions(&self, group: &Str) -> BTreeSet<TopicIdPartition> {
        let pending = self
            .pending_requests
            .values()
            .filter(|request| request.group == *group);
        let partitions = pending.flat_map(|request| &request.partitions);
        partitions.map(|(partition_id, _)| *partition_id).collect()
    }

    fn register_request(
        &mut self,
        group: &Str,
        partitions: Vec<(TopicIdPartition, StateOperation)>,
        callback: StateCallback,
    ) -> u64 {
        self.last_request_id += 1;
        let pending = PendingStateRequest {
            group: group.clone(),
            epoch: None,
            partitions,
            callback,
        };
        self.pending_requests.insert(self.last_request_id, pending);
        self.last_request_id
    }

    /// Sends the request to the share coordinator once the records are committed.
    pub(crate) fn request_after_commit(
        &mut self,
        group: &Str,
        records: Vec<GroupRecord>,
        partitions: Vec<(TopicIdPartition, StateOperation)>,
        callback: StateCallback,
    ) -> Write {
        let request_id = self.register_request(group, partitions, callback);
        Write::new(records).with_post_write_action(PostWriteAction(request_id))
    }

    pub(crate) fn on_write_complete(
        &mut self,
        PostWriteAction(request_id): PostWriteAction,
        result: Result<(), ErrorCode>,
        context: &mut ShardContext<'_>,
    ) {
        if let Err(error) = result {
            if let Some(pending) = self.pending_requests.remove(&request_id) {
                pending
                    .callback
                    .fail(client_error_for_append(error), context);
            }
            return;
        }
        let epoch = context.epoch;
        let Some(pending) = self.pending_requests.get_mut(&request_id) else {
            return;
        };
        pending.epoch = Some(epoch);
        context.submit_task(StateTask {
            shard: self.shard,
            id: StateTaskId {
                epoch,
                number: request_id,
            },
            group: pending.group.clone(),
            partitions: pending.partitions.clone(),
        });
    }

    /// The group that a result belongs to, or `None` if the request is no longer pending.
    pub(crate) fn group_of_task(&self, task_id: StateTaskId) -> Option<&Str> {
        let pending = self.pending_requests.get(&task_id.number)?;
        (pending.epoch == Some(task_id.epoch)).then_some(&pending.group)
    }

    pub(crate) fn on_results(
        &mut self,
        results: &StateResults,
        group: Option<&Arc<ShareGroup>>,
        context: &mut ShardContext<'_>,
    ) -> Option<Write> {
        let pending = self.pending_requests.remove(&results.task_id.number)?;
        if let StateCallback::OffsetsDescribed(reply_handle, response) = pending.callback {
            context.reply(reply_handle, with_offsets_and_lag(response, results));
            return None;
        }
        let Some(group) = group else {
            pending.callback.fail(ErrorCode::GroupIdNotFound, context);
            return None;
        };
        match pending.callback {
            StateCallback::Initialized => {
                for (partition, result) in &results.results {
                    if let Err(error) = result {
                        let group = &group.id;
                        let reason = error.name();
                        tracing::warn!(group = group.as_str(), %partition, "a share partition has no state yet: {reason}");
                    }
                }
                Some(Write::new(vec![
                    group.topics_record(with_initialized(group, results, true)),
                ]))
            }
            StateCallback::OffsetsAltered(reply_handle, mut response) => {
                for topic in &mut response.responses {
                    for partition in &mut topic.partitions {
                        let partition_id =
                            TopicIdPartition::new(topic.topic_id, partition.partition_index);
                        if let Some(Err(error)) = results.results.get(&partition_id) {
                            *partition = AlterShareGroupOffsetsResponsePartition {
                                partition_index: partition.partition_index,
                                error_code: error.code(),
                                ..Default::default()
                            };
                        }
                    }
                }
                let record = group.topics_record(with_initialized(group, results, false));
                Some(Write::new(vec![record]).respond(reply_handle, response))
            }
            StateCallback::OffsetsDeleted(reply_handle, response) => Some(complete_delete_offsets(
                group,
                results,
                response,
                reply_handle,
            )),
            StateCallback::GroupDeleted(reply_handle, _) => {
                Some(complete_delete_group(group, results, reply_handle))
            }
            StateCallback::OffsetsDescribed(..) => unreachable!("it needs no group"),
        }
    }

    /// The shard is being unloaded.
    pub(crate) fn unload(&mut self, context: &mut ShardContext<'_>) {
        for pending in std::mem::take(&mut self.pending_requests).into_values() {
            pending.callback.fail(ErrorCode::NotCoordinator, context);
        }
    }

    /// Reads the state of partitions for a describe request, whether or not the group exists.
    pub(crate) fn read_offsets_and_lag(
        &mut self,
        group: &Str,
        reply_handle: ReplyHandle<DescribeShareGroupOffsetsResponseGroup>,
        response: DescribeShareGroupOffsetsResponseGroup,
        context: &mut ShardContext<'_>,
    ) {
        let known = response
            .topics
            .iter()
            .filter(|topic| !topic.topic_id.is_zero());
        let partitions = known.flat_map(|topic| {
            let partition_id = |partition: &DescribeShareGroupOffsetsResponsePartition| {
                let partition_id = TopicIdPartition::new(topic.topic_id, partition.partition_index);
                (partition_id, StateOperation::ReadOffsetAndLag)
            };
            topic.partitions.iter().map(partition_id)
        });
        let partitions: Vec<_> = partitions.collect();
        if partitions.is_empty() {
            return context.reply(reply_handle, response);
        }
        let request_id = self.register_request(
            group,
            partitions,
            StateCallback::OffsetsDescribed(reply_handle, response),
        );
        self.on_write_complete(PostWriteAction(request_id), Ok(()), context);
    }
}

impl StateCallback {
    fn fail(self, error: ErrorCode, context: &mut ShardContext<'_>) {
        match self {
            StateCallback::Initialized => {}
            StateCallback::OffsetsAltered(reply_handle, response) => {
                context.reply(reply_handle, response.failed(error))
            }
            StateCallback::OffsetsDeleted(reply_handle, response) => {
                context.reply(reply_handle, response.failed(error))
            }
            StateCallback::GroupDeleted(reply_handle, group_id) => {
                let response = DeletableGroupResult {
                    group_id,
                    ..Default::default()
                };
                context.reply(reply_handle, response.failed(error));
            }
            StateCallback::OffsetsDescribed(reply_handle, response) => {
                context.reply(reply_handle, response.failed(error))
            }
        }
    }
}

pub(crate) fn partition_ids(
    topics: &PartitionsWithTopicNames,
) -> impl Iterator<Item = TopicIdPartition> + '_ {
    let partitions = |(id, (_, partitions)): (&Uuid, &(Str, BTreeSet<i32>))| {
        let id = *id;
        let partitions: Vec<i32> = partitions.iter().copied().collect();
        partitions
            .into_iter()
            .map(move |p| TopicIdPartition::new(id, p))
    };
    topics.iter().flat_map(partitions)
}

/// Records that these partitions are being initialized.
pub(crate) fn with_initializing_partitions(
    topics: &ShareTopics,
    new: PartitionsWithTopicNames,
) -> ShareTopics {
    let mut topics = topics.clone();
    for (id, (name, partitions)) in new {
        topics.deleting.remove(&id);
        let topic = topics.initializing.entry(id);
        let (_, initializing) = topic.or_insert_with(|| (name, BTreeSet::new()));
        initializing.extend(partitions);
    }
    topics
}

/// Records the initialized states; the others are retried. `all_or_nothing`: a new topic is initialized entirely or not at all,
/// because all its partitions must start in the same way.
fn with_initialized(
    group: &ShareGroup,
    results: &StateResults,
    all_or_nothing: bool,
) -> ShareTopics {
    let mut topics = ShareTopics::clone(&group.topics);
    let failed = results.results.iter().filter(|(_, result)| result.is_err());
    let failed: BTreeSet<Uuid> = failed
        .map(|(partition_id, _)| partition_id.topic_id)
        .collect();
    let is_complete =
        |id| !all_or_nothing || group.topics.initialized.contains_key(&id) || !failed.contains(&id);
    for (partition, result) in &results.results {
        let Some((name, partitions)) = topics.initializing.get_mut(&partition.topic_id) else {
            continue;
        };
        let is_initialized = result.is_ok() && is_complete(partition.topic_id);
        if partitions.remove(&partition.partition) && is_initialized {
            let topic = topics.initialized.entry(partition.topic_id);
            let (_, initialized) = topic.or_insert_with(|| (name.clone(), BTreeSet::new()));
            initialized.insert(partition.partition);
        }
    }
    topics
        .initializing
        .retain(|_, (_, partitions)| !partitions.is_empty());
    topics
}

/// The errors of topics whose states could not all be deleted. The states of a deleted topic are already gone.
fn deletion_error(
    results: &StateResults,
    partitions: impl RangeBounds<TopicIdPartition>,
) -> ErrorCode {
    let in_range = results.results.range(partitions);
    let mut errors = in_range.filter_map(|(_, result)| result.err());
    let error = errors.find(|error| *error != ErrorCode::UnknownTopicOrPartition);
    error.unwrap_or(ErrorCode::None)
}

fn complete_delete_offsets(
    group: &ShareGroup,
    results: &StateResults,
    mut response: DeleteShareGroupOffsetsResponse,
    reply_handle: ReplyHandle<DeleteShareGroupOffsetsResponse>,
) -> Write {
    let mut topics = ShareTopics::clone(&group.topics);
    let ids: BTreeSet<Uuid> = results
        .results
        .keys()
        .map(|partition_id| partition_id.topic_id)
        .collect();
    for topic_id in ids {
        let partition = |index| TopicIdPartition::new(topic_id, index);
        let error = deletion_error(results, partition(i32::MIN)..=partition(i32::MAX));
        let name = topics.deleting.get(&topic_id).cloned();
        if error.is_none() {
            topics.deleting.remove(&topic_id);
        }
        response
            .responses
            .push(DeleteShareGroupOffsetsResponseTopic {
                topic_name: name.unwrap_or_default(),
                topic_id,
                error_code: error.code(),
                error_message: None,
            });
    }
    Write::new(vec![group.topics_record(topics)]).respond(reply_handle, response)
}

fn complete_delete_group(
    group: &ShareGroup,
    results: &StateResults,
    reply_handle: ReplyHandle<DeletableGroupResult>,
) -> Write {
    let error = match deletion_error(results, ..) {
        ErrorCode::None => group.validate_delete().err().unwrap_or(ErrorCode::None),
        error => error,
    };
    let mut records = Vec::new();
    if error.is_none() {
        group.tombstones(&group.id, &mut records);
    }
    let response = DeletableGroupResult {
        group_id: group.id.clone(),
        error_code: error.code(),
        ..Default::default()
    };
    Write::new(records).respond(reply_handle, response)
}

fn with_offsets_and_lag(
    mut response: DescribeShareGroupOffsetsResponseGroup,
    results: &StateResults,
) -> DescribeShareGroupOffsetsResponseGroup {
    for topic in &mut response.topics {
        for partition in &mut topic.partitions {
            let partition_id = TopicIdPartition::new(topic.topic_id, partition.partition_index);
            if let Some(result) = results.results.get(&partition_id) {
                fill_partition_progress(partition, *result);
            }
        }
    }
    response
}

/// A partition that does not exist is reported as unread.
fn fill_partition_progress(
    partition: &mut DescribeShareGroupOffsetsResponsePartition,
    result: Result<Option<ShareProgress>, ErrorCode>,
) {
    match result {
        Ok(Some(progress)) => {
            partition.start_offset = progress.start_offset;
            partition.leader_epoch = progress.leader_epoch;
            partition.lag = progress.lag;
        }
        Ok(None) | Err(ErrorCode::UnknownTopicOrPartition) => {}
        Err(error) => partition.error_code = error.code(),
    }
}
