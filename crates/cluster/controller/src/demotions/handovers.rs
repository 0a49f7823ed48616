//! Lets a demoted leader keep each partition until its successor has all acknowledged records.
//!
//! With `acks=1`, a leader acknowledges records that only it has, and a leader change truncates those. A broker that has
//! reported its own disk can be reached, so the controller *requests* its partitions in the heartbeat responses. The
//! broker then acknowledges only replicated records. Once its followers have the earlier ones too, it *releases* the
//! partition in a heartbeat. A partition that is never released stays, as it would without a demotion.
//!
//! A heartbeat can be delayed, so a release names the partition epoch, and repeats an offset from the response. The
//! broker keeps its promise until its metadata has reached that offset and no longer demotes it.

use std::collections::BTreeMap;

use milena_base::{BrokerId, Instant, Offset, TopicIdPartition};
use milena_health::DemotionMode;
use milena_metadata::Partition;
use milena_protocol::broker_heartbeat_response::RequestedPartition;
use milena_protocol::{BrokerHeartbeatRequest, BrokerHeartbeatResponse};

use super::should_not_lead;
use crate::Controller;

/// The state for one enforced demotion.
#[derive(Clone, Debug, Default)]
pub(super) struct Handovers {
    /// The last metadata offset at the first request.
    since: Option<Offset>,
    /// The partition epoch of each release.
    released: BTreeMap<TopicIdPartition, i32>,
}

impl Controller {
    /// Whether the demoted broker leads this partition, and must not be replaced for that reason yet.
    pub(crate) fn awaits_handover(&self, key: TopicIdPartition, partition: &Partition) -> bool {
        let demotions = &self.demotions;
        let demotion = demotions.stored.enforced();
        demotion.is_some_and(|it| it.broker == partition.leader)
            && demotions.mode != DemotionMode::Act
            && demotions.handovers.released.get(&key) != Some(&partition.partition_epoch)
    }

    /// Records the releases in a heartbeat, and adds the partitions that are still awaited to its response.
    pub(crate) fn exchange_handovers(
        &mut self,
        request: &BrokerHeartbeatRequest,
        response: &mut BrokerHeartbeatResponse,
    ) {
        let broker = BrokerId(request.broker_id);
        let demotion = self.demotions.stored.enforced();
        let Some(demotion) = demotion.filter(|it| it.broker == broker) else {
            return;
        };

        let handovers = &mut self.demotions.handovers;
        let since = *handovers.since.get_or_insert(self.state.next_offset - 1);
        if request.handover_offset >= since.0 && !request.released_partitions.is_empty() {
            let released = request.released_partitions.iter();
            handovers.released = released
                .map(|it| {
                    (
                        TopicIdPartition::new(it.topic_id, it.partition_index),
                        it.partition_epoch,
                    )
                })
                .collect();
            self.timers.review_demotions_at(Instant::ZERO);
        }

        let requested = self.state.index.with_leader(broker).filter_map(|key| {
            let partition = self.state.partition(key)?;
            let is_awaited = partition.isr.len() > 1
                && self.awaits_handover(key, partition)
                && should_not_lead(demotion, partition, self.isr_floor(key));
            is_awaited.then_some(RequestedPartition {
                topic_id: key.topic_id,
                partition_index: key.partition,
                partition_epoch: partition.partition_epoch,
            })
        });
        response.requested_partitions = requested.collect();
        response.handover_offset = since.0;
    }
}
