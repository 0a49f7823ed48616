//! Moves the replicas of a partition to other brokers (KIP-455).
//!
//! An old replica may be removed only after the new ones have copied its records. So the partition temporarily has
//! both, and the metadata lists which are being added and removed. For example, a move from brokers 1 and 2 to 1 and 3:
//!
//! | Event | Replicas | Adding | Removing | In sync (ISR) |
//! |---|---|---|---|---|
//! | The reassignment starts | 1, 3, 2 | 3 | 2 | 1, 2 |
//! | The leader adds broker 3 to the ISR | 1, 3 | | | 1, 3 |
//!
//! The controller copies nothing: a new replica fetches like any follower, and every change of a partition with a
//! leader checks whether the reassignment is [`complete`]. A *cancellation* drops the added replicas. A *rollback* is a
//! second reassignment that removes a replica which the first one is still adding.
//!
//! Neither a completion nor a cancellation may drop a replica that the partition needs for `min.insync.replicas`
//! ([`keeps_minimum`]). The former waits, and the latter is refused.

use std::collections::BTreeSet;

use milena_base::{ApiError, BrokerId, ErrorCode, Instant, TopicIdPartition, Uuid};
use milena_metadata::Partition;
use milena_protocol::alter_partition_reassignments_request::ReassignablePartition;
use milena_protocol::alter_partition_reassignments_response::{
    ReassignablePartitionResponse, ReassignableTopicResponse,
};
use milena_protocol::list_partition_reassignments_response::{
    OngoingPartitionReassignment, OngoingTopicReassignment,
};
use milena_protocol::{
    AlterPartitionReassignmentsRequest, AlterPartitionReassignmentsResponse,
    ListPartitionReassignmentsRequest, ListPartitionReassignmentsResponse, MetadataRecord,
    PartitionChangeRecord,
};

use crate::Controller;
use crate::configs::MIN_INSYNC_REPLICAS;
use crate::decision::{Decision, RecordList};
use crate::error_text::{MessageLimit, error_fields, shortened};
use crate::partition_change::ElectionKind;

/// The number of reassignments that one step completes.
const COMPLETIONS_MAX: usize = 1000;

/// The replicas after a reassignment, if it is complete. All added replicas have to be in sync. If fewer
/// replicas are added than removed, all remaining ones have to be in sync, too. After a rollback, a replica is both added
/// and removed. Apache Kafka waits for it forever.
pub(crate) fn complete(
    removing: &[BrokerId],
    adding: &[BrokerId],
    replicas: &[BrokerId],
    isr: &[BrokerId],
) -> Option<Vec<BrokerId>> {
    if removing.is_empty() && adding.is_empty() {
        return None;
    }

    let staying = |ids: &[BrokerId]| -> Vec<BrokerId> {
        ids.iter()
            .copied()
            .filter(|r| !removing.contains(r))
            .collect()
    };
    let new_isr = staying(isr);
    let new_replicas = staying(replicas);
    if !removing.is_empty() && (new_isr.is_empty() || new_replicas.is_empty()) {
        return None;
    }

    let in_sync = |ids: &[BrokerId]| ids.iter().all(|r| new_isr.contains(r));
    if !in_sync(&staying(adding)) || (adding.len() < removing.len() && !in_sync(&new_replicas)) {
        return None;
    }
    Some(new_replicas)
}

/// Whether only `staying` can remain of a partition's replicas, without taking the ISR or the copies of all committed
/// records below the minimum. `isr` is the ISR after the current change.
pub(crate) fn keeps_minimum(
    partition: &Partition,
    isr: &[BrokerId],
    staying: &[BrokerId],
    min_isr: usize,
) -> bool {
    let suffice = |replicas: &[BrokerId]| {
        let kept = replicas.iter().filter(|id| staying.contains(id)).count();
        kept == replicas.len() || kept >= min_isr.min(staying.len())
    };
    let lists = [
        isr,
        &partition.isr,
        &partition.elr,
        &partition.last_known_elr,
    ];
    let mut complete = partition.replicas.clone();
    complete.retain(|id| lists.iter().any(|list| list.contains(id)));
    suffice(isr) && suffice(&complete)
}

