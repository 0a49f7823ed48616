//! Classic protocol members in a consumer group, which exist during an online migration between the protocols. They use
//! JoinGroup and SyncGroup as usual, but there is no leader: assignments come from the group's target. A member that
//! must revoke partitions, or can receive more, is asked to rejoin. Source: the `…ToConsumerGroup` methods of Kafka's
//! `GroupMetadataManager`.

use std::collections::BTreeSet;
use std::sync::Arc;

use milena_base::{ApiError, ErrorCode, Uuid};
use milena_protocol::consumer_group_member_metadata_value::{
    ClassicMemberMetadata, ClassicProtocol,
};
use milena_protocol::leave_group_request::MemberIdentity;
use milena_protocol::leave_group_response::MemberResponse;
use milena_protocol::{
    HeartbeatRequest, JoinGroupRequest, JoinGroupResponse, LeaveGroupRequest, LeaveGroupResponse,
    Str, SyncGroupRequest, SyncGroupResponse,
};

use crate::config::MigrationPolicy;
use crate::consumer::embedded::{self, Subscription};
use crate::consumer::group::ConsumerGroup;
use crate::consumer::heartbeat::{
    MemberChange, PendingGroupChange, log_if_fenced, resolve_dynamic_member, resolve_static_member,
};
use crate::consumer::member::{ConsumerMember, MemberState};
use crate::context::{ShardContext, Timer, record_rebalance, schedule_after};
use crate::join::{CONSUMER_PROTOCOL_TYPE, JoinAttempt, MEMBER_ID_REQUIRED_MIN_VERSION};
use crate::rebalances::{Cause, Participant};
use crate::shard::migrate::Downgrade;
use crate::shard::{GroupShard, PostWriteAction, Write};

impl GroupShard {
    pub(crate) fn classic_join(
        &mut self,
        attempt: &JoinAttempt<'_>,
        context: &mut ShardContext<'_>,
    ) -> Option<Write> {
        match self.decide_join(attempt, context) {
            Ok(write) => Some(write),
            Err((member_id, code)) => {
                attempt.reject(&member_id, code, context);
                None
            }
        }
    }

    /// An error includes the member id for the response.
    fn decide_join(
        &mut self,
        attempt: &JoinAttempt<'_>,
        context: &mut ShardContext<'_>,
    ) -> Result<Write, (Str, ErrorCode)> {
        let request = attempt.request;
        let instance_id = request.group_instance_id.as_ref();
        let is_new = request.member_id.is_empty();
        let to_error = |error: ApiError| (Str::EMPTY, error.code);
        if self.config.consumer.migration == MigrationPolicy::Disabled {
            return Err((Str::EMPTY, ErrorCode::InconsistentGroupProtocol));
        }
        let change = self.get_or_create_consumer_group(&request.group_id, false);
        let mut change = change.map_err(to_error)?;
        let member_id = if is_new {
            Str::from(Uuid::random(context.prng).to_string())
        } else {
            request.member_id.detached()
        };
        self.consumer_manager
            .check_group_size(&change.group, &member_id, instance_id)
            .map_err(to_error)?;
        if !supports_protocols(&change.group, request) {
            return Err((Str::EMPTY, ErrorCode::InconsistentGroupProtocol));
        }
        let has_member_or_instance_id = instance_id.is_some() || !is_new;
        if !has_member_or_instance_id
            && attempt.context.api_version >= MEMBER_ID_REQUIRED_MIN_VERSION
        {
            return Err((member_id, ErrorCode::MemberIdRequired));
        }
        let old = match instance_id {
            None => resolve_dynamic_member(&change.group, &member_id, true),
            Some(id) => resolve_static_member(&mut change, &member_id, id, is_new, true),
        };
        let old = old.map_err(to_error)?;
        log_if_fenced(&change.group, &old, attempt.context, context);
        self.add_classic_member(change, attempt, &old, context)
            .map_err(to_error)
    }

