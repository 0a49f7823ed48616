//! Followers of a leader that has removed tombstones.

use std::time::Duration;

use milena_base::{BrokerId, Epoch, ErrorCode, Now, Offset};
use milena_log::{AppendOrigin, Cleanup, LogOptions};
use milena_records::{ValidBatch, check_replicated};
use milena_replica::fetcher::FetchPosition;
use milena_replica::{
    Assignment, CopySource, FollowerFetch, Partition, PartitionRead, ReadFailure, ReadFrom,
    ReadResult, copy_some,
};

use crate::copies::log_with;
use crate::machine::{partition, records};

const PURGE_OFFSET: Offset = Offset(8);

fn now() -> Now {
    Now::from_millis(1_000, 1_000)
}

fn assignment(leader: i32, epoch: i32, isr: &[i32]) -> Assignment {
    Assignment {
        leader: BrokerId(leader),
        leader_epoch: Epoch(epoch),
        partition_epoch: epoch,
        replicas: vec![BrokerId(1), BrokerId(2)],
        isr: isr.iter().copied().map(BrokerId).collect(),
        recovering: false,
    }
}

/// The only in-sync replica, with batches at 0, 4 and 8.
fn leader() -> Partition {
    let leader = partition(LogOptions::default());
    leader.with_log(|log| {
        log.adopt_purge_offset(PURGE_OFFSET).unwrap();
        log.append_as_follower(&[0, 4, 8].map(batch_at), now())
            .unwrap();
    });
    leader.lead(&assignment(1, 1, &[1]), now());
    leader
}

fn batch_at(offset: i64) -> ValidBatch {
    let mut batch = records(4, 1_000).build();
    batch.stamp(Offset(offset), Epoch(0), None);
    check_replicated(batch.to_bytes()).unwrap().remove(0)
}

fn fetch(leader: &Partition, offset: i64, broker_epoch: i64) -> Result<ReadResult, ErrorCode> {
    fetch_at(leader, offset, broker_epoch, now())
}

fn fetch_at(
    leader: &Partition,
    offset: i64,
    broker_epoch: i64,
    now: Now,
) -> Result<ReadResult, ErrorCode> {
    let request = PartitionRead {
        offset: Offset(offset),
        bytes_max: 1,
        at_least_one: true,
        current_leader_epoch: -1,
        last_fetched_epoch: if offset == 0 { -1 } else { 0 },
        from: ReadFrom::Replica,
    };
    let fetch = FollowerFetch {
        follower: BrokerId(2),
        offset: request.offset,
        log_start: Offset::ZERO,
        broker_epoch,
    };
    match leader.read_as_follower(request, &fetch, now) {
        Ok((result, _)) => leader.check_purged(request, &fetch, result),
        Err(ReadFailure::Code(code)) => Err(code),
        Err(ReadFailure::Fault(fault)) => panic!("{fault}"),
    }
}

fn continues(leader: &Partition, offset: i64, broker_epoch: i64) -> bool {
    let result = fetch(leader, offset, broker_epoch).unwrap();
    assert_eq!(result.purge_offset, Some(PURGE_OFFSET));
    let divergence = result.divergence.map(|it| (it.epoch, it.end_offset));
    let expected = result.slice.is_none().then_some((Epoch(0), Offset::ZERO));
    assert_eq!(divergence, expected);
    result.slice.is_some()
}

#[test]
fn only_a_continuous_copy_may_fetch_below_the_purge_offset() {
    assert!(continues(&leader(), 8, 5));

    let leader = leader();
    assert!(!continues(&leader, 4, 5));
    assert!(continues(&leader, 0, 5) && continues(&leader, 4, 5));
    leader.lead(&assignment(1, 2, &[1]), now());
    assert!(continues(&leader, 4, 5), "only the epoch has changed");
    assert!(!continues(&leader, 4, 6), "the follower has restarted");

    assert!(continues(&leader, 0, 6));
    leader.follow(&assignment(2, 3, &[2]));
    leader.lead(&assignment(1, 4, &[1]), now());
    assert!(!continues(&leader, 4, 6), "the leader has changed");
}

