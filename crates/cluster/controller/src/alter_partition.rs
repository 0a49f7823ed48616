//! AlterPartition, with which a partition's leader changes its in-sync replicas (ISR).
//!
//! Only the leader sees which followers keep up, but the controller elects the next leader from the ISR. So the leader
//! proposes each change, and the controller stores it.
//!
//! A proposal may be outdated when it arrives, which three counters reveal. The *leader epoch* rises with each new
//! leader, and the *partition epoch* with any change of the partition. From version 3 on, each member also has its
//! *broker epoch*, which changes when the broker restarts, possibly without the records that the leader saw it fetch
//! (KIP-903).

use milena_base::{ApiError, BrokerId, ErrorCode, Plant, TopicIdPartition, Uuid, planted, reached};
use milena_metadata::{LeaderRecoveryState, NO_LEADER_CHANGE, Partition};
use milena_protocol::alter_partition_request::{BrokerState, PartitionData as RequestPartition};
use milena_protocol::alter_partition_response::{PartitionData, TopicData};
use milena_protocol::{AlterPartitionRequest, AlterPartitionResponse};

use crate::decision::{Decision, RecordList};
use crate::partition_change::ElectionKind;
use crate::{Controller, RequestContext};

impl Controller {
    pub(crate) fn alter_partition(
        &self,
        request: &AlterPartitionRequest,
        ctx: &RequestContext,
    ) -> Result<Decision, ApiError> {
        if request.topics.is_empty() {
            return Ok(Decision::response(AlterPartitionResponse::default()));
        }
        let broker = BrokerId(request.broker_id);
        self.check_broker_epoch(broker, request.broker_epoch)?;

        let mut records = RecordList::default();
        let mut topics = Vec::new();
        for topic in &request.topics {
            let mut partitions = Vec::new();
            for requested in &topic.partitions {
                let isr = new_isr(requested, ctx.version);
                let id = topic.topic_id;
                let result = self.alter_isr(broker, id, requested, &isr, &mut records);
                partitions.push(result.unwrap_or_else(|code| PartitionData {
                    partition_index: requested.partition_index,
                    error_code: code.code(),
                    ..PartitionData::default()
                }));
            }
            topics.push(TopicData {
                topic_id: topic.topic_id,
                partitions,
            });
        }

        let response = AlterPartitionResponse {
            topics,
            ..AlterPartitionResponse::default()
        };
        Ok(Decision::records(records).with_response(response))
    }

    fn alter_isr(
        &self,
        broker: BrokerId,
        topic_id: Uuid,
        requested: &RequestPartition,
        isr: &[BrokerState],
        records: &mut RecordList,
    ) -> Result<PartitionData, ErrorCode> {
        let topic = self.state.topic(topic_id);
        let topic = topic.ok_or(ErrorCode::UnknownTopicId)?;
        let key = TopicIdPartition::new(topic_id, requested.partition_index);
        let partition = self.state.partition(key);
        let partition = partition.ok_or(ErrorCode::UnknownTopicOrPartition)?;

        let recovery = self.check_alter(broker, partition, requested, isr)?;
        let ids: Vec<BrokerId> = isr.iter().map(|state| BrokerId(state.broker_id)).collect();
        // An impaired broker is *demoted* (`demotions.rs`). It stays out of an ISR that has enough other members,
        // because every write with `acks=all` would wait for it.
        if self.adds_demoted(key, partition, &ids) {
            reached("a demoted broker is kept out of the ISR");
            return Err(ErrorCode::IneligibleReplica);
        }

        let unclean_enabled = self.unclean_enabled(&topic.name);
        let change = self.change(key, partition, |change| {
            if unclean_enabled {
                change.election = ElectionKind::Unclean;
            }
            change.isr = ids;
            change.recovery = recovery;
        });
        let Some((record, version)) = change else {
            return Ok(partition_response(requested.partition_index, partition));
        };

        let after = partition
            .merge(&record)
            .expect("a change that was decided for this partition fits it");

        // Replicas outside the ISR are eligible only because the leader commits nothing while the ISR is below
        // `min.insync.replicas`. A leader that still has a lower minimum would commit with the new ISR.
        let relies_on_minimum = after.isr != partition.isr && after.remembers_eligible_replicas();
        if relies_on_minimum && !self.knows_minimum(broker, topic_id) {
            return Err(ErrorCode::OperationNotAttempted);
        }

        // The new ISR can cause an election, for example by completing a reassignment that removes the leader. The
        // change is stored, and the error notifies the sender that it no longer leads.
        let new_leader = record.leader != broker.0 && record.leader != NO_LEADER_CHANGE;
        records.push(record, version);
        if new_leader {
            return Err(ErrorCode::NewLeaderElected);
        }
        Ok(partition_response(requested.partition_index, &after))
    }

