//! The last stable offset of a partition after a restart.

use std::path::Path;
use std::sync::Arc;

use milena_base::{
    BrokerId, Epoch, Now, Offset, Timestamp, TopicIdPartition, TopicPartition, Uuid,
};
use milena_disk::SimDisk;
use milena_log::{AppendOrigin, Log, LogOptions, OpenHints};
use milena_records::{ControlType, ValidBatch, marker_batch};
use milena_replica::fetcher::FetchPosition;
use milena_replica::{Assignment, Divergence, Partition};

use crate::durable::assignment;
use crate::machine::{partition_on, records};

const START: i64 = 1_000_000;

fn sole_replica() -> Assignment {
    Assignment {
        leader: BrokerId(1),
        leader_epoch: Epoch(0),
        partition_epoch: 0,
        replicas: vec![BrokerId(1)],
        isr: vec![BrokerId(1)],
        recovering: false,
    }
}

fn now() -> Now {
    Now::from_millis(0, START)
}

fn commit(producer_id: i64) -> ValidBatch {
    marker_batch(ControlType::Commit, producer_id, 0, 0, Timestamp(0)).unwrap()
}

#[test]
fn ended_transactions_do_not_hold_back_the_last_stable_offset_after_a_crash() {
    let disk = SimDisk::new(2);
    let partition = partition_on(&disk, LogOptions::default());
    partition.lead(&sole_replica(), now());
    let append = |batch, origin| {
        let result = partition.append_as_leader(batch, true, origin, now());
        result.unwrap().end
    };
    for producer in [1, 2] {
        let batch = records(2, START)
            .producer(producer, 0, 0)
            .transactional(true);
        append(batch.build(), AppendOrigin::Client);
    }
    append(commit(1), AppendOrigin::Coordinator);
    assert_eq!(partition.last_stable(), Offset(2));
    let end = append(commit(2), AppendOrigin::Coordinator);
    assert_eq!(partition.last_stable(), end);
    drop(partition);
    // The checkpoint file may have had any of these high watermarks.
    for high_watermark in 0..=end.0 {
        let name = TopicPartition::new("t", 0);
        let port = Arc::new(disk.clone());
        let hints = OpenHints {
            clean: false,
            ..OpenHints::NEW
        };
        let options = LogOptions::default();
        let dir = Path::new("/t-0");
        let (log, _) = Log::open(port, dir, name.clone(), options, hints, now()).unwrap();
        let id = TopicIdPartition::new(Uuid([7; 16]), 0);
        let local_id = BrokerId(1);
        let partition = Partition::new(id, name, local_id, log, Offset(high_watermark));
        partition.lead(&sole_replica(), now());
        assert_eq!(partition.high_watermark(), end);
        assert_eq!(partition.last_stable(), end, "from {high_watermark}");
    }
    println!("opened at {} high watermarks", end.0 + 1);
}

#[test]
fn a_follower_keeps_no_transaction_whose_marker_a_later_leader_may_have_deleted() {
    let zero = Offset::ZERO;
    let end = Offset(2);
    for (epoch, high_watermark, stays_open) in [(2, zero, false), (2, end, true), (1, zero, true)] {
        let partition = partition_on(&SimDisk::new(1), LogOptions::default());
        partition.follow(&assignment(2, 1));
        let mut batch = records(2, START)
            .producer(7, 0, 0)
            .transactional(true)
            .build();
        batch.stamp(zero, Epoch(1), None);
        partition
            .append_as_follower(Epoch(1), zero, &[batch], high_watermark, zero, now())
            .unwrap();

        partition.follow(&assignment(2, epoch));
        let mut batch = records(1, START).build();
        batch.stamp(end, Epoch(epoch), None);
        partition
            .append_as_follower(Epoch(epoch), end, &[batch], end + 1, end, now())
            .unwrap();
        assert_eq!(partition.high_watermark(), end + 1);
        assert_eq!(partition.last_stable() == end, stays_open);
    }
}

#[test]
fn a_follower_removes_unverified_records_that_a_later_leader_has_deleted() {
    let zero = Offset::ZERO;
    let end = Offset(2);
    let partition = partition_on(&SimDisk::new(1), LogOptions::default());
    partition.follow(&assignment(2, 1));
    let mut batch = records(2, START).build();
    batch.stamp(zero, Epoch(1), None);
    partition
        .append_as_follower(Epoch(1), zero, &[batch], zero, zero, now())
        .unwrap();

    partition.follow(&assignment(2, 2));
    partition
        .append_as_follower(Epoch(2), end, &[], end, end, now())
        .unwrap();
    assert_eq!(partition.reader().size_bytes(), 0);
    assert_eq!(partition.offsets().log_start, end);
}

/// The follower may be elected next. It must then neither serve an uncommitted record nor use an offset again.
#[test]
fn a_truncation_to_the_log_start_of_the_leader_keeps_only_committed_records() {
    for (leader_log_start, expected_start) in [(1, 0), (2, 2)] {
        let partition = partition_on(&SimDisk::new(1), LogOptions::default());
        partition.follow(&assignment(2, 1));
        for offset in (0..3).map(Offset) {
            let mut batch = records(1, START).build();
            batch.stamp(offset, Epoch(1), None);
            partition
                .append_as_follower(Epoch(1), offset, &[batch], Offset(1), Offset::ZERO, now())
                .unwrap();
        }

        partition.follow(&assignment(2, 2));
        let position = FetchPosition::from_log(&partition.reader(), Epoch(2));
        let divergence = Divergence {
            epoch: Epoch(1),
            end_offset: Offset(2),
        };
        let truncation = partition
            .truncate_to_divergence(position, divergence, Offset(leader_log_start), now())
            .unwrap();
        assert_eq!(truncation.log_end, Offset(2));
        assert_eq!(partition.offsets().log_start, Offset(expected_start));
        assert_eq!(partition.offsets().high_watermark, Offset(leader_log_start));
    }
}
