//! The batches that an idempotent producer has in flight when an earlier one is rejected.

use std::io::ErrorKind;

use milena_base::{BrokerId, Epoch, ErrorCode, Now};
use milena_disk::{Op, SimDisk};
use milena_log::{AppendOrigin, LogOptions};
use milena_replica::{AppendFailure, Assignment, Partition};

use crate::durable::sync;
use crate::machine::{partition_on, records};

const FULL: Result<i64, ErrorCode> = Err(ErrorCode::KafkaStorageError);

fn leader_partition(disk: &SimDisk, options: LogOptions) -> Partition {
    let partition = partition_on(disk, options);
    elect(&partition, Epoch(0), 0);
    partition
}

pub fn elect(partition: &Partition, leader_epoch: Epoch, seconds: u64) {
    let assignment = Assignment {
        leader: BrokerId(1),
        leader_epoch,
        partition_epoch: leader_epoch.0,
        replicas: vec![BrokerId(1), BrokerId(2)],
        isr: vec![BrokerId(1)],
        recovering: false,
    };
    partition.lead(&assignment, Now::from_millis(seconds * 1000, 0));
}

/// Appends two records at a time in seconds, and returns the offset of the first.
fn send(partition: &Partition, epoch: i16, sequence: i32, seconds: u64) -> Result<i64, ErrorCode> {
    let batch = records(2, 1_000).producer(7, epoch, sequence).build();
    let now = Now::from_millis(seconds * 1000, 1_000);
    match partition.append_as_leader(batch, true, AppendOrigin::Client, now) {
        Ok(appended) => Ok(appended.first.0),
        Err(AppendFailure::Rejected(code, _)) => Err(code),
        Err(AppendFailure::Fault(_)) => FULL,
    }
}

#[test]
fn no_batch_overtakes_one_that_did_not_fit() {
    let disk = SimDisk::new(1);
    let partition = leader_partition(&disk, LogOptions::default());
    // The log has no state of the producer in the first round.
    for first in [0, 4] {
        disk.fail(Op::Write, ".log", ErrorKind::StorageFull, 1);
        assert_eq!(send(&partition, 0, first, 0), FULL);
        assert_eq!(send(&partition, 0, first + 2, 0), FULL);
        assert_eq!(send(&partition, 0, first, 1), Ok(first.into()));
        assert_eq!(send(&partition, 0, first + 2, 1), Ok(i64::from(first) + 2));
    }
}

#[test]
fn no_batch_overtakes_one_that_lacked_replicas() {
    let partition = leader_partition(&SimDisk::new(1), LogOptions::default());
    partition.set_min_insync(2);
    assert_eq!(send(&partition, 0, 0, 0), Err(ErrorCode::NotEnoughReplicas));
    partition.set_min_insync(1);
    assert_eq!(send(&partition, 0, 2, 0), Err(ErrorCode::NotEnoughReplicas));
    assert_eq!(send(&partition, 0, 0, 0), Ok(0));
}

#[test]
fn an_empty_log_waits_for_the_oldest_batch_of_a_producer() {
    let retriable = Err(ErrorCode::NotLeaderOrFollower);
    // The first batch has gone to another broker.
    let partition = leader_partition(&SimDisk::new(1), LogOptions::default());
    assert_eq!(send(&partition, 0, 2, 0), retriable);
    assert_eq!(send(&partition, 0, 4, 0), retriable);
    for sequence in [0, 2, 4] {
        assert_eq!(send(&partition, 0, sequence, 1), Ok(sequence.into()));
    }

    // The topic was recreated.
    let partition = leader_partition(&SimDisk::new(1), LogOptions::default());
    assert_eq!(send(&partition, 0, 50, 0), retriable);
    assert_eq!(send(&partition, 0, 52, 0), retriable);
    assert_eq!(send(&partition, 0, 50, 1), Ok(0));
    assert_eq!(send(&partition, 0, 52, 1), Ok(2));
}

#[test]
fn a_new_leader_waits_for_the_oldest_batch_of_an_unknown_producer() {
    let new_leader = || {
        let partition = leader_partition(&SimDisk::new(1), LogOptions::default());
        let (batch, now) = (records(2, 1_000).build(), Now::from_millis(0, 1_000));
        let appended = partition.append_as_leader(batch, true, AppendOrigin::Client, now);
        assert!(appended.is_ok());
        elect(&partition, Epoch(2), 100);
        partition
    };
    let partition = new_leader();
    assert_eq!(
        send(&partition, 0, 2, 100),
        Err(ErrorCode::NotLeaderOrFollower)
    );
    assert_eq!(send(&partition, 0, 0, 100), Ok(2));
    assert_eq!(send(&partition, 0, 2, 100), Ok(4));

    // A request to the previous leader can remain unanswered for long.
    let partition = new_leader();
    assert_eq!(
        send(&partition, 0, 2, 200),
        Err(ErrorCode::NotLeaderOrFollower)
    );
    assert_eq!(send(&partition, 0, 2, 300), Ok(2), "its state has expired");
}

