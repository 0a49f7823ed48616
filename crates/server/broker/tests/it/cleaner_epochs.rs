//! Tests that a follower learns where a leader epoch began and where the log ends, even if compaction has removed the
//! batches there.

use milena_base::Offset;
use milena_broker::mailbox::Action;
use milena_broker::peers::PeerChannel;
use milena_disk::SimDisk;
use milena_protocol::FetchRequest;
use milena_records::closing_marker;

use crate::cleaner_checkpoint::respond;
use crate::keys::{LONG_SESSION_CONFIG, OTHER_BROKER, create_topic_on, register_other_broker};
use crate::memory::TOPIC;
use crate::power::{follower_fetch, hosted, produce, send, start};
use crate::test_node::TestNode;

const KEYS: &str = "log.cleanup.policy=compact\nlog.roll.ms=1\nlog.cleaner.backoff.ms=500\n\
    log.cleaner.min.cleanable.ratio=0\n";

fn start_leader() -> TestNode {
    let mut leader = start(&SimDisk::new(1), KEYS);
    register_other_broker(&mut leader, false);
    create_topic_on(&mut leader, TOPIC, 1, &[1, OTHER_BROKER]);
    leader
}

/// A follower whose first fetch awaits its response.
fn start_follower() -> TestNode {
    let mut follower = start(&SimDisk::new(2), &format!("{LONG_SESSION_CONFIG}{KEYS}"));
    follower.holds = |action| matches!(action, Action::Call(call) if matches!(call.channel, PeerChannel::Fetch(_)));
    register_other_broker(&mut follower, true);
    create_topic_on(&mut follower, TOPIC, 1, &[OTHER_BROKER, 1]);
    follower.advance_ms(1000);
    follower
}

#[test]
fn only_a_follower_gets_the_epochs_of_a_compacted_log() {
    let mut leader = start_leader();
    for _ in 0..3 {
        produce(&mut leader, "key", Some(b"value"));
        leader.advance_ms(1500);
    }
    let original = hosted(&leader, TOPIC).partition.reader().clone();
    let slice = original.read(Offset::ZERO, 1, Offset::MAX, true).unwrap();
    assert_eq!(slice.first_offset, Offset(1));

    let mut fetch = |replica_id| {
        let request = FetchRequest {
            replica_id,
            ..follower_fetch(0)
        };
        let mut response = send(&mut leader, 12, &request);
        response.responses[0].partitions.remove(0)
    };
    assert_eq!(fetch(-1).epoch_starts, []);

    let mut follower = start_follower();
    respond(&mut follower, fetch(OTHER_BROKER));
    let copied = hosted(&follower, TOPIC).partition.reader().epochs();
    assert_eq!(copied, original.epochs());
}

#[test]
fn a_follower_reaches_the_end_of_a_log_that_was_truncated_into_a_gap() {
    let mut leader = start_leader();
    produce(&mut leader, "key", Some(b"value"));
    let now = leader.now;
    let original = hosted(&leader, TOPIC);
    let epoch = original.partition.role().leader_epoch;
    original.partition.with_log(|log| {
        let mut after_gap = closing_marker(Offset(9));
        after_gap.stamp(Offset(9), epoch, None);
        log.append_as_follower(&[after_gap], now).unwrap();
        log.truncate_to(Offset(5), now).unwrap();
    });

    let mut follower = start_follower();
    let copy = hosted(&follower, TOPIC);
    let log_ends = [0, 1].map(|offset| {
        let mut response = send(&mut leader, 12, &follower_fetch(offset));
        respond(&mut follower, response.responses[0].partitions.remove(0));
        copy.partition.offsets().log_end
    });
    assert_eq!(log_ends, [Offset(1), Offset(5)]);
}
