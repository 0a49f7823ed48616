//! ShareGroupHeartbeat: joining, session renewal, subscription changes and leaving (KIP-932).

use std::collections::BTreeSet;
use std::sync::Arc;

use milena_base::ApiError;
use milena_coordinator::RequestContext;
use milena_protocol::{
    ShareGroupHeartbeatRequest, ShareGroupHeartbeatResponse,
    ShareGroupTargetAssignmentMetadataValue, Str, share_group_heartbeat_response as response,
};

use crate::assignor::Partitions;
use crate::context::{ShardContext, Timer, is_assignment_due, record_rebalance, schedule_session};
use crate::kind::{check_group_size, fenced_epoch_error, unknown_member_error};
use crate::rebalances::{Cause, Participant};
use crate::record::{GroupRecord, ShareAssignment, ShareGroupRecord, to_topic_list};
use crate::share::group::{ShareGroup, Subscriptions};
use crate::share::member::ShareMember;
use crate::share::{JOIN_EPOCH, ShareGroups, Write, target};

/// The shorter heartbeat interval of a member whose partitions cannot be assigned yet.
const INITIALIZING_HEARTBEAT_INTERVAL_MS: i32 = 500;

impl ShareGroups {
    /// Applies a member's heartbeat and builds the response.
    pub(crate) fn heartbeat(
        &mut self,
        group: &Arc<ShareGroup>,
        request_context: &RequestContext,
        request: &ShareGroupHeartbeatRequest,
        context: &mut ShardContext<'_>,
    ) -> Result<(Write, ShareGroupHeartbeatResponse), ApiError> {
        self.check_group_size(group, &request.member_id)?;
        let old = get_or_create_member(group, request)?;
        check_epoch(&old, request.member_epoch)?;
        let mut new = updated_member(&old, request_context, request);
        let mut records = Vec::new();
        if new != old {
            let stored = group.members.get(&new.id);
            self.config
                .memory
                .check_member(&**group, &group.members, stored, &new)?;
            let value = Some(Box::new(new.to_metadata_record()));
            records.push(group.record(ShareGroupRecord::Member(new.id.clone(), value)));
        }
        let (epoch, subscriptions) = self.update_epoch(group, &old, &new, &mut records, context);
        let settings = self.settings_of(&group.id);
        let assignment_interval_ms = settings.assignment_interval_ms;
        let should_assign = group.assignment_epoch < epoch
            && is_assignment_due(
                group.assignment_timestamp,
                assignment_interval_ms,
                context.now,
            )
            && self.fits_target(group, &new, &subscriptions);
        let (target_epoch, target) = if should_assign {
            let changed = (&new, &subscriptions);
            let topics = &*self.topics;
            let member_target =
                target::assign(group, changed, epoch, topics, context.now, &mut records);
            (epoch, member_target)
        } else {
            let target = group.targets.get(&new.id).cloned();
            (group.assignment_epoch, target.unwrap_or_default())
        };
        if new.epoch() != target_epoch || epoch != group.epoch {
            self.apply_target(group, &mut new, target_epoch, target, &mut records);
        }
        schedule_session(&group.id, &new.id, settings.session_timeout_ms, context);
        let send_assignment = request.member_epoch == JOIN_EPOCH
            || request.subscribed_topic_names.is_some()
            || old.assigned.partitions != new.assigned.partitions;
        let interval_ms = settings.heartbeat_interval_ms;
        let write = self.build_heartbeat_write(group, epoch, &subscriptions, records);
        let response = ShareGroupHeartbeatResponse {
            member_id: Some(new.id.clone()),
            member_epoch: new.epoch(),
            heartbeat_interval_ms: if new.epoch() < epoch || self.is_initializing(&group.id) {
                interval_ms.min(INITIALIZING_HEARTBEAT_INTERVAL_MS)
            } else {
                interval_ms
            },
            assignment: send_assignment.then(|| to_heartbeat_assignment(&new.assigned.partitions)),
            ..Default::default()
        };
        Ok((write, response))
    }

    /// Removes a member and bumps the group epoch, so that its partitions are reassigned.
    pub(crate) fn remove_member(
        &mut self,
        group: &Arc<ShareGroup>,
        member: &ShareMember,
        context: &mut ShardContext<'_>,
    ) -> Write {
        let mut records = vec![
            group.record(ShareGroupRecord::CurrentAssignment(member.id.clone(), None)),
            group.record(ShareGroupRecord::TargetAssignment(member.id.clone(), None)),
            group.record(ShareGroupRecord::Member(member.id.clone(), None)),
        ];
        let subscriptions = group.subscriptions_after(Some(member), None);
        let hashes = &mut self.metadata;
        let hash = hashes.metadata_hash(&*self.topics, subscriptions.keys());
        let epoch = group.epoch + 1;
        records.push(group.epoch_record(epoch, hash));
        if group.members.len() == 1 {
            let value = ShareGroupTargetAssignmentMetadataValue {
                assignment_epoch: epoch,
                // The next member must not wait for the assignment interval.
                assignment_timestamp: 0,
            };
            records.push(group.record(ShareGroupRecord::TargetMetadata(Some(value))));
        }
        context.cancel(&Timer::Session(group.id.clone(), member.id.clone()));
        Write::new(records)
    }

    /// Starts the members' session timeouts after the partition is loaded.
    pub(crate) fn restart_timers(&self, group: &ShareGroup, context: &mut ShardContext<'_>) {
        let timeout_ms = self.settings_of(&group.id).session_timeout_ms;
        for id in group.members.keys() {
            schedule_session(&group.id, id, timeout_ms, context);
        }
    }