#[test]
fn a_gap_is_retriable_only_just_after_a_leader_change() {
    let partition = leader_partition(&SimDisk::new(1), LogOptions::default());
    let out_of_order = Err(ErrorCode::OutOfOrderSequenceNumber);
    let retriable = Err(ErrorCode::NotLeaderOrFollower);
    assert_eq!(send(&partition, 0, 10, 0), retriable);
    assert_eq!(send(&partition, 0, 10, 0), Ok(0));
    assert_eq!(send(&partition, 0, 14, 0), out_of_order, "the first leader");
    elect(&partition, Epoch(2), 100);
    assert_eq!(send(&partition, 0, 14, 100), retriable);
    assert_eq!(send(&partition, 0, 10, 100), Ok(0), "a duplicate");
    assert_eq!(send(&partition, 0, 4, 100), out_of_order, "not a gap");
    assert_eq!(send(&partition, 1, 1, 100), retriable, "a new epoch");
    assert_eq!(send(&partition, 0, 12, 100), Ok(2));
    assert_eq!(send(&partition, 0, 15, 104), retriable);
    assert_eq!(send(&partition, 0, 15, 105), out_of_order);
    elect(&partition, Epoch(4), 200);
    assert_eq!(send(&partition, 1, 0, 200), Ok(4));
    assert_eq!(
        send(&partition, 0, 20, 200),
        Err(ErrorCode::InvalidProducerEpoch)
    );
}

#[test]
fn an_abandoned_batch_does_not_block_its_producer() {
    let disk = SimDisk::new(1);
    let partition = leader_partition(&disk, LogOptions::default());
    assert_eq!(send(&partition, 0, 0, 0), Ok(0));
    disk.fail(Op::Write, ".log", ErrorKind::StorageFull, 2);
    assert_eq!(send(&partition, 0, 2, 0), FULL);
    assert_eq!(send(&partition, 0, 0, 0), Ok(0), "a duplicate");
    let out_of_order = Err(ErrorCode::OutOfOrderSequenceNumber);
    assert_eq!(send(&partition, 0, 4, 30), out_of_order);
    assert_eq!(send(&partition, 1, 0, 30), FULL);
    assert_eq!(send(&partition, 2, 0, 30), Ok(2));
    assert_eq!(send(&partition, 2, 2, 30), Ok(4));
}

#[test]
fn an_appended_batch_is_acknowledged_without_space_for_its_indexes_and_epochs() {
    let disk = SimDisk::new(1);
    let options = LogOptions {
        flush_messages: 1,
        index_interval_bytes: 1,
        ..LogOptions::default()
    };
    let partition = leader_partition(&disk, options);
    for file in ["index", "leader-epoch-checkpoint"] {
        disk.fail(Op::Write, file, ErrorKind::StorageFull, u32::MAX);
    }
    for sequence in [0, 2, 4] {
        assert_eq!(send(&partition, 0, sequence, 0), Ok(sequence.into()));
        sync(&partition).unwrap();
    }
    assert_eq!(partition.high_watermark().0, 6);
}

#[test]
fn at_most_a_thousand_producers_are_tracked_until_their_rejections_expire() {
    for (others, seconds, is_tracked) in [(999, 0, true), (1000, 29, false), (1000, 30, true)] {
        let partition = leader_partition(&SimDisk::new(1), LogOptions::default());
        partition.set_min_insync(2);
        // A batch without a sequence number takes no entry.
        for (id, sequence) in (100..100 + others).map(|id| (id, 0)).chain([(99, -1)]) {
            let batch = records(1, 1_000).producer(id, 0, sequence).build();
            let now = Now::from_millis(0, 1_000);
            partition
                .append_as_leader(batch, true, AppendOrigin::Client, now)
                .unwrap_err();
        }
        send(&partition, 0, 0, seconds).unwrap_err();
        partition.set_min_insync(1);
        let error = send(&partition, 0, 2, seconds).unwrap_err();
        assert_eq!(error == ErrorCode::NotEnoughReplicas, is_tracked);
    }
}

#[test]
fn a_rejection_outlasts_a_new_epoch_of_the_same_leader() {
    let disk = SimDisk::new(1);
    let partition = leader_partition(&disk, LogOptions::default());
    disk.fail(Op::Write, ".log", ErrorKind::StorageFull, 1);
    assert_eq!(send(&partition, 0, 0, 0), FULL);
    elect(&partition, Epoch(1), 0);
    assert_eq!(send(&partition, 0, 2, 0), FULL);
}
