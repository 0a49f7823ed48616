//! ConsumerGroupHeartbeat: joining, changing subscriptions, reporting owned partitions, and leaving. v1: regular
//! expressions and client-generated member ids (KIP-1082).

use std::collections::BTreeSet;
use std::sync::Arc;

use milena_base::{ApiError, Now, Uuid, reached};
use milena_coordinator::RequestContext;
use milena_protocol::{ConsumerGroupHeartbeatRequest, ConsumerGroupHeartbeatResponse, Str};

use crate::consumer::assignment::{self, Partitions, ReportedPartitions, is_subset};
use crate::consumer::group::{ConsumerGroup, Subscriptions};
use crate::consumer::member::{ConsumerMember, LEAVE_STATIC_EPOCH, MemberState};
use crate::consumer::reconcile::Reconciler;
use crate::consumer::target::{TargetAssignmentBuilder, is_homogeneous_after};
use crate::consumer::{ConsumerGroups, PostWriteAction, ResolveRegexes, Write};
use crate::context::{ShardContext, Timer, is_assignment_due, record_rebalance, schedule_after};
pub(crate) use crate::kind::JOIN_EPOCH;
use crate::kind::{
    check_group_size, check_instance_id, fenced_epoch_error, instance_in_use_error,
    instance_mismatch_error, unknown_member_error,
};
use crate::rebalances::{Cause, Participant};
use crate::record::{ConsumerRecord, GroupRecord};

/// A pending change of a group: its current state and the records so far.
pub(crate) struct PendingGroupChange {
    pub(crate) group: Arc<ConsumerGroup>,
    pub(crate) records: Vec<GroupRecord>,
    /// Regular expressions to resolve once this is committed.
    pub(crate) regexes_to_resolve: Option<BTreeSet<Str>>,
    /// Whether the change upgrades a classic group.
    pub(crate) is_upgrade: bool,
}

/// A member before and after a request, and its reported partitions.
pub(crate) struct MemberChange<'a> {
    pub(crate) old: &'a ConsumerMember,
    pub(crate) new: ConsumerMember,
    pub(crate) reported_partitions: Option<&'a ReportedPartitions>,
}

/// The effect of a member's change on the group.
pub(crate) struct EpochUpdate {
    /// The group epoch after the change.
    pub(crate) epoch: i32,
    pub(crate) subscription_changed: bool,
}

impl ConsumerGroups {
    /// Applies a member's heartbeat. Returns the member before and after.
    pub(crate) fn heartbeat(
        &mut self,
        change: &mut PendingGroupChange,
        request_context: &RequestContext,
        request: &ConsumerGroupHeartbeatRequest,
        context: &mut ShardContext<'_>,
    ) -> Result<(ConsumerMember, ConsumerMember), ApiError> {
        let is_joining = request.member_epoch == JOIN_EPOCH;
        let instance_id = request.instance_id.as_ref();
        self.check_group_size(&change.group, &request.member_id, instance_id)?;
        let member_id = if request.member_id.is_empty() {
            Str::from(Uuid::random(context.prng).to_string())
        } else {
            request.member_id.detached()
        };
        let reported_partitions = request.topic_partitions.as_deref();
        let old = match instance_id {
            None => resolve_dynamic_member(&change.group, &member_id, is_joining)?,
            Some(instance_id) => {
                resolve_static_member(change, &member_id, instance_id, is_joining, false)?
            }
        };
        check_epoch(&old, request.member_epoch, reported_partitions)?;
        if is_joining {
            log_if_fenced(&change.group, &old, request_context, context);
        }
        let new = updated_member(&old, request_context, request);
        let member_change = MemberChange {
            old: &old,
            new,
            reported_partitions,
        };
        let epoch_update = self.record_member_change(change, &member_change, context)?;
        let new = self.assign_and_reconcile(change, &member_change, &epoch_update, context)?;
        Ok((old, new))
    }