    fn add_classic_member(
        &mut self,
        mut change: PendingGroupChange,
        attempt: &JoinAttempt<'_>,
        old: &ConsumerMember,
        context: &mut ShardContext<'_>,
    ) -> Result<Write, ApiError> {
        let protocol = &attempt.request.protocols[0];
        let subscription = Subscription::read(&protocol.metadata, &*self.topics);
        let subscription = subscription.map_err(|_| ErrorCode::InconsistentGroupProtocol)?;
        let group = change.group.clone();
        let instance_id = attempt.request.group_instance_id.as_ref();
        let replaced = instance_id.and_then(|id| group.static_member(id)).cloned();
        let replaced = replaced
            .filter(|member| self.may_downgrade(&group, std::slice::from_ref(member), true));
        let owned = subscription.owned.clone();
        let member_change = MemberChange {
            old,
            new: updated_member(old, attempt, subscription),
            reported_partitions: Some(&owned),
        };
        let epoch_update =
            self.consumer_manager
                .record_member_change(&mut change, &member_change, context)?;
        if let Some(replaced) = replaced {
            // In the classic group's generation, the member's SyncGroup is answered with a request to rejoin.
            let new = member_change.new.with_epoch(group.epoch);
            let downgrade = Downgrade {
                group: &group,
                leaving: &[replaced],
                joining: Some(&new),
            };
            let write = self.downgrade(&downgrade, change.records, context)?;
            return Ok(write.respond(attempt.reply_handle, join_response(&new)));
        }
        let new = self.consumer_manager.assign_and_reconcile(
            &mut change,
            &member_change,
            &epoch_update,
            context,
        )?;
        context.cancel(&Timer::ClassicJoin(group.id.clone(), new.id.clone()));
        self.consumer_manager
            .schedule_member_session(&group, &new, context);
        let sync_timer = Timer::ClassicSync(group.id.clone(), new.id.clone());
        schedule_after(sync_timer, attempt.rebalance_timeout_ms(), context);
        let write = self.consumer_manager.build_write(change, attempt.context);
        let write = write.map_post_write_action(PostWriteAction::Consumer);
        Ok(write.respond(attempt.reply_handle, join_response(&new)))
    }

    pub(crate) fn classic_sync(
        &mut self,
        group: &ConsumerGroup,
        request: &SyncGroupRequest,
        context: &mut ShardContext<'_>,
    ) -> Result<SyncGroupResponse, ErrorCode> {
        let instance_id = request.group_instance_id.as_ref();
        let member = classic_member(group, &request.member_id, instance_id)?;
        if request.generation_id != member.epoch {
            return Err(ErrorCode::IllegalGeneration);
        }
        // A member that is revoking partitions has already joined, and rejoins when it is done.
        if self.is_behind_target(group, member, context)
            && member.state != MemberState::UnrevokedPartitions
        {
            schedule_join_timeout(group, member, context);
            return Err(ErrorCode::RebalanceInProgress);
        }
        let protocol = requested_protocol(member, request);
        let protocol = protocol.ok_or(ErrorCode::InconsistentGroupProtocol)?;
        let owned = embedded::owned_by_topic(&member.assigned);
        let assignment = embedded::write_assignment(owned, &protocol.metadata, &*self.topics);
        let assignment = assignment.map_err(|_| ErrorCode::UnknownServerError)?;
        context.cancel(&Timer::ClassicSync(group.id.clone(), member.id.clone()));
        self.consumer_manager
            .schedule_member_session(group, member, context);
        Ok(SyncGroupResponse {
            protocol_type: request.protocol_type.clone(),
            protocol_name: request.protocol_name.clone(),
            assignment,
            ..Default::default()
        })
    }

