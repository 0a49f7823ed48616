//! Online migration between group types (`group.consumer.migration.policy`). A classic group is upgraded when the first
//! consumer protocol member joins, and a consumer group is downgraded when the last one leaves. All members keep their
//! partitions, and each partition keeps at most one owner.
//!
//! An upgrade takes the [ownership](super::classic_owners) of the classic members as the first target, and asks for a
//! new one unless that covers all subscribed partitions. A downgrade always rebalances: only a leader that has computed
//! an assignment watches the topics for new partitions.

use std::collections::BTreeSet;
use std::sync::Arc;

use milena_base::{ApiError, ErrorCode, reached};
use milena_coordinator::client_error_for_append;
use milena_protocol::ConsumerGroupTargetAssignmentMetadataValue;
use milena_protocol::Str;

use crate::classic::{ClassicGroup, Member, Protocol};
use crate::consumer::assignment::Partitions;
use crate::consumer::embedded::{self, EmbeddedProtocolError};
use crate::consumer::fence::cancel_member_timers;
use crate::consumer::group::ConsumerGroup;
use crate::consumer::heartbeat::PendingGroupChange;
use crate::consumer::member::ConsumerMember;
use crate::consumer::reject;
use crate::context::{ShardContext, Timer};
use crate::record::{ConsumerRecord, GroupRecord};
use crate::shard::classic_owners::{ConvertedMembers, convert_members};
use crate::shard::{Group, GroupShard, PostWriteAction, Write};
use crate::topics::Topics;

/// The planned change to a consumer group.
pub(crate) struct Downgrade<'a> {
    pub(crate) group: &'a Arc<ConsumerGroup>,
    pub(crate) leaving: &'a [Arc<ConsumerMember>],
    /// A static member that takes the place of the one that leaves.
    pub(crate) joining: Option<&'a ConsumerMember>,
}

impl GroupShard {
    // From classic to consumer.

    /// Returns the request's group, creating it if a member joins a group that does not exist.
    pub(crate) fn get_or_create_consumer_group(
        &mut self,
        id: &Str,
        is_joining: bool,
    ) -> Result<PendingGroupChange, ApiError> {
        let mut records = Vec::new();
        let new_group = || Arc::new(ConsumerGroup::new(id.detached()));
        let group = match self.groups.get(id) {
            Some(Group::Consumer(group)) => group.clone(),
            None if is_joining => new_group(),
            Some(Group::Classic(group)) if is_joining && group.is_empty() => {
                records.push(GroupRecord::classic_tombstone(&id.detached()));
                new_group()
            }
            Some(Group::Classic(group)) if is_joining => {
                let classic = group.clone();
                return self.upgrade(&classic);
            }
            None => {
                return reject(
                    ErrorCode::GroupIdNotFound,
                    format!("Consumer group {id} not found."),
                );
            }
            Some(_) => {
                let reason = format!("Group {id} is not a consumer group.");
                return reject(ErrorCode::GroupIdNotFound, reason);
            }
        };
        Ok(PendingGroupChange {
            group,
            records,
            regexes_to_resolve: None,
            is_upgrade: false,
        })
    }

    /// # Errors
    /// Returns `GROUP_ID_NOT_FOUND` if the group cannot be upgraded.
    pub(crate) fn upgrade(
        &mut self,
        classic: &ClassicGroup,
    ) -> Result<PendingGroupChange, ApiError> {
        let cannot_upgrade = |reason: &str| {
            let reason = format!(
                "Cannot upgrade classic group {} to consumer group because {reason}.",
                classic.id
            );
            tracing::info!("{reason}");
            reject(ErrorCode::GroupIdNotFound, reason)
        };
        let members_max = usize::try_from(self.config.consumer.members_max).unwrap_or(0);
        if !self.config.consumer.migration.allows_upgrade() {
            return cannot_upgrade("online upgrade is disabled");
        }
        if !classic.uses_consumer_protocol() {
            return cannot_upgrade("the group does not use the consumer embedded protocol");
        }
        if classic.members.len() > members_max {
            return cannot_upgrade("the group size exceeds the consumer group maximum size");
        }
        let converted = match convert_members(classic, &*self.topics) {
            Ok(converted) => converted,
            Err(EmbeddedProtocolError::Malformed) => {
                return cannot_upgrade("the embedded consumer protocol is malformed");
            }
            Err(EmbeddedProtocolError::CustomAssignor) => {
                return cannot_upgrade(
                    "an unsupported custom assignor is in use. Please refer to the documentation or switch to a \
                     default assignor before re-attempting the upgrade",
                );
            }
        };
        Ok(self.build_upgrade(classic, converted))
    }