    /// Validates a proposal, and returns the leader recovery state that it requests. If the leader knows later epochs
    /// than this controller, the controller has been replaced, and NOT_CONTROLLER makes the leader look for the new
    /// one.
    fn check_alter(
        &self,
        broker: BrokerId,
        partition: &Partition,
        requested: &RequestPartition,
        isr: &[BrokerState],
    ) -> Result<LeaderRecoveryState, ErrorCode> {
        if requested.leader_epoch > partition.leader_epoch
            || requested.partition_epoch > partition.partition_epoch
        {
            reached("a leader knows later epochs than the controller");
            return Err(ErrorCode::NotController);
        }
        if requested.leader_epoch < partition.leader_epoch {
            return Err(ErrorCode::FencedLeaderEpoch);
        }
        if broker != partition.leader {
            return Err(ErrorCode::InvalidRequest);
        }
        if requested.partition_epoch < partition.partition_epoch && !planted(Plant::StaleIsrChange)
        {
            return Err(ErrorCode::InvalidUpdateVersion);
        }

        let ids: Vec<BrokerId> = isr.iter().map(|state| BrokerId(state.broker_id)).collect();
        if !is_isr_of(&partition.replicas, &ids) || !ids.contains(&partition.leader) {
            return Err(ErrorCode::InvalidRequest);
        }

        // A leader is *recovering* after an unclean election, in which it may have lacked committed records. It is the
        // only member of the ISR until it reports that it has recovered, and cannot return to that state itself
        // (KIP-704).
        let recovery = LeaderRecoveryState::from_value(requested.leader_recovery_state)
            .ok_or(ErrorCode::InvalidRequest)?;
        if recovery == LeaderRecoveryState::Recovering {
            let was_recovered = partition.leader_recovery_state == LeaderRecoveryState::Recovered;
            if ids.len() > 1 || was_recovered {
                return Err(ErrorCode::InvalidRequest);
            }
        }

        if isr.iter().any(|state| !self.is_eligible(state)) {
            reached("a replica that is fenced or was restarted is kept out of the ISR");
            return Err(ErrorCode::IneligibleReplica);
        }

        // A failed log directory changes neither the broker's epoch nor its fencing, so the leader may still propose
        // the replica for a fetch from before the failure.
        let mut added = ids.iter().filter(|id| !partition.isr.contains(id));
        if added.any(|id| !self.state.has_online_replica(partition, *id)) {
            return Err(ErrorCode::IneligibleReplica);
        }
        Ok(recovery)
    }

    /// Whether a leader has applied every change of a topic's `min.insync.replicas`.
    fn knows_minimum(&self, leader: BrokerId, topic: Uuid) -> bool {
        let changed_at = self.state.min_isr_changed_at(topic);
        // A broker is unfenced only after it has read its registration.
        let registered_at = self.state.registered_at.get(&leader);
        registered_at.is_some_and(|offset| *offset > changed_at.0)
            || self.heartbeats.has_applied(leader, changed_at)
    }

    /// A broker can join the ISR only if it is active, and still in the broker epoch of its last fetch.
    ///
    /// The epoch is −1 if the leader did not send one, as before version 3. It is then not checked.
    fn is_eligible(&self, state: &BrokerState) -> bool {
        let broker = self.state.broker(BrokerId(state.broker_id));
        broker.is_some_and(|b| {
            (b.is_active() || planted(Plant::Kip841))
                && (state.broker_epoch == -1 || state.broker_epoch == b.epoch)
        })
    }
}

fn new_isr(requested: &RequestPartition, version: i16) -> Vec<BrokerState> {
    if version >= 3 {
        return requested.new_isr_with_epochs.clone();
    }
    let state = |id: &i32| BrokerState {
        broker_id: *id,
        ..BrokerState::default()
    };
    requested.new_isr.iter().map(state).collect()
}

fn is_isr_of(replicas: &[BrokerId], isr: &[BrokerId]) -> bool {
    let mut sorted = isr.to_vec();
    sorted.sort_unstable();
    let distinct = sorted.windows(2).all(|pair| pair[0] != pair[1]);
    distinct && sorted.iter().all(|r| r.0 >= 0 && replicas.contains(r))
}

fn partition_response(partition_index: i32, partition: &Partition) -> PartitionData {
    PartitionData {
        partition_index,
        error_code: ErrorCode::None.code(),
        leader_id: partition.leader.0,
        leader_epoch: partition.leader_epoch,
        isr: BrokerId::to_wire(&partition.isr),
        leader_recovery_state: partition.leader_recovery_state.value(),
        partition_epoch: partition.partition_epoch,
    }
}