    pub(crate) fn classic_heartbeat(
        &mut self,
        group: &ConsumerGroup,
        request: &HeartbeatRequest,
        context: &mut ShardContext<'_>,
    ) -> ErrorCode {
        let instance_id = request.group_instance_id.as_ref();
        let member = match classic_member(group, &request.member_id, instance_id) {
            Ok(member) => member,
            Err(code) => return code,
        };
        if request.generation_id != member.epoch {
            return ErrorCode::IllegalGeneration;
        }
        self.consumer_manager
            .schedule_member_session(group, member, context);
        // Only a join refreshes the topics of a group whose members are all classic (KAFKA-21458).
        let has_changed_topics = group.classic_member_count == group.members.len()
            && self.consumer_manager.has_changed_topics(group, context.now);
        let must_rejoin = match member.state {
            _ if has_changed_topics || self.is_behind_target(group, member, context) => true,
            MemberState::UnrevokedPartitions => true,
            MemberState::UnreleasedPartitions => !has_unreleased_partitions(group, member),
            MemberState::Stable | MemberState::Unknown => false,
        };
        if !must_rejoin {
            return ErrorCode::None;
        }
        schedule_join_timeout(group, member, context);
        ErrorCode::RebalanceInProgress
    }

    /// Whether there is a newer target than the member has. If all members use the classic protocol, the next target is
    /// computed when one of them rejoins.
    fn is_behind_target(
        &self,
        group: &ConsumerGroup,
        member: &ConsumerMember,
        context: &ShardContext<'_>,
    ) -> bool {
        let all_classic = group.classic_member_count == group.members.len();
        let is_assignment_due = all_classic
            && group.epoch > group.assignment_epoch
            && self.consumer_manager.is_assignment_due(group, context);
        member.epoch < group.assignment_epoch || is_assignment_due
    }

    /// Handles LeaveGroup, which can remove members of either protocol. Administrators use it to remove static members.
    pub(crate) fn classic_leave(
        &mut self,
        group: &Arc<ConsumerGroup>,
        request: &LeaveGroupRequest,
        context: &mut ShardContext<'_>,
    ) -> (LeaveGroupResponse, Write) {
        let mut members = Vec::with_capacity(request.members.len());
        let mut leaving: Vec<Arc<ConsumerMember>> = Vec::new();
        let mut seen = BTreeSet::new();
        for identity in &request.members {
            let found = leaving_member(group, identity);
            members.push(MemberResponse {
                member_id: identity.member_id.clone(),
                group_instance_id: identity.group_instance_id.clone(),
                error_code: found.as_ref().err().map_or(0, |code| code.code()),
            });
            if let Ok(member) = found
                && seen.insert(&member.id)
            {
                let cause = if identity.member_id.is_empty() {
                    Cause::RemovedByAdmin
                } else {
                    Cause::Left
                };
                let participant = Participant {
                    reason: identity.reason.as_deref().unwrap_or_default(),
                    ..member.participant()
                };
                record_rebalance(&group.id, group.epoch + 1, participant, cause, context);
                leaving.push(member.clone());
            }
        }
        let response = LeaveGroupResponse {
            members,
            ..Default::default()
        };
        (response, self.fence_members(group, leaving, context))
    }
}

/// Whether a member with these protocols is compatible with the other classic members.
fn supports_protocols(group: &ConsumerGroup, request: &JoinGroupRequest) -> bool {
    let supported_by_all = |name: &Str| {
        group
            .classic_protocol_counts
            .get(name)
            .copied()
            .unwrap_or(0)
            == group.classic_member_count
    };
    request.protocol_type == CONSUMER_PROTOCOL_TYPE
        && request
            .protocols
            .iter()
            .any(|protocol| supported_by_all(&protocol.name))
}

fn updated_member(
    old: &ConsumerMember,
    attempt: &JoinAttempt<'_>,
    subscription: Subscription,
) -> ConsumerMember {
    let request = attempt.request;
    let protocols = request.protocols.iter().map(|protocol| ClassicProtocol {
        name: protocol.name.detached(),
        metadata: bytes::Bytes::copy_from_slice(&protocol.metadata),
    });
    let classic = ClassicMemberMetadata {
        session_timeout_ms: request.session_timeout_ms,
        supported_protocols: protocols.collect(),
    };
    let instance_id = request.group_instance_id.as_ref().map(Str::detached);
    ConsumerMember {
        instance_id: instance_id.or_else(|| old.instance_id.clone()),
        rack_id: subscription.rack_id.or_else(|| old.rack_id.clone()),
        rebalance_timeout_ms: match attempt.rebalance_timeout_ms() {
            -1 => old.rebalance_timeout_ms,
            timeout => timeout,
        },
        topics: if subscription.topics == *old.topics {
            old.topics.clone()
        } else {
            Arc::new(subscription.topics)
        },
        regex: Some(Str::EMPTY),
        client_id: attempt.context.client_id.detached(),
        client_host: attempt.context.host(),
        classic_metadata: Some(Arc::new(classic)),
        ..old.clone()
    }
}