    fn build_upgrade(
        &mut self,
        classic: &ClassicGroup,
        converted: ConvertedMembers,
    ) -> PendingGroupChange {
        let members = converted.members;
        // Only a member that joins has the epoch 0.
        let assignment_epoch = classic.generation.max(1);
        let epoch = assignment_epoch.saturating_add(i32::from(converted.needs_new_target));
        let mut group = ConsumerGroup::new(classic.id.clone());
        let mut records = vec![GroupRecord::classic_tombstone(&classic.id)];
        let mut apply = |group: &mut ConsumerGroup, record: ConsumerRecord| {
            records.push(group.record(record.clone()));
            group.replay(record);
        };
        for member in &members {
            let value = Some(Box::new(member.to_metadata_record()));
            apply(&mut group, ConsumerRecord::Member(member.id.clone(), value));
        }
        let hash = self.consumer_manager.metadata_hash(&group.subscriptions);
        apply(&mut group, ConsumerRecord::epoch(epoch, hash));
        for member in &members {
            let target = Some(target_from_assignment(member));
            apply(
                &mut group,
                ConsumerRecord::TargetAssignment(member.id.clone(), target),
            );
        }
        let metadata = ConsumerGroupTargetAssignmentMetadataValue {
            assignment_epoch,
            assignment_timestamp: 0,
        };
        apply(&mut group, ConsumerRecord::TargetMetadata(Some(metadata)));
        for member in &members {
            let value = Some(Box::new(member.to_assignment_record()));
            apply(
                &mut group,
                ConsumerRecord::CurrentAssignment(member.id.clone(), value),
            );
        }
        PendingGroupChange {
            group: Arc::new(group),
            records,
            regexes_to_resolve: None,
            is_upgrade: true,
        }
    }

    /// The upgrade will be written, so members that wait for a classic rebalance must rejoin. If the write fails, the
    /// classic group remains and its timers keep running.
    pub(crate) fn on_upgrade_started(
        &mut self,
        group: &ConsumerGroup,
        context: &mut ShardContext<'_>,
    ) {
        reached("a classic group becomes a consumer group");
        tracing::info!(
            group = group.id.as_str(),
            "converting a classic group to a consumer group"
        );
        if let Some(classic) = self.classic_group_mut(&group.id) {
            classic.reject_parked_requests(ErrorCode::RebalanceInProgress, context);
        }
        for member in group
            .members()
            .filter(|member| member.uses_classic_protocol())
        {
            self.consumer_manager
                .schedule_member_session(group, member, context);
        }
    }

    // From consumer to classic.

    /// Whether the group must be downgraded when these members leave. `is_replaced`: a classic member replaces the leaving
    /// one.
    pub(crate) fn may_downgrade(
        &self,
        group: &ConsumerGroup,
        leaving: &[Arc<ConsumerMember>],
        is_replaced: bool,
    ) -> bool {
        let classic = leaving
            .iter()
            .filter(|member| member.uses_classic_protocol());
        let classic = classic.count();
        let remaining = group.members.len() - leaving.len();
        if group.classic_member_count - classic != remaining || (is_replaced && classic > 0) {
            return false;
        }
        let size_after = remaining + usize::from(is_replaced);
        let fits_max_size = size_after <= usize::try_from(self.config.members_max).unwrap_or(0);
        let allowed = fits_max_size && self.config.consumer.migration.allows_downgrade();
        if size_after > 0 && !allowed {
            tracing::info!(
                group = group.id.as_str(),
                after = size_after,
                "cannot downgrade a consumer group that has only classic members"
            );
        }
        size_after > 0 && allowed
    }