    pub(crate) fn build_write(
        &mut self,
        change: PendingGroupChange,
        request_context: &RequestContext,
    ) -> Write {
        let write = Write::new(change.records);
        let Some(regexes) = change.regexes_to_resolve else {
            return write;
        };
        let group = change.group.id.clone();
        self.cache.groups_resolving_regexes.insert(group.clone());
        write.with_post_write_action(PostWriteAction::ResolveRegexes(ResolveRegexes {
            group,
            regexes,
            authorizer: request_context.authorizer.clone(),
        }))
    }

    /// Builds the heartbeat response. It includes the assignment if that changed or if the request was a full one.
    pub(crate) fn heartbeat_response(
        &self,
        request: &ConsumerGroupHeartbeatRequest,
        old: &ConsumerMember,
        new: &ConsumerMember,
    ) -> ConsumerGroupHeartbeatResponse {
        let has_subscription =
            request.subscribed_topic_names.is_some() || request.subscribed_topic_regex.is_some();
        let is_full_request = request.rebalance_timeout_ms != -1
            && has_subscription
            && request.topic_partitions.is_some();
        let send_assignment =
            request.member_epoch == JOIN_EPOCH || is_full_request || old.assigned != new.assigned;
        ConsumerGroupHeartbeatResponse {
            member_id: Some(new.id.clone()),
            member_epoch: new.epoch,
            heartbeat_interval_ms: self.settings_of(&request.group_id).heartbeat_interval_ms,
            assignment: send_assignment.then(|| assignment::to_heartbeat_assignment(&new.assigned)),
            ..Default::default()
        }
    }

    pub(crate) fn check_group_size(
        &self,
        group: &ConsumerGroup,
        member_id: &str,
        instance_id: Option<&Str>,
    ) -> Result<(), ApiError> {
        let is_returning = instance_id.is_some_and(|id| group.static_members.contains_key(id));
        let is_member = is_returning || group.member(member_id).is_some();
        let max = self.config.consumer.members_max;
        check_group_size("consumer", group.members.len(), max, is_member)
    }

    /// Writes the records for a member's change and bumps the group epoch if necessary.
    pub(crate) fn record_member_change(
        &mut self,
        change: &mut PendingGroupChange,
        member_change: &MemberChange<'_>,
        context: &mut ShardContext<'_>,
    ) -> Result<EpochUpdate, ApiError> {
        let group = change.group.clone();
        let old = member_change.old;
        let new = &member_change.new;
        if old != new {
            let replaced = new
                .instance_id
                .as_ref()
                .and_then(|id| group.static_member(id));
            let stored = group.member(&new.id).or(replaced);
            self.config
                .memory
                .check_member(&*group, &group.members, stored, new)?;
            self.check_regex_memory(&group, new)?;
            let value = Box::new(new.to_metadata_record());
            let record = ConsumerRecord::Member(new.id.clone(), Some(value));
            change.records.push(group.record(record));
        }
        let topics_changed = old.topics != new.topics;
        let regex = self.update_regexes(change, old, new, context.now)?;
        let needs_epoch_bump = if new.uses_classic_protocol() {
            regex.is_changed
        } else {
            regex.is_resolved || self.preferred_assignor_changed(&group, old, new)
        };
        let needs_epoch_bump = needs_epoch_bump || topics_changed;
        let epoch = self.update_epoch(change, old, new, needs_epoch_bump, context);
        Ok(EpochUpdate {
            epoch,
            subscription_changed: if new.uses_classic_protocol() {
                needs_epoch_bump
            } else {
                topics_changed || regex.is_changed
            },
        })
    }

    /// Computes a new target if one is due, then reconciles the member and returns it.
    pub(crate) fn assign_and_reconcile(
        &mut self,
        change: &mut PendingGroupChange,
        member_change: &MemberChange<'_>,
        epoch_update: &EpochUpdate,
        context: &mut ShardContext<'_>,
    ) -> Result<ConsumerMember, ApiError> {
        let (epoch, partitions) = self.update_target(change, member_change, epoch_update, context);
        let target = MemberTarget {
            epoch,
            partitions: &partitions,
            subscription_changed: epoch_update.subscription_changed,
        };
        self.reconcile(
            change,
            &member_change.new,
            &target,
            member_change.reported_partitions,
            context,
        )
    }