/// The JoinGroup response. It names no leader, because the coordinator assigns.
fn join_response(member: &ConsumerMember) -> JoinGroupResponse {
    JoinGroupResponse {
        generation_id: member.epoch,
        protocol_type: Some(CONSUMER_PROTOCOL_TYPE.into()),
        protocol_name: first_protocol(member).map(|protocol| protocol.name.clone()),
        member_id: member.id.clone(),
        ..Default::default()
    }
}

fn first_protocol(member: &ConsumerMember) -> Option<&ClassicProtocol> {
    member
        .classic_metadata
        .as_ref()?
        .supported_protocols
        .first()
}

/// The protocol that a SyncGroup names. It need not be the member's first, if the group has changed its type since the
/// member's JoinGroup.
fn requested_protocol<'a>(
    member: &'a ConsumerMember,
    request: &SyncGroupRequest,
) -> Option<&'a ClassicProtocol> {
    let protocol_type = request.protocol_type.as_deref();
    if protocol_type.is_some_and(|it| it != CONSUMER_PROTOCOL_TYPE) {
        return None;
    }
    let mut protocols = member.classic_metadata.as_ref()?.supported_protocols.iter();
    protocols.find(|it| {
        request
            .protocol_name
            .as_ref()
            .is_none_or(|name| *name == it.name)
    })
}

fn classic_member<'a>(
    group: &'a ConsumerGroup,
    member_id: &Str,
    instance_id: Option<&Str>,
) -> Result<&'a Arc<ConsumerMember>, ErrorCode> {
    let member = match instance_id {
        None => group.member(member_id),
        Some(instance_id) => group.static_member(instance_id),
    };
    let member = member.ok_or(ErrorCode::UnknownMemberId)?;
    if member.id != *member_id {
        return Err(ErrorCode::FencedInstanceId);
    }
    if member.uses_classic_protocol() {
        Ok(member)
    } else {
        Err(ErrorCode::UnknownMemberId)
    }
}

fn leaving_member<'a>(
    group: &'a ConsumerGroup,
    identity: &MemberIdentity,
) -> Result<&'a Arc<ConsumerMember>, ErrorCode> {
    let Some(instance_id) = &identity.group_instance_id else {
        let member = group.member(&identity.member_id);
        return member.ok_or(ErrorCode::UnknownMemberId);
    };
    let member = group.static_member(instance_id);
    let member = member.ok_or(ErrorCode::UnknownMemberId)?;
    if identity.member_id.is_empty() || identity.member_id == member.id {
        Ok(member)
    } else {
        Err(ErrorCode::FencedInstanceId)
    }
}

/// Whether another member still owns part of this member's target.
fn has_unreleased_partitions(group: &ConsumerGroup, member: &ConsumerMember) -> bool {
    let target = group.target_assignment_of(&member.id, None);
    target.iter().any(|(&topic, partitions)| {
        let assigned = member.assigned.get(&topic);
        let missing = |p: &&i32| !assigned.is_some_and(|assigned| assigned.contains_key(p));
        let mut missing = partitions.iter().filter(missing);
        missing.any(|&partition| group.partition_epoch(topic, partition).is_some())
    })
}

/// A member that must rejoin has the rebalance timeout to do so.
fn schedule_join_timeout(
    group: &ConsumerGroup,
    member: &ConsumerMember,
    context: &mut ShardContext<'_>,
) {
    let timer = Timer::ClassicJoin(group.id.clone(), member.id.clone());
    if context.deadline(&timer).is_none() {
        schedule_after(timer, member.rebalance_timeout_ms, context);
    }
}
