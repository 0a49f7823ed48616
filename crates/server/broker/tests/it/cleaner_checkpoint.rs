//! Tests that the cleaner's checkpoint never covers records whose keys the cleaner has not read. A tombstone among them
//! would expire without removing the older values of its key.

use std::path::Path;

use milena_base::{Epoch, Offset, Timestamp};
use milena_broker::mailbox::{Action, HousekeepingTask};
use milena_broker::peers::PeerChannel;
use milena_disk::{SimDisk, read_all, replace};
use milena_protocol::fetch_response::{EpochEndOffset, FetchableTopicResponse, PartitionData};
use milena_protocol::{FetchResponse, Records};
use milena_records::{BatchBuilder, Codec, NewRecord};

use crate::delete_records::request;
use crate::keys::{
    LONG_SESSION_CONFIG, OTHER_BROKER, create_topic_on, fetch_response_bytes, register_other_broker,
};
use crate::memory::TOPIC;
use crate::power::{hosted, send, start};
use crate::test_node::TestNode;

const CHECKPOINT: &str = "/data/cleaner-offset-checkpoint";
const KEYS: &str = "log.cleanup.policy=compact,delete\nlog.roll.ms=1000\nlog.cleaner.backoff.ms=1000\n\
    log.cleaner.min.cleanable.ratio=0\n";

fn checkpoint_text(cleaned_to: i64) -> String {
    format!("0\n1\n{TOPIC} 0 {cleaned_to}\n")
}

fn read_checkpoint(disk: &SimDisk) -> String {
    let bytes = read_all(disk, Path::new(CHECKPOINT), 1000).unwrap();
    String::from_utf8(bytes.unwrap()).unwrap()
}

/// Appends 20 records, and leaves the cleaner time to clean all earlier ones.
fn append_segment(node: &mut TestNode) {
    crate::shards::produce(node, 0);
    node.advance_ms(2000);
}

#[test]
fn deleted_records_do_not_return_below_the_checkpoint() {
    for is_cleaned in [false, true] {
        let disk = SimDisk::new(1);
        let mut node = start(&disk, KEYS);
        create_topic_on(&mut node, TOPIC, 1, &[1]);
        (0..2).for_each(|_| append_segment(&mut node));
        // The checkpoint that the request asks for is still waiting when the process ends.
        node.holds = |action| {
            matches!(
                action,
                Action::Housekeeping(HousekeepingTask::LogStartRaised(_))
            )
        };
        send(&mut node, 2, &request(25, 0));
        node.advance_ms(2000);
        if is_cleaned {
            append_segment(&mut node);
        }

        // The process ends, and all that it has written stays.
        drop(node);
        let node = start(&disk, KEYS);
        let log = hosted(&node, TOPIC);
        let (log_start, cleaned_to) = if is_cleaned { (25, 40) } else { (0, 20) };
        assert_eq!(log.partition.offsets().log_start, Offset(log_start));
        assert_eq!(read_checkpoint(&disk), checkpoint_text(cleaned_to));
    }
}

/// A kill between a truncation and the write of the checkpoint leaves such an offset.
#[test]
fn an_offset_beyond_the_log_end_is_removed_before_the_next_append() {
    let disk = SimDisk::new(1);
    let mut node = start(&disk, KEYS);
    create_topic_on(&mut node, TOPIC, 1, &[1]);
    append_segment(&mut node);
    drop(node);
    replace(&disk, Path::new(CHECKPOINT), checkpoint_text(30).as_bytes()).unwrap();

    let mut node = start(&disk, &format!("{KEYS}log.cleaner.enable=false"));
    crate::shards::produce(&mut node, 0);
    assert_eq!(read_checkpoint(&disk), "0\n0\n");
}

/// Responds to the node's only fetch from its leader.
pub fn respond(node: &mut TestNode, data: PartitionData) {
    let response = fetch_response_bytes(&FetchResponse {
        responses: vec![FetchableTopicResponse {
            topic_id: hosted(node, TOPIC).partition.id.topic_id,
            partitions: vec![data],
            ..Default::default()
        }],
        ..Default::default()
    });
    let Some(Action::Call(call)) = node.held.pop_front() else {
        panic!("the node does not fetch");
    };
    node.post(call.complete(Ok(response)).into_action());
}

fn replicate_segment(node: &mut TestNode, offset: i64) {
    let key = offset.to_be_bytes();
    let mut builder = BatchBuilder::new(Codec::NONE)
        .base_offset(Offset(offset))
        .leader_epoch(Epoch(0));
    let record = NewRecord {
        timestamp: Timestamp(node.now.wall.0),
        key: Some(&key),
        value: Some(b"value"),
        ..Default::default()
    };
    builder.append(record).unwrap();
    let data = PartitionData {
        high_watermark: offset + 1,
        records: Some(Records::Bytes(builder.build().to_bytes())),
        ..Default::default()
    };
    respond(node, data);
    node.advance_ms(2000);
}

/// The node could restart after it has fetched the replacing records, and before the cleaner's next scan.
#[test]
fn a_truncation_lowers_the_checkpoint_before_the_next_fetch() {
    let disk = SimDisk::new(1);
    let mut node = start(&disk, &format!("{LONG_SESSION_CONFIG}{KEYS}"));
    node.holds = |action| matches!(action, Action::Call(call) if matches!(call.channel, PeerChannel::Fetch(_)));
    register_other_broker(&mut node, true);
    create_topic_on(&mut node, TOPIC, 1, &[OTHER_BROKER, 1]);
    node.advance_ms(1000);
    (0..4).for_each(|offset| replicate_segment(&mut node, offset));
    assert_eq!(read_checkpoint(&disk), checkpoint_text(3));

    let divergence = PartitionData {
        diverging_epoch: EpochEndOffset {
            epoch: 0,
            end_offset: 1,
        },
        ..Default::default()
    };
    respond(&mut node, divergence);
    assert_eq!(hosted(&node, TOPIC).partition.reader().log_end(), Offset(1));
    assert_eq!(read_checkpoint(&disk), checkpoint_text(1));
}
