//! The records and timers involved in removing members.

use std::sync::Arc;

use milena_protocol::{ConsumerGroupTargetAssignmentMetadataValue, Str};

use crate::consumer::assignment::OwnedPartitions;
use crate::consumer::group::ConsumerGroup;
use crate::consumer::heartbeat::PendingGroupChange;
use crate::consumer::member::{ConsumerMember, LEAVE_STATIC_EPOCH, MemberState};
use crate::consumer::{ConsumerGroups, Write};
use crate::context::{ShardContext, Timer, schedule_after, schedule_session};
use crate::record::{ConsumerRecord, GroupRecord};

impl ConsumerGroups {
    /// Removes members and bumps the group epoch, so that their partitions are reassigned.
    pub(crate) fn fence_members(
        &mut self,
        group: &Arc<ConsumerGroup>,
        members: &[Arc<ConsumerMember>],
        context: &mut ShardContext<'_>,
    ) -> Write {
        for member in members {
            cancel_member_timers(&group.id, &member.id, context);
        }
        let mut change = PendingGroupChange {
            group: group.clone(),
            records: Vec::new(),
            regexes_to_resolve: None,
            is_upgrade: false,
        };
        for member in members {
            change.push_member_tombstones(&member.id);
        }
        let regexes = group.regexes_unused_after_removing(members);
        for regex in &regexes {
            let record = ConsumerRecord::Regex(regex.clone(), None);
            change.records.push(group.record(record));
        }
        let subscriptions = group.subscriptions_after_removing(members, &regexes);
        let hash = self.metadata_hash(&subscriptions);
        let epoch = group.epoch + 1;
        change.records.push(group.epoch_record(epoch, hash));
        if group.members.len() == members.len() {
            tracing::info!(group = group.id.as_str(), epoch, "group is empty");
            // The check for expired offsets sets the time (`EmptyTarget`).
            let value = ConsumerGroupTargetAssignmentMetadataValue {
                assignment_epoch: epoch,
                assignment_timestamp: 0,
            };
            let record = ConsumerRecord::TargetMetadata(Some(value));
            change.records.push(group.record(record));
        }
        Write::new(change.records)
    }

    // Timers.

    /// Restarts a member's session timeout. Classic protocol members use the timeout from their request.
    pub(crate) fn schedule_member_session(
        &self,
        group: &ConsumerGroup,
        member: &ConsumerMember,
        context: &mut ShardContext<'_>,
    ) {
        let (_, timeout_ms) = self.session_timeout(group, member);
        schedule_session(&group.id, &member.id, timeout_ms, context);
    }

    /// The key and the value of a member's session timeout.
    pub(crate) fn session_timeout(
        &self,
        group: &ConsumerGroup,
        member: &ConsumerMember,
    ) -> (&'static str, i32) {
        match &member.classic_metadata {
            // A record without the tagged field is read as classic metadata with a timeout of 0.
            Some(classic) if classic.session_timeout_ms > 0 => {
                ("session.timeout.ms", classic.session_timeout_ms)
            }
            _ => (
                "consumer.session.timeout.ms",
                self.settings_of(&group.id).session_timeout_ms,
            ),
        }
    }

    /// Restarts the timers of all members, as after the group is loaded.
    pub(crate) fn restart_timers(&self, group: &ConsumerGroup, context: &mut ShardContext<'_>) {
        for member in group.members.values() {
            self.schedule_member_session(group, member, context);
            if member.state == MemberState::UnrevokedPartitions {
                let timer = Timer::Rebalance(group.id.clone(), member.id.clone());
                schedule_after(timer, member.rebalance_timeout_ms, context);
            }
        }
    }
}

impl PendingGroupChange {
    /// The tombstones of a member, in the order that Kafka's replay requires.
    pub(crate) fn push_member_tombstones(&mut self, member_id: &Str) {
        let id = || member_id.clone();
        for record in [
            ConsumerRecord::CurrentAssignment(id(), None),
            ConsumerRecord::TargetAssignment(id(), None),
            ConsumerRecord::Member(id(), None),
        ] {
            self.records.push(self.group.record(record));
        }
    }

    /// Replaces a static member with one that has a new id.
    pub(crate) fn replace_static_member(&mut self, old: &ConsumerMember, new: &ConsumerMember) {
        self.push_member_tombstones(&old.id);
        let target = self.group.target_assignment_of(&old.id, None);
        let id = || new.id.clone();
        for record in [
            ConsumerRecord::Member(id(), Some(Box::new(new.to_metadata_record()))),
            ConsumerRecord::TargetAssignment(id(), Some(target.as_ref().clone())),
            ConsumerRecord::CurrentAssignment(id(), Some(Box::new(new.to_assignment_record()))),
        ] {
            self.records.push(self.group.record(record));
        }
    }
}

impl ConsumerGroup {
    /// The tombstones that delete the group. `renamed`: a member that already has a new id.
    pub(crate) fn push_tombstones(
        &self,
        renamed: Option<(&Str, &Str)>,
        records: &mut Vec<GroupRecord>,
    ) {
        let current_id = |id: &Str| match renamed {
            Some((old, new)) if old == id => new.clone(),
            _ => id.clone(),
        };
        let ids: Vec<Str> = self.members.keys().map(current_id).collect();
        let per_member = |to_record: fn(Str) -> ConsumerRecord| {
            ids.iter()
                .map(move |id| self.record(to_record(id.clone())))
                .collect::<Vec<_>>()
        };
        records.extend(per_member(|id| ConsumerRecord::CurrentAssignment(id, None)));
        records.extend(per_member(|id| ConsumerRecord::TargetAssignment(id, None)));
        records.push(self.record(ConsumerRecord::TargetMetadata(None)));
        records.extend(per_member(|id| ConsumerRecord::Member(id, None)));
        for regex in self.resolved_regexes.keys() {
            records.push(self.record(ConsumerRecord::Regex(regex.clone(), None)));
        }
        records.push(self.record(ConsumerRecord::PartitionMetadata(None)));
        records.push(self.record(ConsumerRecord::Metadata(None)));
    }
}

/// A static member that leaves temporarily keeps its partitions, and its replacement may commit for them.
pub(crate) fn after_static_leave(member: ConsumerMember) -> ConsumerMember {
    let mut assigned = OwnedPartitions::clone(&member.assigned);
    for epoch in assigned
        .values_mut()
        .flat_map(|partitions| partitions.values_mut())
    {
        *epoch = 0;
    }
    ConsumerMember {
        epoch: LEAVE_STATIC_EPOCH,
        pending_revocation: Arc::default(),
        assigned: Arc::new(assigned),
        ..member
    }
}

pub(crate) fn cancel_member_timers(
    group_id: &Str,
    member_id: &Str,
    context: &mut ShardContext<'_>,
) {
    let ids = || (group_id.clone(), member_id.clone());
    for timer in [
        Timer::Session,
        Timer::Rebalance,
        Timer::ClassicJoin,
        Timer::ClassicSync,
    ] {
        let (group_id, member_id) = ids();
        context.cancel(&timer(group_id, member_id));
    }
}