/// Whether a reassignment has copied all that it adds, so that only [`keeps_minimum`] can delay it.
pub(crate) fn has_caught_up(partition: &Partition) -> bool {
    let removing = &partition.removing_replicas;
    let adding = &partition.adding_replicas;
    partition.has_leader()
        && complete(removing, adding, &partition.replicas, &partition.isr).is_some()
}

/// The number of replicas that a partition has once its reassignment, if any, is complete.
pub(crate) fn replication_factor(partition: &Partition) -> usize {
    without(&partition.replicas, &partition.removing_replicas).len()
}

fn without(ids: &[BrokerId], others: &[BrokerId]) -> Vec<BrokerId> {
    let ids: BTreeSet<BrokerId> = ids.iter().copied().collect();
    ids.into_iter().filter(|r| !others.contains(r)).collect()
}

impl Controller {
    pub(crate) fn alter_reassignments(
        &self,
        request: &AlterPartitionReassignmentsRequest,
    ) -> Decision {
        let allow_change = request.allow_replication_factor_change;
        let mut records = RecordList::default();
        let mut responses = Vec::new();
        let mut messages = MessageLimit::default();
        let mut changed = BTreeSet::new();
        let check = self.policy_check();
        for topic in &request.topics {
            let mut partitions = Vec::new();
            for target in &topic.partitions {
                let result = check
                    .reassignment(&topic.name, target)
                    .map_err(ApiError::from)
                    .and_then(|()| self.alter_reassignment(&topic.name, target, allow_change));
                let result = result.and_then(|change| {
                    if let Some((change, version)) = change {
                        // Both records would be computed from the old state, and could leave a leader that is no replica.
                        if !changed.insert((change.topic_id, change.partition_id)) {
                            let text = "The request has already changed this partition.";
                            return Err(ApiError::new(ErrorCode::InvalidRequest, text));
                        }
                        records.push(change, version);
                    }
                    Ok(())
                });
                let (error_code, error_message) = error_fields(&result);
                partitions.push(ReassignablePartitionResponse {
                    partition_index: target.partition_index,
                    error_code,
                    error_message: messages.admit(error_message),
                });
            }
            responses.push(ReassignableTopicResponse {
                name: topic.name.clone(),
                partitions,
            });
        }

        let response = AlterPartitionReassignmentsResponse {
            allow_replication_factor_change: allow_change,
            error_message: None,
            responses,
            ..AlterPartitionReassignmentsResponse::default()
        };
        Decision::records(records).with_response(response).atomic()
    }

    fn alter_reassignment(
        &self,
        topic: &str,
        target: &ReassignablePartition,
        allow_change: bool,
    ) -> Result<Option<(PartitionChangeRecord, i16)>, ApiError> {
        let unknown = |text| ApiError::new(ErrorCode::UnknownTopicOrPartition, text);
        let id = self.state.image.topics.id(topic);
        let id = id.ok_or_else(|| {
            unknown(format!(
                "Unable to find a topic named {}.",
                shortened(topic)
            ))
        })?;
        let index = target.partition_index;
        let partition = self.state.image.topics.partition(id, index);
        let partition = partition
            .ok_or_else(|| unknown(format!("Unable to find partition {topic}:{index}.")))?;

        match &target.replicas {
            None => self.cancel_reassignment(topic, id, index, partition),
            Some(replicas) => {
                let replicas = BrokerId::from_wire(replicas);
                self.start_reassignment(id, index, partition, &replicas, allow_change)
            }
        }
    }

