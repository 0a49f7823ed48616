//! The other tests and the simulator rely on `check_invariants` to notice an impossible partition.

use milena_base::Uuid;
use milena_metadata::MetadataVersion;
use milena_protocol::{PartitionRecord, TopicRecord};

use super::harness::{Harness, bootstrap};

#[test]
#[should_panic(expected = "leader not in sync")]
fn a_leader_outside_the_isr_is_noticed() {
    let topic_id = Uuid::from_parts(7, 7);
    let name = "t".into();
    let partition = PartitionRecord {
        partition_id: 0,
        topic_id,
        replicas: vec![1, 2],
        isr: vec![1],
        leader: 2,
        ..PartitionRecord::default()
    };
    let mut records = bootstrap(MetadataVersion::LATEST_PRODUCTION);
    records.push((TopicRecord { name, topic_id }.into(), 0));
    records.push((partition.into(), 0));
    Harness::beginning_with(records, "", 1).elect();
}
