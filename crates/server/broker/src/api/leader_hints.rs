//! Names the current leader in the response to a client that contacted another broker, so that the client can retry
//! without waiting for new metadata (KIP-951).

use std::collections::BTreeMap;

use milena_base::{ErrorCode, TopicIdPartition, Uuid};
use milena_protocol::{FetchResponse, ProduceResponse, Str, fetch_response, produce_response};

use super::Caller;
use crate::view::View;

const PRODUCE_VERSION_MIN: i16 = 10;
const FETCH_VERSION_MIN: i16 = 16;

pub(super) fn add_to_produce(view: &View, caller: &Caller, response: &mut ProduceResponse) {
    if caller.version() < PRODUCE_VERSION_MIN {
        return;
    }
    let mut leaders = Leaders::new(view, caller);
    for topic in &mut response.responses {
        for partition in &mut topic.partition_responses {
            if partition.error_code == ErrorCode::NotLeaderOrFollower.code()
                && let id = view.topic_id(&topic.name).unwrap_or(topic.topic_id)
                && let Some((leader_id, leader_epoch)) = leaders.find(id, partition.index)
            {
                partition.current_leader = produce_response::LeaderIdAndEpoch {
                    leader_id,
                    leader_epoch,
                };
            }
        }
    }
    let endpoint = |(node_id, (host, port, rack))| produce_response::NodeEndpoint {
        node_id,
        host,
        port,
        rack,
    };
    response.node_endpoints = leaders.endpoints.into_iter().map(endpoint).collect();
}

pub(super) fn add_to_fetch(view: &View, caller: &Caller, response: &mut FetchResponse) {
    if caller.version() < FETCH_VERSION_MIN {
        return;
    }
    let codes = [ErrorCode::NotLeaderOrFollower, ErrorCode::FencedLeaderEpoch].map(ErrorCode::code);
    let mut leaders = Leaders::new(view, caller);
    for topic in &mut response.responses {
        for partition in &mut topic.partitions {
            if codes.contains(&partition.error_code)
                && let Some((leader_id, leader_epoch)) =
                    leaders.find(topic.topic_id, partition.partition_index)
            {
                partition.current_leader = fetch_response::LeaderIdAndEpoch {
                    leader_id,
                    leader_epoch,
                };
            }
        }
    }
    let endpoint = |(node_id, (host, port, rack))| fetch_response::NodeEndpoint {
        node_id,
        host,
        port,
        rack,
    };
    response.node_endpoints = leaders.endpoints.into_iter().map(endpoint).collect();
}

/// The leaders that one response names.
struct Leaders<'a> {
    view: &'a View,
    caller: &'a Caller,
    /// The host, port and rack of each, as Metadata would return them to this client.
    endpoints: BTreeMap<i32, (Str, i32, Option<Str>)>,
}

impl<'a> Leaders<'a> {
    fn new(view: &'a View, caller: &'a Caller) -> Leaders<'a> {
        Leaders {
            view,
            caller,
            endpoints: BTreeMap::new(),
        }
    }

    /// The id and epoch of a partition's leader. Also collects its endpoint, if the client can reach it.
    fn find(&mut self, topic_id: Uuid, index: i32) -> Option<(i32, i32)> {
        let image = self.view.image();
        let partition = image.topics.partition(topic_id, index)?;
        let id = TopicIdPartition::new(topic_id, index);
        let (leader, epoch) = self.view.current_leader(id, partition);
        if let Some(broker) = image.cluster.broker(leader)
            && !broker.fenced
            && let Some((host, port)) = self.view.endpoint(broker, self.caller)
        {
            let endpoint = (host, port.into(), broker.rack.clone());
            self.endpoints.insert(broker.id.0, endpoint);
        }
        Some((leader.0, epoch))
    }
}