    fn cancel_reassignment(
        &self,
        topic: &str,
        id: Uuid,
        index: i32,
        partition: &Partition,
    ) -> Result<Option<(PartitionChangeRecord, i16)>, ApiError> {
        if !partition.is_reassigning() {
            return Err(ApiError::from(ErrorCode::NoReassignmentInProgress));
        }

        let original = |ids: &[BrokerId]| -> Vec<BrokerId> {
            let adding = &partition.adding_replicas;
            ids.iter()
                .copied()
                .filter(|r| !adding.contains(r))
                .collect()
        };
        let replicas = original(&partition.replicas);
        let mut isr = original(&partition.isr);

        let invalid = |text: String| ApiError::new(ErrorCode::InvalidReplicaAssignment, text);
        let unclean_enabled = self.unclean_enabled(topic);
        // No original replica is in sync, so returning to them can lose committed records. The topic must allow that.
        // The same holds without a leader: the last one may have crashed, and an added replica may have kept more.
        let drops_candidate = !partition.has_leader() && !partition.adding_replicas.is_empty();
        if isr.is_empty() || drops_candidate {
            let first = replicas.first().ok_or_else(|| {
                invalid("Invalid replica assignment: addingReplicas contains all replicas.".into())
            })?;
            if !unclean_enabled {
                return Err(invalid(format!(
                    "Unable to revert partition assignment for {topic}:{index} because it would \
                     require an unclean leader election."
                )));
            }
            if isr.is_empty() {
                isr.push(*first);
            }
        }

        let min_isr = self
            .state
            .topic(id)
            .map_or(1, |it| self.effective_min_isr(it, index));
        if !unclean_enabled && !keeps_minimum(partition, &partition.isr, &replicas, min_isr) {
            return Err(invalid(format!(
                "Cancelling would leave {topic}:{index} below min.insync.replicas. First let its original replicas \
                 catch up, or lower that value."
            )));
        }

        let key = TopicIdPartition::new(id, index);
        let record = self.change(key, partition, |change| {
            if unclean_enabled {
                change.election = ElectionKind::Unclean;
            }
            change.isr = isr;
            change.replicas = replicas;
            change.removing.clear();
            change.adding.clear();
        });
        Ok(record)
    }

    fn start_reassignment(
        &self,
        id: Uuid,
        index: i32,
        partition: &Partition,
        target: &[BrokerId],
        allow_change: bool,
    ) -> Result<Option<(PartitionChangeRecord, i16)>, ApiError> {
        self.check_manual_assignment(target, None)?;
        let current = replication_factor(partition);
        if !allow_change && current != target.len() {
            let text = format!(
                "The replication factor is changed from {current} to {}",
                target.len()
            );
            return Err(ApiError::new(ErrorCode::InvalidReplicationFactor, text));
        }

        let dropped = self.abandoned_replicas(id, index, partition, target);
        let removing = without(&without(&partition.replicas, target), &dropped);
        let replicas = Vec::from_iter(target.iter().chain(&removing).copied());
        // What a replaced reassignment has added is no original replica, and may still be catching up.
        let original = without(&partition.replicas, &partition.adding_replicas);
        let adding = without(&replicas, &original);
        let key = TopicIdPartition::new(id, index);
        let record = self.change(key, partition, |change| {
            change.isr = without(&partition.isr, &dropped);
            change.replicas = replicas;
            change.removing = removing;
            change.adding = adding;
        });
        Ok(record)
    }

    /// The replicas that a replaced reassignment has added, and that can go at once, as in a cancellation. Apache Kafka's
    /// controller never completes a reassignment that both adds and removes a replica.
    fn abandoned_replicas(
        &self,
        id: Uuid,
        index: i32,
        partition: &Partition,
        target: &[BrokerId],
    ) -> Vec<BrokerId> {
        let mut abandoned = without(&partition.adding_replicas, target);
        abandoned.retain(|replica| *replica != partition.leader);
        let staying = without(&partition.replicas, &abandoned);
        let topic = self.state.topic(id);
        let min_isr = topic.map_or(1, |it| self.effective_min_isr(it, index));
        let is_safe = keeps_minimum(partition, &partition.isr, &staying, min_isr);
        abandoned.retain(|_| partition.has_leader() && is_safe);
        abandoned
    }

    pub(crate) fn schedule_completions_after(&mut self, record: &MetadataRecord) {
        if matches!(record, MetadataRecord::Config(it) if it.name == MIN_INSYNC_REPLICAS)
            && self.state.index.reassigning().next().is_some()
        {
            self.timers.complete_reassignments_at(Instant::ZERO);
        }
    }

