//! Determines which partitions the members of a classic group own, when the group is upgraded.
//!
//! The last stored assignment is not enough. While a cooperative assignor moves a partition, the partition is in no
//! assignment, but its previous owner consumes it until it has rejoined. Such a partition is therefore pending
//! revocation at the member that has reported it in its last JoinGroup. If the assignments or the reports overlap, the
//! first member keeps the partition, and the other one loses it when it rejoins.

use std::collections::BTreeSet;
use std::sync::Arc;

use milena_base::Uuid;
use milena_protocol::consumer_group_member_metadata_value::{
    ClassicMemberMetadata, ClassicProtocol,
};

use crate::classic::{ClassicGroup, ClassicState, Member};
use crate::consumer::assignment::OwnedPartitions;
use crate::consumer::embedded::{self, EmbeddedProtocolError, Subscription};
use crate::consumer::member::{ConsumerMember, MemberState};
use crate::topics::Topics;

pub(super) struct ConvertedMembers {
    pub(super) members: Vec<ConsumerMember>,
    /// False only if the group is stable, and its assignment has every subscribed partition exactly once.
    pub(super) needs_new_target: bool,
}

pub(super) fn convert_members(
    classic: &ClassicGroup,
    topics: &dyn Topics,
) -> Result<ConvertedMembers, EmbeddedProtocolError> {
    let mut claims = Claims {
        topics,
        epoch: classic.generation,
        claimed: BTreeSet::new(),
        has_conflict: false,
    };
    let mut members = Vec::with_capacity(classic.members.len());
    let mut reports = Vec::with_capacity(classic.members.len());
    for member in classic.members.values() {
        let protocols = selected_protocol_first(classic, member);
        let protocol = protocols.first().ok_or(EmbeddedProtocolError::Malformed)?;
        let mut subscription = Subscription::read(&protocol.metadata, topics)?;
        reports.push(std::mem::take(&mut subscription.owned));
        let assigned = embedded::read_assignment(&member.assignment, topics)?;
        members.push(ConsumerMember {
            epoch: classic.generation,
            previous_epoch: classic.generation,
            assigned: claims.claim(assigned),
            ..to_consumer_member(member, protocols, subscription)
        });
    }
    let needs_new_target = classic.state != ClassicState::Stable
        || claims.has_conflict
        || !claims.cover_subscriptions(&members);

    for (member, report) in members.iter_mut().zip(reports) {
        let reported = report.into_iter().map(|it| (it.topic_id, it.partitions));
        member.pending_revocation = claims.claim(reported);
        if !member.pending_revocation.is_empty() {
            member.state = MemberState::UnrevokedPartitions;
        }
    }
    Ok(ConvertedMembers {
        members,
        needs_new_target,
    })
}

/// The partitions that have an owner so far.
struct Claims<'a> {
    topics: &'a dyn Topics,
    epoch: i32,
    claimed: BTreeSet<(Uuid, i32)>,
    /// Whether a partition was claimed twice.
    has_conflict: bool,
}

impl Claims<'_> {
    /// Takes the partitions that exist and have no owner yet. A recreated topic may have fewer than its predecessor.
    fn claim(
        &mut self,
        topics: impl IntoIterator<Item = (Uuid, impl IntoIterator<Item = i32>)>,
    ) -> Arc<OwnedPartitions> {
        let mut owned = OwnedPartitions::new();
        for (topic, partitions) in topics {
            let name = self.topics.name(topic);
            let count = name.and_then(|name| self.topics.partitions(&name));
            let existing = 0..count.unwrap_or(0);
            for partition in partitions.into_iter().filter(|it| existing.contains(it)) {
                if self.claimed.insert((topic, partition)) {
                    owned
                        .entry(topic)
                        .or_default()
                        .insert(partition, self.epoch);
                } else {
                    self.has_conflict = true;
                }
            }
        }
        Arc::new(owned)
    }

    /// Whether every partition of the members' topics has an owner.
    fn cover_subscriptions(&self, members: &[ConsumerMember]) -> bool {
        let names = BTreeSet::from_iter(members.iter().flat_map(|it| it.topics.iter()));
        names.into_iter().all(|name| {
            let topic = self.topics.id(name).zip(self.topics.partitions(name));
            topic.is_none_or(|(id, count)| (0..count).all(|it| self.claimed.contains(&(id, it))))
        })
    }
}

/// A consumer group uses the first protocol of each classic member. The member's next SyncGroup names the one that the
/// classic group has selected. During a rebalance, a member need not support that one (KAFKA-21467).
fn selected_protocol_first(classic: &ClassicGroup, member: &Member) -> Vec<ClassicProtocol> {
    let mut protocols = Vec::from_iter(member.protocols.iter().map(|it| ClassicProtocol {
        name: it.name.clone(),
        metadata: it.metadata.clone(),
    }));
    protocols.sort_by_key(|it| Some(&it.name) != classic.protocol_name.as_ref());
    protocols
}

fn to_consumer_member(
    member: &Member,
    supported_protocols: Vec<ClassicProtocol>,
    subscription: Subscription,
) -> ConsumerMember {
    let metadata = ClassicMemberMetadata {
        session_timeout_ms: member.session_timeout_ms,
        supported_protocols,
    };
    ConsumerMember {
        instance_id: member.instance_id.clone(),
        rack_id: subscription.rack_id,
        rebalance_timeout_ms: member.rebalance_timeout_ms,
        client_id: member.client_id.clone(),
        client_host: member.client_host.clone(),
        topics: Arc::new(subscription.topics),
        classic_metadata: Some(Arc::new(metadata)),
        ..ConsumerMember::new(member.id.clone())
    }
}
