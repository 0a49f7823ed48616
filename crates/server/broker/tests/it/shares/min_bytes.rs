//! The cost of a share fetch that waits for `min_bytes`.

use std::sync::Arc;

use milena_disk::{Op, SimDisk};

use super::*;

#[test]
fn a_waiting_share_fetch_reads_nothing_until_it_has_min_bytes() {
    const BATCHES: i64 = 30;
    let disk = Arc::new(SimDisk::new(1));
    let config = "share.coordinator.state.topic.replication.factor=1\nshare.coordinator.state.topic.min.isr=1\n\
                  share.coordinator.state.topic.num.partitions=1\n";
    let mut node = TestNode::start_on(disk.clone(), "/data".as_ref(), config);
    let topic = create_topic(&mut node, "jobs", &[]);
    init_group(&mut node, topic, &[]);
    let mut member = Member::connect(&mut node, "member", topic);
    assert_eq!(member.fetch(&mut node, &[], 100), []);

    produce(&mut node, "jobs", 1);
    let request = ShareFetchRequest {
        min_bytes: BATCHES as i32 * fetch_bytes(&mut node, "jobs").len() as i32,
        ..member.request(&[], 100)
    };
    let sequence = node.send(member.connection, 1, &request);
    let reads = disk.calls(Op::Read);
    for _ in 1..BATCHES {
        assert!(node.response_bytes(member.connection, sequence).is_none());
        assert_eq!(disk.calls(Op::Read), reads);
        produce(&mut node, "jobs", 1);
    }

    let response = node.response::<ShareFetchRequest>(member.connection, sequence, 1);
    let acquired = acquired_ranges(&Member::partition_data(&response.unwrap()));
    assert_eq!(acquired, [(0, BATCHES - 1, 1)]);
}
