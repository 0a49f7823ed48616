//! Moves one member a step towards the target assignment (Kafka's `CurrentAssignmentBuilder`). The member first revokes
//! the partitions outside its target, then receives those that are free. It moves to the target's epoch as soon as it
//! has nothing left to revoke; partitions that others still own follow later.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use milena_base::{ErrorCode, Uuid};

use crate::consumer::assignment::{OwnedPartitions, Partitions, ReportedPartitions, overlaps};
use crate::consumer::group::ConsumerGroup;
use crate::consumer::member::{ConsumerMember, MemberState};
use crate::topics::Topics;

pub(crate) struct Reconciler<'a> {
    pub(crate) group: &'a ConsumerGroup,
    pub(crate) topics: &'a dyn Topics,
    pub(crate) target_epoch: i32,
    pub(crate) target: &'a Partitions,
    pub(crate) subscription_changed: bool,
    /// The owned partitions that the member reports.
    pub(crate) reported_partitions: Option<&'a ReportedPartitions>,
}

impl Reconciler<'_> {
    /// Returns the member after the step, unchanged if there is nothing to do.
    ///
    /// # Errors
    /// Returns `FENCED_MEMBER_EPOCH` for a member in an unknown state, until it has released all partitions.
    pub(crate) fn step(&self, member: &ConsumerMember) -> Result<ConsumerMember, ErrorCode> {
        if !self.subscription_changed && member.is_reconciled_to(self.target_epoch) {
            return Ok(member.clone());
        }
        let is_waiting = match member.state {
            MemberState::Stable => member.epoch == self.target_epoch,
            MemberState::UnrevokedPartitions => {
                overlaps(self.reported_partitions, &member.pending_revocation)
            }
            MemberState::UnreleasedPartitions => false,
            MemberState::Unknown => {
                return if self.reported_partitions.is_some_and(<[_]>::is_empty) {
                    Ok(self.next_assignment(member, self.target_epoch))
                } else {
                    Err(ErrorCode::FencedMemberEpoch)
                };
            }
        };
        Ok(match is_waiting {
            false => self.next_assignment(member, member.epoch),
            true if self.subscription_changed => self.revoke_unsubscribed(member),
            true => member.clone(),
        })
    }

    /// The subscribed topics among those of the member's assignment and target. In a large group, these are far fewer
    /// than all its subscriptions.
    fn subscribed_topic_ids(&self, member: &ConsumerMember) -> BTreeSet<Uuid> {
        let names = self.group.subscribed_topics_of(member);
        let mut ids = BTreeSet::new();
        ids.extend(member.assigned.keys().chain(self.target.keys()));
        ids.retain(|id| {
            self.topics
                .name(*id)
                .is_some_and(|name| names.contains(&name))
        });
        ids
    }

    /// The target is unchanged, but partitions of unsubscribed topics are revoked immediately.
    fn revoke_unsubscribed(&self, member: &ConsumerMember) -> ConsumerMember {
        let subscribed = self.subscribed_topic_ids(member);
        let (retained, dropped): (OwnedPartitions, OwnedPartitions) = member
            .assigned
            .iter()
            .map(|(topic, partitions)| (*topic, partitions.clone()))
            .partition(|(topic, _)| subscribed.contains(topic));
        if dropped.is_empty() {
            return member.clone();
        }
        let mut pending = OwnedPartitions::clone(&member.pending_revocation);
        for (topic, partitions) in dropped {
            pending.entry(topic).or_default().extend(partitions);
        }
        let next = member.clone().with_epoch(member.epoch);
        if overlaps(self.reported_partitions, &pending) {
            ConsumerMember {
                state: MemberState::UnrevokedPartitions,
                assigned: Arc::new(retained),
                pending_revocation: Arc::new(pending),
                ..next
            }
        } else {
            ConsumerMember {
                assigned: Arc::new(retained),
                ..next
            }
        }
    }

    fn next_assignment(&self, member: &ConsumerMember, epoch: i32) -> ConsumerMember {
        let subscribed = self.subscribed_topic_ids(member);
        let empty = BTreeSet::new();
        let mut retained = OwnedPartitions::new();
        let mut revoked = OwnedPartitions::new();
        for (topic, partitions) in member.assigned.iter() {
            let target = self
                .target
                .get(topic)
                .filter(|_| subscribed.contains(topic));
            let target = target.unwrap_or(&empty);
            let (staying, revoking): (BTreeMap<i32, i32>, BTreeMap<i32, i32>) =
                partitions.iter().partition(|(p, _)| target.contains(p));
            insert_non_empty(&mut retained, *topic, staying);
            insert_non_empty(&mut revoked, *topic, revoking);
        }
        if !revoked.is_empty() && overlaps(self.reported_partitions, &revoked) {
            return ConsumerMember {
                state: MemberState::UnrevokedPartitions,
                assigned: Arc::new(retained),
                pending_revocation: Arc::new(revoked),
                ..member.clone().with_epoch(epoch)
            };
        }
        let has_unreleased = self.assign_released_partitions(member, &subscribed, &mut retained);
        ConsumerMember {
            state: if has_unreleased {
                MemberState::UnreleasedPartitions
            } else {
                MemberState::Stable
            },
            assigned: Arc::new(retained),
            pending_revocation: Arc::default(),
            ..member.clone().with_epoch(self.target_epoch)
        }
    }

    /// Adds the free partitions of the target. Returns whether other members still own some of it.
    fn assign_released_partitions(
        &self,
        member: &ConsumerMember,
        subscribed: &BTreeSet<Uuid>,
        retained: &mut OwnedPartitions,
    ) -> bool {
        let mut has_unreleased = false;
        let target = self
            .target
            .iter()
            .filter(|(topic, _)| subscribed.contains(topic));
        for (&topic, partitions) in target {
            let pending = member.pending_revocation.get(&topic);
            for &partition in partitions {
                let is_retained = retained
                    .get(&topic)
                    .is_some_and(|retained| retained.contains_key(&partition));
                if is_retained {
                    continue;
                }
                let has_owner = self.group.partition_epoch(topic, partition).is_some();
                let is_owned_by_member =
                    pending.is_some_and(|pending| pending.contains_key(&partition));
                if has_owner && !is_owned_by_member {
                    has_unreleased = true;
                } else {
                    let retained = retained.entry(topic).or_default();
                    retained.insert(partition, self.target_epoch);
                }
            }
        }
        has_unreleased
    }
}

fn insert_non_empty(owned: &mut OwnedPartitions, topic: Uuid, partitions: BTreeMap<i32, i32>) {
    if !partitions.is_empty() {
        owned.insert(topic, partitions);
    }
}