    fn preferred_assignor_changed(
        &self,
        group: &ConsumerGroup,
        old: &ConsumerMember,
        new: &ConsumerMember,
    ) -> bool {
        if old.assignor == new.assignor && group.member(&new.id).is_some() {
            return false;
        }
        let default_assignor = || Str::copy(self.default_assignor().name());
        let current = group.preferred_assignor().unwrap_or_else(default_assignor);
        let next = group.preferred_assignor_after(old, new);
        next.unwrap_or_else(default_assignor) != current
    }

    /// Bumps the group epoch on changes. Topic metadata is checked only if it may have changed.
    fn update_epoch(
        &mut self,
        change: &mut PendingGroupChange,
        old: &ConsumerMember,
        new: &ConsumerMember,
        needs_epoch_bump: bool,
        context: &mut ShardContext<'_>,
    ) -> i32 {
        let group = change.group.clone();
        if !needs_epoch_bump && !self.has_stale_metadata(&group, context.now) {
            return group.epoch;
        }
        let subscriptions = group.subscriptions_after(old, new);
        let hash = self.metadata_hash(&subscriptions);
        let mut epoch = group.epoch;
        if needs_epoch_bump || hash != group.metadata_hash {
            epoch += 1;
            change.records.push(group.epoch_record(epoch, hash));
            let (member, cause) = if group.member(&new.id).is_none() {
                (new.participant(), Cause::Joined)
            } else if needs_epoch_bump {
                (new.participant(), Cause::MemberChanged)
            } else {
                (Participant::default(), Cause::TopicsChanged)
            };
            record_rebalance(&group.id, epoch, member, cause, context);
        }
        self.mark_metadata_refreshed(&group.id, epoch, context.now);
        if group.has_partition_metadata {
            let record = ConsumerRecord::PartitionMetadata(None);
            change.records.push(group.record(record));
        }
        epoch
    }

    fn update_target(
        &self,
        change: &mut PendingGroupChange,
        member_change: &MemberChange<'_>,
        epoch_update: &EpochUpdate,
        context: &ShardContext<'_>,
    ) -> (i32, Arc<Partitions>) {
        let group = change.group.clone();
        let old = member_change.old;
        let new = &member_change.new;
        let epoch = epoch_update.epoch;
        if group.assignment_epoch >= epoch
            || !self.is_assignment_due(&group, context)
            || !self.fits_target(&group, member_change)
        {
            let target = group.target_assignment_of(&new.id, new.instance_id.as_ref());
            return (group.assignment_epoch, target);
        }
        let preferred = group.preferred_assignor_after(old, new);
        let preferred = preferred.and_then(|name| crate::assignor::Assignor::from_name(&name));
        let builder = TargetAssignmentBuilder {
            group: &group,
            topics: &*self.topics,
            epoch,
            is_homogeneous: is_homogeneous_after(&group, old, new),
            assignor: preferred.unwrap_or_else(|| self.default_assignor()),
            now: context.now,
        };
        let target = builder.assign(new, &mut change.records);
        (epoch, target)
    }

    /// Whether there is memory to assign all subscribed partitions.
    fn fits_target(&self, group: &ConsumerGroup, change: &MemberChange<'_>) -> bool {
        let subscriptions = group.subscriptions_after(change.old, &change.new);
        let counts = subscriptions
            .keys()
            .filter_map(|name| self.topics.partitions(name));
        let partitions: usize = counts.map(|count| count.max(0) as usize).sum();

        let counted = group.counted_partitions();
        let memory = &self.config.memory;
        memory.fits_target(group, counted, partitions)
    }