    /// # Errors
    /// Returns `GROUP_ID_NOT_FOUND` if a member's subscription cannot be parsed.
    pub(crate) fn downgrade(
        &mut self,
        plan: &Downgrade<'_>,
        mut records: Vec<GroupRecord>,
        context: &mut ShardContext<'_>,
    ) -> Result<Write, ApiError> {
        let group = plan.group;
        let classic = to_classic_group(plan, &*self.topics, context);
        let Ok(classic) = classic else {
            let reason = format!(
                "Cannot downgrade the consumer group {}: a subscription is malformed.",
                group.id
            );
            return reject(ErrorCode::GroupIdNotFound, reason);
        };
        reached("a consumer group becomes a classic group");
        tracing::info!(
            group = group.id.as_str(),
            "converting a consumer group to a classic group"
        );
        let leaving = plan.leaving.first();
        let renamed = plan.joining.zip(leaving);
        group.push_tombstones(
            renamed.map(|(new_member, old)| (&old.id, &new_member.id)),
            &mut records,
        );
        records.push(classic.to_record(|member| member.assignment.clone()));
        for member in group.members() {
            cancel_member_timers(&group.id, &member.id, context);
        }
        context.cancel(&Timer::Join(group.id.clone()));
        context.cancel(&Timer::Sync(group.id.clone()));
        self.remove_group(&group.id);
        let classic = Group::Classic(Box::new(classic));
        self.insert_group(group.id.clone(), classic);
        let config = self.config.clone();
        if let Some(classic) = self.classic_group_mut(&group.id) {
            let members: Vec<Str> = classic.member_ids().cloned().collect();
            for member_id in &members {
                classic.reschedule_session(member_id, context);
            }
            classic.rebalance_if_leaderless(&config, context);
        }
        let write = Write::new(records).without_replay();
        Ok(write.with_post_write_action(PostWriteAction::Downgraded(group.clone())))
    }

    /// The write failed, so the group reverts to its previous type.
    pub(crate) fn undo_downgrade(
        &mut self,
        group: Arc<ConsumerGroup>,
        error: ErrorCode,
        context: &mut ShardContext<'_>,
    ) {
        if error == ErrorCode::RequestTimedOut {
            // The records are in the log, and may yet be committed.
            return;
        }
        let Some(classic) = self.classic_group_mut(&group.id) else {
            return;
        };
        reached("a consumer group stays one because the change can't be recorded");
        classic.reject_parked_requests(client_error_for_append(error), context);
        for member_id in classic.member_ids().cloned().collect::<Vec<_>>() {
            classic.cancel_session(&member_id, context);
        }
        context.cancel(&Timer::Join(group.id.clone()));
        self.remove_group(&group.id);
        self.consumer_manager.restart_timers(&group, context);
        self.insert_group(group.id.clone(), Group::Consumer(group));
    }
}

fn target_from_assignment(member: &ConsumerMember) -> Partitions {
    let topics = member.assigned.iter();
    topics
        .map(|(id, partitions)| (*id, partitions.keys().copied().collect()))
        .collect()
}

/// Builds the classic group from the remaining members, without a leader. Each has its current assignment, since its
/// target may include partitions that another member still owns.
fn to_classic_group(
    downgrade: &Downgrade<'_>,
    topics: &dyn Topics,
    context: &ShardContext<'_>,
) -> Result<ClassicGroup, EmbeddedProtocolError> {
    let group = downgrade.group;
    let mut classic = ClassicGroup::new_stable(group.id.clone(), group.epoch, context.now.wall.0);
    let leaving: BTreeSet<&Str> = downgrade.leaving.iter().map(|member| &member.id).collect();
    let staying = group.members().filter(|it| !leaving.contains(&it.id));
    let members = Vec::from_iter(staying.chain(downgrade.joining));
    for member in &members {
        classic.add_member(to_classic_member(member)?);
    }
    classic.mark_served();
    classic.update_selected_protocol();
    classic.leader = None;

    for member in members {
        classic.set_member_assignment(&member.id, |subscription| {
            let owned = embedded::owned_by_topic(&member.assigned);
            embedded::write_assignment(owned, subscription, topics)
        })?;
    }
    Ok(classic)
}

fn to_classic_member(member: &ConsumerMember) -> Result<Member, EmbeddedProtocolError> {
    let classic = member
        .classic_metadata
        .as_ref()
        .ok_or(EmbeddedProtocolError::Malformed)?;
    let protocols = classic.supported_protocols.iter().map(|protocol| Protocol {
        name: protocol.name.clone(),
        metadata: protocol.metadata.clone(),
    });
    Ok(Member {
        id: member.id.clone(),
        instance_id: member.instance_id.clone(),
        client_id: member.client_id.clone(),
        client_host: member.client_host.clone(),
        rebalance_timeout_ms: member.rebalance_timeout_ms,
        session_timeout_ms: classic.session_timeout_ms,
        protocols: protocols.collect(),
        assignment: Default::default(),
        awaiting_join: None,
        awaiting_sync: None,
        is_new: false,
        memory: None,
    })
}
