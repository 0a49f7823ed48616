//! Hands over the partitions of a broker that is demoted for its disk, without losing an acknowledged record.
//!
//! The controller requests each partition in a heartbeat response (`demotions/handovers.rs` in `controller`). From then
//! on, this broker holds the partition's `acks=1` responses until the records are replicated. Once the followers also
//! have those that it acknowledged earlier, it *releases* the partition in its heartbeats.
//!
//! The controller may act on a release at any later time, so its hold has no timeout. It ends with the partition epoch,
//! or with the demotion. Both follow any change of the leader in the metadata log.

use std::collections::BTreeMap;
use std::time::Duration;

use milena_base::{Instant, TopicIdPartition, reached};
use milena_metadata::Demotions;
use milena_protocol::broker_heartbeat_request::ReleasedPartition;
use milena_protocol::{BrokerHeartbeatRequest, BrokerHeartbeatResponse};

use crate::broker::Broker;

/// The longest hold before a release. The followers may be at fault too, and producers must not wait for them.
const CATCH_UP_MAX: Duration = Duration::from_secs(4);
const BACKOFF: Duration = Duration::from_secs(10);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum State {
    CatchingUp { until: Instant },
    BackingOff { until: Instant },
    Released,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Handover {
    partition_epoch: i32,
    state: State,
}

pub(super) struct Handovers {
    broker: Broker,
    partitions: BTreeMap<TopicIdPartition, Handover>,
    /// The highest offset at which a controller has called this broker demoted.
    demoted_at: i64,
}

impl Handovers {
    pub fn new(broker: Broker) -> Handovers {
        Handovers {
            broker,
            partitions: BTreeMap::new(),
            demoted_at: -1,
        }
    }

    pub fn on_heartbeat_response(&mut self, response: &BrokerHeartbeatResponse, now: Instant) {
        self.demoted_at = self.demoted_at.max(response.handover_offset);
        for requested in &response.requested_partitions {
            let id = TopicIdPartition::new(requested.topic_id, requested.partition_index);
            let partition_epoch = requested.partition_epoch;
            let known = self.partitions.get(&id);
            if known.is_none_or(|it| it.partition_epoch < partition_epoch) {
                let state = State::CatchingUp {
                    until: now + CATCH_UP_MAX,
                };
                self.partitions.insert(
                    id,
                    Handover {
                        partition_epoch,
                        state,
                    },
                );
            }
        }
        if !response.requested_partitions.is_empty() {
            self.publish();
        }
    }

    /// Returns whether it has released a further partition.
    pub fn review(&mut self, now: Instant) -> bool {
        if self.partitions.is_empty() {
            return false;
        }
        let image = self.broker.view.image();
        let is_demoted = self.is_demoted();
        let mut has_released = false;
        self.partitions.retain(|id, handover| {
            let published = image.topics.partition(id.topic_id, id.partition);
            if !is_demoted
                || published.is_none_or(|it| it.partition_epoch > handover.partition_epoch)
            {
                return false;
            }
            let hosted = self.broker.partitions.hosted_if_open(*id);
            match handover.state {
                State::CatchingUp { .. }
                    if hosted.is_some_and(|it| it.has_replicated_acknowledged()) =>
                {
                    reached("a demoted leader releases a partition");
                    handover.state = State::Released;
                    has_released = true;
                }
                State::CatchingUp { until } if until <= now => {
                    handover.state = State::BackingOff {
                        until: now + BACKOFF,
                    };
                }
                State::BackingOff { until } => return now < until,
                State::CatchingUp { .. } | State::Released => {}
            }
            true
        });
        self.publish();
        has_released
    }

    pub fn add_releases(&self, request: &mut BrokerHeartbeatRequest) {
        let released = self
            .partitions
            .iter()
            .filter(|(_, it)| it.state == State::Released);
        request.released_partitions = released
            .map(|(id, handover)| ReleasedPartition {
                topic_id: id.topic_id,
                partition_index: id.partition,
                partition_epoch: handover.partition_epoch,
            })
            .collect();
        if !request.released_partitions.is_empty() {
            request.handover_offset = self.demoted_at;
        }
    }

    /// The metadata log may be on the bad disk, and then lags behind the responses. Apache Kafka's controller would
    /// never end a demotion.
    fn is_demoted(&self) -> bool {
        let view = &self.broker.view;
        let image = view.image();
        let stored = Demotions::read(&image.configs);
        let is_stored = stored.enforced().is_some_and(|it| it.broker == view.node());
        image.provenance.offset.0 < self.demoted_at || is_stored && view.demotions().is_some()
    }

    fn publish(&self) {
        let held = self
            .partitions
            .iter()
            .filter(|(_, it)| !matches!(it.state, State::BackingOff { .. }));
        let held = held.map(|(id, handover)| (*id, handover.partition_epoch));
        self.broker.view.set_handovers(held.collect());
    }
}