    /// Whether `consumer.assignment.interval.ms` allows a new target assignment now. A first member never waits.
    pub(crate) fn is_assignment_due(
        &self,
        group: &ConsumerGroup,
        context: &ShardContext<'_>,
    ) -> bool {
        let interval_ms = self.settings_of(&group.id).assignment_interval_ms;
        group.is_empty() || is_assignment_due(group.assignment_timestamp, interval_ms, context.now)
    }

    fn reconcile(
        &self,
        change: &mut PendingGroupChange,
        member: &ConsumerMember,
        target: &MemberTarget<'_>,
        reported_partitions: Option<&ReportedPartitions>,
        context: &mut ShardContext<'_>,
    ) -> Result<ConsumerMember, ApiError> {
        let group = change.group.clone();
        let reconciler = Reconciler {
            group: &group,
            topics: &*self.topics,
            target_epoch: target.epoch,
            target: target.partitions,
            subscription_changed: target.subscription_changed,
            reported_partitions,
        };
        let next = reconciler.step(member)?;
        if next == *member {
            return Ok(next);
        }
        let value = Box::new(next.to_assignment_record());
        let record = ConsumerRecord::CurrentAssignment(next.id.clone(), Some(value));
        change.records.push(group.record(record));

        // The timer belongs to one revocation, so every new assignment replaces or cancels it. A classic member has its
        // join timeout instead, but gets this timer too if the group is loaded during a revocation.
        let timer = Timer::Rebalance(group.id.clone(), next.id.clone());
        if next.state == MemberState::UnrevokedPartitions && !next.uses_classic_protocol() {
            schedule_after(timer, next.rebalance_timeout_ms, context);
        } else {
            context.cancel(&timer);
        }
        Ok(next)
    }

    /// Whether subscribed topics were created, deleted or expanded since the group's epoch began.
    pub(crate) fn has_changed_topics(&mut self, group: &ConsumerGroup, now: Now) -> bool {
        if !self.has_stale_metadata(group, now) {
            return false;
        }
        let has_changed = self.metadata_hash(&group.subscriptions) != group.metadata_hash;
        if !has_changed {
            self.mark_metadata_refreshed(&group.id, group.epoch, now);
        }
        has_changed
    }

    /// The hash of the topics that exist.
    pub(crate) fn metadata_hash(&mut self, subscriptions: &Subscriptions) -> i64 {
        let hashes = &mut self.cache.metadata;
        hashes.metadata_hash(&*self.topics, subscriptions.keys())
    }
}

struct MemberTarget<'a> {
    epoch: i32,
    partitions: &'a Partitions,
    subscription_changed: bool,
}

impl ConsumerGroup {
    pub(crate) fn record(&self, record: ConsumerRecord) -> GroupRecord {
        GroupRecord::Consumer {
            group: self.id.clone(),
            record,
        }
    }

    pub(crate) fn epoch_record(&self, epoch: i32, metadata_hash: i64) -> GroupRecord {
        self.record(ConsumerRecord::epoch(epoch, metadata_hash))
    }
}

/// Updates a member from a request. Omitted fields keep their values.
fn updated_member(
    old: &ConsumerMember,
    request_context: &RequestContext,
    request: &ConsumerGroupHeartbeatRequest,
) -> ConsumerMember {
    let new_or_previous = |new: &Option<Str>, old: &Option<Str>| match new {
        Some(new) => Some(new.detached()),
        None => old.clone(),
    };
    let topics = request.subscribed_topic_names.as_ref().map(|names| {
        let names: BTreeSet<Str> = names.iter().map(Str::detached).collect();
        if names == *old.topics {
            old.topics.clone()
        } else {
            Arc::new(names)
        }
    });
    ConsumerMember {
        instance_id: new_or_previous(&request.instance_id, &old.instance_id),
        rack_id: new_or_previous(&request.rack_id, &old.rack_id),
        rebalance_timeout_ms: match request.rebalance_timeout_ms {
            -1 => old.rebalance_timeout_ms,
            timeout => timeout,
        },
        assignor: new_or_previous(&request.server_assignor, &old.assignor),
        topics: topics.unwrap_or_else(|| old.topics.clone()),
        regex: new_or_previous(&request.subscribed_topic_regex, &old.regex),
        client_id: request_context.client_id.detached(),
        client_host: request_context.host(),
        classic_metadata: None,
        ..old.clone()
    }
}