    /// Completes the reassignments that no change of their partition will: those that have waited for a lower minimum
    /// ISR, and the rollbacks that an older controller or Apache Kafka's left. Returns whether there may be more.
    pub(crate) fn complete_reassignments(&self) -> (RecordList, bool) {
        let mut records = RecordList::default();
        let changes = self.state.index.reassigning().filter_map(|id| {
            let partition = self.state.partition(id)?;
            has_caught_up(partition).then(|| self.change(id, partition, |_| {}))?
        });
        for (change, version) in changes.take(COMPLETIONS_MAX) {
            records.push(change, version);
        }
        let has_more = records.len() == COMPLETIONS_MAX;
        (records, has_more)
    }

    /// The ids of the partitions that a request names. Unknown topics are omitted.
    pub(crate) fn partition_ids<'a>(
        &self,
        topics: impl Iterator<Item = (&'a str, &'a [i32])>,
    ) -> BTreeSet<TopicIdPartition> {
        let mut ids = BTreeSet::new();
        for (name, indexes) in topics {
            if let Some(id) = self.state.image.topics.id(name) {
                ids.extend(
                    indexes
                        .iter()
                        .map(|&index| TopicIdPartition::new(id, index)),
                );
            }
        }
        ids
    }

    pub(crate) fn list_reassignments(
        &self,
        request: &ListPartitionReassignmentsRequest,
    ) -> Decision {
        let named = request.topics.iter().flatten();
        let named =
            self.partition_ids(named.map(|topic| (&*topic.name, &topic.partition_indexes[..])));

        let mut topics: Vec<OngoingTopicReassignment> = Vec::new();
        for key in self.state.index.reassigning() {
            let (Some(topic), Some(p)) =
                (self.state.topic(key.topic_id), self.state.partition(key))
            else {
                continue;
            };
            if request.topics.is_some() && !named.contains(&key) {
                continue;
            }

            if topics.last().is_none_or(|last| last.name != topic.name) {
                topics.push(OngoingTopicReassignment {
                    name: topic.name.clone(),
                    partitions: Vec::new(),
                });
            }
            let last = topics.last_mut().expect("one was just pushed");
            last.partitions.push(OngoingPartitionReassignment {
                partition_index: key.partition,
                replicas: BrokerId::to_wire(&p.replicas),
                adding_replicas: BrokerId::to_wire(&p.adding_replicas),
                removing_replicas: BrokerId::to_wire(&p.removing_replicas),
            });
        }

        Decision::response(ListPartitionReassignmentsResponse {
            error_message: None,
            topics,
            ..ListPartitionReassignmentsResponse::default()
        })
    }
}

#[cfg(test)]
mod tests {
    use milena_base::BrokerId;

    fn complete(
        removing: &[i32],
        adding: &[i32],
        replicas: &[i32],
        isr: &[i32],
    ) -> Option<Vec<i32>> {
        let [removing, adding, replicas, isr] =
            [removing, adding, replicas, isr].map(BrokerId::from_wire);
        let replicas = super::complete(&removing, &adding, &replicas, &isr)?;
        Some(BrokerId::to_wire(&replicas))
    }

    #[test]
    fn a_reassignment_is_complete_when_the_added_replicas_are_in_sync() {
        let all = [3, 4, 1, 2];
        assert_eq!(complete(&[1, 2], &[3, 4], &all, &[1, 2, 3]), None);
        let done = complete(&[1, 2], &[3, 4], &all, &[1, 2, 4, 3]).unwrap();
        assert_eq!(done, [3, 4]);
        assert_eq!(complete(&[2, 3], &[], &[1, 2, 3], &[2, 3]), None);
        let done = complete(&[2, 3], &[], &[1, 2, 3], &[1, 2]).unwrap();
        assert_eq!(done, [1]);
        assert_eq!(complete(&[], &[], &[1], &[1]), None);
    }

    #[test]
    fn a_rollback_does_not_wait_for_the_replica_that_it_removes() {
        let done = complete(&[4], &[4], &[1, 2, 3, 4], &[1, 2]).unwrap();
        assert_eq!(done, [1, 2, 3]);
        assert_eq!(complete(&[2], &[2], &[1, 2], &[2]), None);
        assert_eq!(complete(&[1, 3], &[2, 3], &[2, 1, 3], &[1, 3]), None);
    }
}