#[test]
fn a_follower_that_was_below_the_log_may_start_anywhere() {
    let leader = leader();
    leader.delete_records(Offset(2)).unwrap();
    assert_eq!(
        fetch(&leader, 0, 5).err(),
        Some(ErrorCode::OffsetOutOfRange)
    );
    assert!(continues(&leader, 4, 5));
}

#[test]
fn an_in_sync_follower_keeps_its_log() {
    let leader = leader();
    leader.lead(&assignment(1, 2, &[1, 2]), now());
    assert_eq!(
        fetch(&leader, 4, 5).err(),
        Some(ErrorCode::OffsetNotAvailable)
    );
}

#[test]
fn removals_wait_for_a_running_copy_and_end_an_idle_one() {
    let leader = leader();
    assert!(continues(&leader, 0, 5) && continues(&leader, 4, 5));
    assert_eq!(leader.held_for_copies(now().mono), Offset::ZERO);
    assert_eq!(leader.with_log_for_purge(now().mono, |_| ()), None);
    assert!(continues(&leader, 4, 5));

    // A fetch without progress does not extend the wait.
    fetch_at(&leader, 4, 5, Now::from_millis(200_000, 200_000)).unwrap();
    let later = now().mono + Duration::from_mins(5);
    assert_eq!(leader.held_for_copies(later), Offset::MAX);
    assert_eq!(leader.with_log_for_purge(later, |_| ()), Some(()));
    assert!(!continues(&leader, 4, 5));

    assert!(continues(&leader, 8, 5));
    assert_eq!(leader.held_for_copies(now().mono), Offset(8));
    fetch(&leader, 12, 5).unwrap();
    assert_eq!(leader.held_for_copies(now().mono), Offset::MAX);
}

#[test]
fn a_follower_takes_over_what_its_leader_lacks() {
    // Without the leader's purge offset, only a gap in a compacted log can have held a tombstone.
    for (compact, stated, second_batch, expected) in [
        (false, Some(6), 4, 6),
        (true, Some(0), 8, 0),
        (true, None, 8, 10),
        (true, None, 4, 0),
        (false, None, 8, 0),
    ] {
        let delete = !compact;
        let follower = partition(LogOptions {
            cleanup: Cleanup { compact, delete },
            ..LogOptions::default()
        });
        follower.follow(&assignment(2, 1, &[2]));
        let source = CopySource {
            purge_offset: stated.map(Offset),
            log_start: Offset::ZERO,
            high_watermark: Offset(10),
        };
        let batches = [0, second_batch].map(batch_at);
        follower
            .adopt_purge_offset(Epoch(1), &batches, source, now())
            .unwrap();
        follower.with_log(|log| log.append_as_follower(&batches, now()).unwrap());
        assert_eq!(follower.reader().purge_offset(), Offset(expected));
    }
}

#[test]
fn a_move_begins_again_with_its_log() {
    let follower = leader();
    follower.follow(&assignment(2, 2, &[2]));
    let mut copy = log_with(&[]);
    copy_some(&follower.reader(), &mut copy, 1, now()).unwrap();
    assert_eq!(copy.reader().purge_offset(), Offset(4));

    let position = FetchPosition::from_log(&follower.reader(), Epoch(2));
    follower.copy_again(position, Offset::ZERO, now()).unwrap();
    assert_eq!(follower.offsets().high_watermark, Offset::ZERO);
    follower.with_log(|log| {
        let batch = records(12, 1_000).build();
        log.append_as_leader(batch, Epoch(0), AppendOrigin::Client, now())
            .unwrap();
    });
    copy_some(&follower.reader(), &mut copy, 1, now()).unwrap();
    assert_eq!(copy.log_end(), Offset::ZERO);
}
