//! Lets each of three nodes lead each partition once. A leader needs memory for its clients, such as for their fetch
//! sessions, and the allocator keeps it afterwards. A node that had not led yet would later seem to leak.

use std::thread;
use std::time::Duration;

use milena_protocol::alter_partition_reassignments_request::{
    ReassignablePartition, ReassignableTopic,
};
use milena_protocol::{AlterPartitionReassignmentsRequest, ElectLeadersRequest, Str};

use super::workloads::FEED;
use super::{archive, stream, table};
use crate::cluster::until;
use crate::replication::cluster::Client;

const TOPICS: [&str; 6] = [
    FEED,
    stream::TOPIC,
    archive::TOPIC,
    table::TOPIC,
    "__consumer_offsets",
    "__transaction_state",
];
const TURNS: u32 = 3;

/// Ends with the original assignment.
pub fn rotate_leaders(client: &Client, duration: Duration) {
    let mut assignment = Vec::new();
    for topic in TOPICS {
        let (partitions, _) = until("a topic's partitions", || client.topic(topic));
        let partitions = partitions.into_iter();
        assignment.extend(partitions.map(|it| (topic, it.partition_index, it.replica_nodes)));
    }
    for _ in 0..TURNS {
        for (topic, partition, replicas) in &mut assignment {
            replicas.rotate_left(1);
            elect_first(client, topic, *partition, replicas);
        }
        thread::sleep(duration / TURNS);
    }
}

/// Stores this order of a partition's replicas, and waits until the first one leads.
fn elect_first(client: &Client, topic: &str, partition: i32, replicas: &[i32]) {
    let reassignment = AlterPartitionReassignmentsRequest {
        topics: vec![ReassignableTopic {
            name: Str::copy(topic),
            partitions: vec![ReassignablePartition {
                partition_index: partition,
                replicas: Some(replicas.to_vec()),
            }],
        }],
        ..Default::default()
    };
    let preferred_elections = ElectLeadersRequest {
        topic_partitions: None,
        ..Default::default()
    };
    until("the first replica leads", || {
        client.call(&reassignment, 0)?;
        client.call(&preferred_elections, 2)?;
        let (leader, _) = client.leader(topic, partition)?;
        (leader == replicas[0]).then_some(())
    });
}
