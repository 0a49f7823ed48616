//! Sends clients on if a peer reports that other brokers lead this broker's partitions (`view/demotions.rs`).

use milena_base::{BrokerId, Epoch, Instant, Now, TopicIdPartition, reached};
use milena_protocol::DescribeClusterResponse;
use tracing::info;

use crate::broker::Broker;
use crate::events::coordinators::LogEvent;
use crate::events::reply::Outbox;
use crate::view::demotions::MovedLeaders;
use crate::view::topics;
use crate::waiting::parked::{Parked, ParkedSlot};

/// Completes the requests that wait for these partitions. That may read other logs, so it runs on the thread of expired
/// requests instead of the one that sends heartbeats.
struct WakeReplaced(Vec<TopicIdPartition>);

impl Parked for WakeReplaced {
    fn try_complete(&self, slot: &ParkedSlot<'_>, out: &mut Outbox) {
        if slot.expired && slot.unpark() {
            self.0.iter().for_each(|id| slot.waiting.wake(*id, out));
        }
    }
}

/// Rechecks all parked requests, so that consumers that read from this follower return to their leaders.
pub(super) fn wake_all_requests(broker: &Broker, now: Instant, out: &mut Outbox) {
    let ids = broker.partitions.all_open().into_iter().map(|(id, _)| id);
    broker
        .waiting
        .park(WakeReplaced(ids.collect()), None, Vec::new(), now, out);
}

pub(super) fn adopt_moved_leaders(
    broker: &Broker,
    response: &DescribeClusterResponse,
    now: Now,
    out: &mut Outbox,
) {
    let view = &broker.view;
    if response.metadata_offset <= view.known_leaders_offset() {
        return;
    }
    let image = view.image();
    let mut lost = Vec::new();
    let mut moved = MovedLeaders {
        offset: response.metadata_offset,
        leaders: Default::default(),
    };
    for current in &response.moved_leaders {
        let id = TopicIdPartition::new(current.topic_id, current.partition_index);
        let topic = image.topics.get(id.topic_id);
        let Some((topic, published)) = topic.zip(image.topics.partition(id.topic_id, id.partition))
        else {
            continue;
        };
        if current.leader_epoch <= published.leader_epoch {
            continue;
        }
        if current.leader_id < 0 && published.isr == [view.node()] {
            // No replica can take over, so the clients that still reach this broker lose nothing by staying.
            continue;
        }
        moved
            .leaders
            .insert(id, (BrokerId(current.leader_id), current.leader_epoch));
        if view.current_leader(id, published).0 == view.node() {
            lost.push(id);
            let shard = id.partition;
            let epoch = Some(Epoch(current.leader_epoch));
            let resigned = LogEvent::Resigned { shard, epoch };
            out.actions
                .extend(topics::coordinator_action(&topic.name, resigned));
        }
    }
    let was_left_behind = view.is_left_behind();
    view.set_moved_leaders(moved);
    if !was_left_behind {
        wake_all_requests(broker, now.mono, out);
    }
    if !lost.is_empty() {
        reached("a broker learns from a peer that it was replaced");
        info!(
            partitions = lost.len(),
            "a peer with newer metadata reports that other brokers lead partitions of this one; redirecting their clients"
        );
        broker
            .waiting
            .park(WakeReplaced(lost), None, Vec::new(), now.mono, out);
    }
}