pub(crate) fn resolve_dynamic_member(
    group: &ConsumerGroup,
    member_id: &Str,
    is_joining: bool,
) -> Result<ConsumerMember, ApiError> {
    match group.member(member_id) {
        Some(member) => Ok(ConsumerMember::clone(member)),
        None if is_joining => Ok(ConsumerMember::new(member_id.clone())),
        None => unknown_member_error(member_id, &group.id),
    }
}

/// A rejoining static member replaces the one that left with its instance id. If that member has not left, the join
/// fails, unless either uses the classic protocol, or the member itself joins again, as after a lost response.
pub(crate) fn resolve_static_member(
    change: &mut PendingGroupChange,
    member_id: &Str,
    instance_id: &Str,
    is_joining: bool,
    is_classic: bool,
) -> Result<ConsumerMember, ApiError> {
    let group = change.group.clone();
    let existing = group.static_member(instance_id);
    if !is_joining {
        return validate_static_member(existing, member_id, instance_id);
    }
    if let Some(member) = group.member(member_id) {
        check_instance_id(member_id, member.instance_id.as_deref(), instance_id)?;
    }
    let Some(existing) = existing else {
        return resolve_dynamic_member(&group, member_id, true);
    };
    let has_left = existing.epoch == LEAVE_STATIC_EPOCH;
    if !is_classic && !existing.uses_classic_protocol() && !has_left {
        if existing.id == *member_id {
            return Ok(ConsumerMember::clone(existing));
        }
        return instance_in_use_error(instance_id, &existing.id);
    }
    let new = ConsumerMember {
        id: member_id.clone(),
        epoch: JOIN_EPOCH,
        previous_epoch: JOIN_EPOCH,
        ..ConsumerMember::clone(existing)
    };
    change.replace_static_member(existing, &new);
    Ok(new)
}

/// Logs if `member` takes the instance id of another member that has not left. `group` is the state before that.
pub(crate) fn log_if_fenced(
    group: &ConsumerGroup,
    member: &ConsumerMember,
    request_context: &RequestContext,
    context: &mut ShardContext<'_>,
) {
    if let Some(instance_id) = &member.instance_id
        && let Some(old) = group.static_member(instance_id)
        && old.id != member.id
        && old.epoch != LEAVE_STATIC_EPOCH
    {
        let old_client = (old.client_id.as_str(), old.client_host.as_str());
        let now = context.now.mono;
        context
            .history
            .log_fencing(&group.id, instance_id, request_context, old_client, now);
    }
}

pub(crate) fn validate_static_member(
    existing: Option<&Arc<ConsumerMember>>,
    member_id: &Str,
    instance_id: &Str,
) -> Result<ConsumerMember, ApiError> {
    match existing {
        Some(existing) if existing.id == *member_id => Ok(ConsumerMember::clone(existing)),
        other => instance_mismatch_error(instance_id, other.map(|other| &other.id)),
    }
}

/// A member may be one epoch behind if it missed the last response and owns nothing beyond its assignment.
fn check_epoch(
    member: &ConsumerMember,
    epoch: i32,
    reported_partitions: Option<&ReportedPartitions>,
) -> Result<(), ApiError> {
    let missed_response =
        epoch == member.previous_epoch && is_subset(reported_partitions, &member.assigned);
    if epoch == JOIN_EPOCH || epoch == member.epoch {
        return Ok(());
    }
    if epoch < member.epoch && missed_response {
        reached("a member did not hear of its new epoch");
        return Ok(());
    }
    fenced_epoch_error(epoch, member.epoch, "partitions")
}
