//! Reassignments that another controller left with a replica that is both added and removed.

use std::time::Duration;

use milena_base::Uuid;
use milena_metadata::MetadataVersion;
use milena_protocol::{PartitionRecord, Str, TopicRecord};

use super::harness::{Harness, bootstrap};

#[test]
fn a_new_controller_completes_stored_rollbacks() {
    let topic_id = Uuid::from_parts(7, 7);
    let mut records = bootstrap(MetadataVersion::LATEST_PRODUCTION);
    let name = Str::from_static("t");
    records.push((TopicRecord { name, topic_id }.into(), 0));
    // More than one step completes.
    let count = 1001;
    let offline = count;
    for partition_id in 0..=offline {
        let partition = PartitionRecord {
            partition_id,
            topic_id,
            replicas: vec![1, 2],
            leader: if partition_id == offline { -1 } else { 1 },
            isr: vec![1],
            adding_replicas: vec![2],
            removing_replicas: vec![2],
            ..PartitionRecord::default()
        };
        records.push((partition.into(), 0));
    }
    let mut harness = Harness::beginning_with(records, "", 1);
    harness.elect();
    harness.controller.on_resigned(None);
    harness.elect();
    harness.advance(Duration::from_secs(1));
    for index in 0..count {
        let partition = harness.controller.image().topics.partition(topic_id, index);
        let partition = partition.unwrap();
        assert!(!partition.is_reassigning());
        assert_eq!(partition.replicas.len(), 1);
        assert_eq!(partition.replicas[0].0, 1);
    }
    // Without a leader, the other replica may have the longest log.
    let topics = &harness.controller.image().topics;
    assert!(
        topics
            .partition(topic_id, offline)
            .unwrap()
            .is_reassigning()
    );
}
