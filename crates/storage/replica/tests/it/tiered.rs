//! Reads, lookups and copies of a partition whose first records are only in remote storage.

use std::assert_matches;
use std::path::Path;
use std::sync::Arc;

use milena_base::{BrokerId, Epoch, ErrorCode, Now, Offset, Timestamp};
use milena_disk::SimDisk;
use milena_log::{AppendOrigin, FoundOffset, Log, LogOptions, OpenHints, Tiering};
use milena_replica::fetcher::FetchPosition;
use milena_replica::{
    Assignment, Isolation, Lookup, LookupRequester, Partition, PartitionRead, ReadFailure,
    ReadFrom, copy_some,
};

use crate::machine::{partition_on, records};

struct Uploaded(i64);

impl milena_log::UploadProof for Uploaded {
    fn highest_remote(&self) -> Offset {
        Offset(self.0)
    }
}

fn now() -> Now {
    Now::from_millis(0, 2_000_000)
}

fn options() -> LogOptions {
    LogOptions {
        tiering: Some(Tiering {
            local_retention_ms: Some(1),
            ..Tiering::default()
        }),
        ..LogOptions::default()
    }
}

/// A leader with the offsets 0 to 11, of which 0 to 3 are only remote, and 4 to 7 are in both tiers.
fn leader(disk: &SimDisk) -> Partition {
    let partition = partition_on(disk, options());
    let sole_replica = Assignment {
        leader: BrokerId(1),
        leader_epoch: Epoch(3),
        partition_epoch: 0,
        replicas: vec![BrokerId(1)],
        isr: vec![BrokerId(1)],
        recovering: false,
    };
    partition.lead(&sole_replica, now());
    for _ in 0..3 {
        let batch = records(4, 1_000_000).build();
        partition
            .append_as_leader(batch, true, AppendOrigin::Client, now())
            .unwrap();
        partition.with_log(|log| drop(log.roll(now()).unwrap()));
    }
    partition.with_log(|log| {
        log.set_uploaded(Some(&Uploaded(3)));
        drop(log.retention(now(), Offset(12)).unwrap());
        log.set_uploaded(Some(&Uploaded(7)));
    });
    partition
}

#[test]
fn a_consumer_is_sent_to_remote_storage_and_a_follower_gets_an_error() {
    let partition = leader(&SimDisk::new(1));
    let read = |offset, from| {
        partition.read(PartitionRead {
            offset: Offset(offset),
            bytes_max: 1_000,
            at_least_one: true,
            current_leader_epoch: -1,
            last_fetched_epoch: -1,
            from,
        })
    };
    let consumer = ReadFrom::Consumer(Isolation::ReadCommitted);
    let (remote, local) = (read(3, consumer).unwrap(), read(4, consumer).unwrap());
    assert_eq!(
        (remote.remote_bound, remote.slice.is_some()),
        (Some(Offset(12)), false)
    );
    assert_eq!((local.remote_bound, local.slice.is_some()), (None, true));
    let moved = read(3, ReadFrom::Replica);
    assert_matches!(
        moved,
        Err(ReadFailure::Code(ErrorCode::OffsetMovedToTieredStorage))
    );
    partition.delete_records(Offset(2)).unwrap();
    assert_matches!(
        read(1, consumer),
        Err(ReadFailure::Code(ErrorCode::OffsetOutOfRange))
    );
}

#[test]
fn lookups_cover_both_tiers() {
    let partition = leader(&SimDisk::new(1));
    let look_up = |lookup, remote: Option<i64>| {
        let remote = remote.map(|timestamp| FoundOffset {
            offset: Offset(1),
            timestamp: Timestamp(timestamp),
            leader_epoch: None,
        });
        let found = partition.look_up_with(lookup, LookupRequester::Follower, -1, remote);
        found.unwrap().map(|found| found.offset.0)
    };
    assert_eq!(look_up(Lookup::Earliest, None), Some(0));
    assert_eq!(look_up(Lookup::EarliestLocal, None), Some(4));
    assert_eq!(look_up(Lookup::LatestTiered, None), Some(7));
    assert_eq!(look_up(Lookup::EarliestPendingUpload, None), Some(8));
    assert_eq!(look_up(Lookup::Timestamp(Timestamp(5)), Some(9)), Some(1));
    assert_eq!(look_up(Lookup::MaxTimestamp, Some(5_000_000)), Some(1));
    assert_eq!(
        look_up(Lookup::MaxTimestamp, Some(1_000_003)),
        Some(1),
        "the first of equal timestamps"
    );
    assert!(look_up(Lookup::MaxTimestamp, Some(5)) >= Some(4));
    partition.with_log(|log| log.set_uploaded(None));
    assert_eq!(look_up(Lookup::EarliestPendingUpload, None), None);
}

#[test]
fn a_move_copies_only_the_local_part() {
    let disk = SimDisk::new(1);
    let partition = leader(&disk);
    let (dir, name) = (Path::new("/b/t-0"), partition.name.clone());
    let (mut copy, _) =
        Log::open(Arc::new(disk), dir, name, options(), OpenHints::NEW, now()).unwrap();
    while copy_some(&partition.reader(), &mut copy, 1, now()).unwrap() > 0 {}
    let old = partition
        .replace_log(&mut Some(copy), |_, _| Ok(()), now())
        .unwrap();
    let log = partition.reader();
    assert_eq!(
        [log.log_start(), log.local_start(), log.log_end()],
        [0, 4, 12].map(Offset)
    );
    assert_eq!(
        (log.size_bytes(), log.highest_remote()),
        (old.size_bytes(), Some(Offset(7)))
    );
    assert_eq!(log.epoch_for(Offset(0)), Some(Epoch(3)));
}

#[test]
fn a_follower_starts_after_remote_records_only_if_that_extends_its_log() {
    let remote = leader(&SimDisk::new(1))
        .reader()
        .remote_state()
        .unwrap()
        .unwrap();
    let follower = partition_on(&SimDisk::new(2), options());
    follower.follow(&crate::durable::assignment(2, 3));
    let pending = follower.look_up(Lookup::EarliestPendingUpload, LookupRequester::Debugger, -1);
    assert_eq!(pending.unwrap().unwrap().offset, Offset(0));
    for is_accepted in [true, false] {
        let position = FetchPosition::from_log(&follower.reader(), Epoch(3));
        assert_eq!(
            follower
                .start_after_remote(position, &remote, now())
                .is_ok(),
            is_accepted
        );
        assert_eq!(follower.high_watermark(), Offset(4));
    }
}