    fn check_group_size(&self, group: &ShareGroup, member_id: &str) -> Result<(), ApiError> {
        let is_member = group.members.contains_key(member_id);
        let max = self.config.share.members_max;
        check_group_size("share", group.members.len(), max, is_member)
    }

    /// Whether there is memory to assign all initialized partitions.
    fn fits_target(
        &self,
        group: &ShareGroup,
        member: &ShareMember,
        subscriptions: &Subscriptions,
    ) -> bool {
        let members = group.members.len() + usize::from(!group.members.contains_key(&member.id));
        let partitions = group.target_partitions(subscriptions, members);
        let counted = group.counted_partitions();
        let memory = &self.config.memory;
        memory.fits_target(group, counted, partitions)
    }

    /// Bumps the group epoch when subscriptions or topics change, or when new partitions have been initialized.
    fn update_epoch(
        &mut self,
        group: &ShareGroup,
        old: &ShareMember,
        new: &ShareMember,
        records: &mut Vec<GroupRecord>,
        context: &mut ShardContext<'_>,
    ) -> (i32, Subscriptions) {
        let now = context.now;
        let needs_assignment =
            group.assignment_epoch >= group.epoch && group.has_unassigned_partitions();
        let needs_epoch_bump = old.topics != new.topics || needs_assignment;
        if !needs_epoch_bump && !self.metadata.is_stale(&group.id, group.epoch, now) {
            return (group.epoch, group.subscriptions.clone());
        }
        let subscriptions = group.subscriptions_after(Some(old), Some(new));
        let hashes = &mut self.metadata;
        let hash = hashes.metadata_hash(&*self.topics, subscriptions.keys());
        let mut epoch = group.epoch;
        if needs_epoch_bump || hash != group.metadata_hash {
            epoch += 1;
            records.push(group.epoch_record(epoch, hash));
            let (member, cause) = if !group.members.contains_key(&new.id) {
                (new.participant(), Cause::Joined)
            } else if old.topics != new.topics {
                (new.participant(), Cause::MemberChanged)
            } else if hash != group.metadata_hash {
                (Participant::default(), Cause::TopicsChanged)
            } else {
                (Participant::default(), Cause::PartitionsInitialized)
            };
            record_rebalance(&group.id, epoch, member, cause, context);
        }
        hashes.mark_refreshed(&group.id, epoch, now);
        (epoch, subscriptions)
    }

    /// Assigns the member its target, limited to its subscribed topics.
    fn apply_target(
        &self,
        group: &ShareGroup,
        member: &mut ShareMember,
        epoch: i32,
        target: Arc<Partitions>,
        records: &mut Vec<GroupRecord>,
    ) {
        let is_subscribed = |id| {
            let name = self.topics.name(id);
            name.is_some_and(|name| member.topics.contains(&name))
        };
        let partitions = if target.keys().all(|id| is_subscribed(*id)) {
            target
        } else {
            let mut subscribed = Partitions::clone(&target);
            subscribed.retain(|id, _| is_subscribed(*id));
            Arc::new(subscribed)
        };
        let previous_epoch = if epoch == member.epoch() {
            member.assigned.previous_epoch
        } else {
            member.epoch()
        };
        let assigned = ShareAssignment {
            epoch,
            previous_epoch,
            partitions,
        };
        if assigned != member.assigned {
            member.assigned = assigned.clone();
            let record = ShareGroupRecord::CurrentAssignment(member.id.clone(), Some(assigned));
            records.push(group.record(record));
        }
    }
}

fn get_or_create_member(
    group: &ShareGroup,
    request: &ShareGroupHeartbeatRequest,
) -> Result<ShareMember, ApiError> {
    let id = &request.member_id;
    match group.members.get(id) {
        Some(member) => Ok(ShareMember::clone(member)),
        None if request.member_epoch == JOIN_EPOCH => Ok(ShareMember::new(id.detached())),
        None => unknown_member_error(id, &group.id),
    }
}

/// A member may be one epoch behind if it missed the last response.
fn check_epoch(member: &ShareMember, epoch: i32) -> Result<(), ApiError> {
    let valid_epochs = [JOIN_EPOCH, member.epoch(), member.assigned.previous_epoch];
    if valid_epochs.contains(&epoch) {
        return Ok(());
    }
    fenced_epoch_error(epoch, member.epoch(), "partitions")
}

/// Updates a member from a request. Omitted fields keep their values.
fn updated_member(
    old: &ShareMember,
    request_context: &RequestContext,
    request: &ShareGroupHeartbeatRequest,
) -> ShareMember {
    let names = request.subscribed_topic_names.as_ref();
    let names = names.map(|names| names.iter().map(Str::detached).collect());
    let topics = names.filter(|names: &BTreeSet<Str>| *names != *old.topics);
    let rack = request.rack_id.as_ref().map(Str::detached);
    ShareMember {
        rack_id: rack.or_else(|| old.rack_id.clone()),
        client_id: request_context.client_id.detached(),
        client_host: request_context.host(),
        topics: topics.map_or_else(|| old.topics.clone(), Arc::new),
        ..old.clone()
    }
}

fn to_heartbeat_assignment(partitions: &Partitions) -> response::Assignment {
    let topic = |topic_id, partitions| response::TopicPartitions {
        topic_id,
        partitions,
    };
    response::Assignment {
        topic_partitions: to_topic_list(partitions, topic),
    }
}
