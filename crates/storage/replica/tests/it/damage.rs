//! What a replica that has lost a segment sends to its consumers and followers, and how a damaged one is truncated.

use std::assert_matches;
use std::path::Path;

use milena_base::{BrokerId, Epoch, ErrorCode, Now, Offset};
use milena_disk::{Disk, OpenMode, SimDisk};
use milena_log::names::FileKind;
use milena_log::{AppendOrigin, LogOptions, RemoteState, Tiering};
use milena_replica::fetcher::FetchPosition;
use milena_replica::{
    AppendFailure, Assignment, CopyError, Divergence, FollowerFetch, Isolation, IsrResult,
    Partition, PartitionRead, ReadFailure, ReadFrom,
};

use crate::machine::{partition, partition_on, records};

const CONSUMER: ReadFrom = ReadFrom::Nearest(Isolation::ReadUncommitted);

fn now() -> Now {
    Now::from_millis(0, 1_000)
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

/// The only in-sync replica, which has lost one of its segments at 0, 4 and 8 while it was stopped.
fn leader_without_segment(base: i64) -> Partition {
    let disk = SimDisk::new(1);
    let mut log = partition_on(&disk, LogOptions::default())
        .take_log()
        .unwrap();
    for _ in 0..3 {
        log.append_as_leader(
            records(4, 1_000).build(),
            Epoch(0),
            AppendOrigin::Client,
            now(),
        )
        .unwrap();
        drop(log.roll(now()).unwrap());
    }
    let recorded = log.reader().start_to_record();
    log.close_cleanly(now()).unwrap();
    disk.remove_file(&FileKind::Log.path(Path::new("/t-0"), Offset(base)))
        .unwrap();

    let leader = partition_on(&disk, LogOptions::default());
    leader.with_log(|log| log.check_start(recorded));
    leader.lead(&assignment(1, 1, &[1]), now());
    leader
}

fn request(offset: i64, from: ReadFrom) -> PartitionRead {
    PartitionRead {
        offset: Offset(offset),
        bytes_max: 1_000,
        at_least_one: true,
        current_leader_epoch: -1,
        last_fetched_epoch: -1,
        from,
    }
}

/// The log start offset that follower 2 gets with a fetch at the log end.
fn fetch_at_end(leader: &Partition) -> Offset {
    let fetch = FollowerFetch {
        follower: BrokerId(2),
        offset: Offset(12),
        log_start: Offset::ZERO,
        broker_epoch: -1,
    };
    let (result, _) = leader
        .read_as_follower(request(12, ReadFrom::Replica), &fetch, now())
        .unwrap();
    result.log_start
}

#[test]
fn a_hole_fails_reads_only_while_another_replica_is_in_sync() {
    let replica = leader_without_segment(4);
    let passes = |from| match replica.read(request(4, from)) {
        Err(ReadFailure::Code(ErrorCode::KafkaStorageError)) => false,
        result => result.unwrap().slice.is_some(),
    };
    assert!(passes(CONSUMER) && passes(ReadFrom::Replica));

    fetch_at_end(&replica);
    let proposal = replica.propose_isr(std::time::Duration::from_secs(30), |_, _| true, now());
    let committed = IsrResult::Committed {
        leader_epoch: Epoch(1),
        partition_epoch: 2,
        isr: vec![BrokerId(1), BrokerId(2)],
    };
    replica.on_isr_result(&proposal.unwrap(), &committed);
    assert!(!passes(CONSUMER) && !passes(ReadFrom::Replica));

    replica.lead(&assignment(1, 3, &[1]), now());
    assert!(passes(CONSUMER));
    replica.follow(&assignment(2, 4, &[1, 2]));
    assert!(!passes(CONSUMER));
}

#[test]
fn followers_get_the_recorded_start_until_records_are_deleted() {
    let leader = leader_without_segment(0);
    let start_for = |from| leader.read(request(12, from)).unwrap().log_start;
    assert_eq!(fetch_at_end(&leader), Offset(0));
    assert_eq!(start_for(ReadFrom::Replica), Offset(0));
    assert_eq!(start_for(CONSUMER), Offset(4));

    leader.delete_records(Offset(4)).unwrap();
    assert_eq!(fetch_at_end(&leader), Offset(4));
}

#[test]
fn a_new_replica_inherits_the_recorded_start_only_from_the_leader_that_it_restarted_for() {
    for (epoch, expected) in [(1, 0), (2, 4)] {
        let follower = partition(LogOptions::default());
        follower.follow(&assignment(2, 1, &[2]));
        let position = FetchPosition::from_log(&follower.reader(), Epoch(1));
        follower.restart_at(position, Offset(4), now()).unwrap();

        follower.follow(&assignment(2, epoch, &[2]));
        follower
            .append_as_follower(Epoch(epoch), Offset(4), &[], Offset(4), Offset(0), now())
            .unwrap();
        assert_eq!(follower.reader().proven_start(), Offset(expected));
    }
}

#[test]
fn a_start_from_remote_storage_above_the_leaders_log_start_is_no_loss() {
    let follower = partition(LogOptions {
        tiering: Some(Tiering::default()),
        ..LogOptions::default()
    });
    follower.follow(&assignment(2, 1, &[2]));
    let position = || FetchPosition::from_log(&follower.reader(), Epoch(1));
    follower.restart_at(position(), Offset(4), now()).unwrap();

    let no_producers = [
        &[0, 1][..],
        &milena_records::crc32c(&[0; 4]).to_be_bytes(),
        &[0; 4],
    ]
    .concat();
    let remote = RemoteState::parse(Offset(9), b"0\n1\n0 6\n", &no_producers).unwrap();
    follower
        .start_after_remote(position(), &remote, now())
        .unwrap();
    follower
        .append_as_follower(Epoch(1), Offset(9), &[], Offset(9), Offset(4), now())
        .unwrap();
    assert_eq!(follower.reader().log_start(), Offset(6));
    assert_eq!(follower.reader().missing_start(), None);
}

/// A replica with one segment of three batches, in which a header was overwritten.
fn with_damaged_header(damage: Header) -> Partition {
    let disk = SimDisk::new(1);
    let mut log = partition_on(&disk, LogOptions::default())
        .take_log()
        .unwrap();
    for _ in 0..3 {
        let batch = records(4, 1_000).build();
        log.append_as_leader(batch, Epoch(0), AppendOrigin::Client, now())
            .unwrap();
    }
    let batch_bytes = log.reader().size_bytes() / 3;
    log.close_cleanly(now()).unwrap();

    let partition = partition_on(&disk, LogOptions::default());
    let (position, bytes): (u64, &[u8]) = match damage {
        Header::Zeros => (batch_bytes, &[0; 61]),
        Header::LargeLength => (batch_bytes + 8, &[1]),
        Header::LowOffset => (2 * batch_bytes + 7, &[0]),
    };
    let path = FileKind::Log.path(Path::new("/t-0"), Offset::ZERO);
    let file = disk.open(&path, OpenMode::Create).unwrap();
    file.write_all_at(&[bytes], position).unwrap();
    partition
}

/// Damage that hides the third batch.
#[derive(Clone, Copy, Debug)]
enum Header {
    Zeros,
    LargeLength,
    LowOffset,
}

const HEADERS: [Header; 3] = [Header::Zeros, Header::LargeLength, Header::LowOffset];

#[test]
fn damage_that_hides_the_cut_refuses_a_truncation_without_failing_the_disk() {
    for damage in HEADERS {
        let follower = with_damaged_header(damage);
        follower.follow(&assignment(2, 1, &[2]));
        let position = FetchPosition::from_log(&follower.reader(), Epoch(1));
        let refused = follower.truncate_to(position, Offset(8), now());
        assert_matches!(
            refused,
            Err(AppendFailure::Rejected(ErrorCode::CorruptMessage, _)),
            "{damage:?}: {refused:?}"
        );
        assert_eq!(follower.reader().log_end(), Offset(12));

        let divergence = Divergence {
            epoch: Epoch(0),
            end_offset: Offset(8),
        };
        let truncation = follower.truncate_before_damage(position, divergence, now());
        assert_eq!(truncation.unwrap().log_end, Offset::ZERO);
    }
}

#[test]
fn hidden_batches_are_not_taken_for_a_gap() {
    for damage in HEADERS {
        let leader = with_damaged_header(damage);
        leader.lead(&assignment(1, 1, &[1]), now());
        let read = leader.read(request(8, ReadFrom::Replica));
        assert!(
            !read.is_ok_and(|it| it.closing_marker.is_some()),
            "{damage:?}"
        );
    }
}

#[test]
fn a_copy_that_lacks_hidden_batches_does_not_replace_its_log() {
    let partition = with_damaged_header(Header::LargeLength);
    let mut copy = Some(crate::copies::log_with(&[]));
    let replaced = partition.replace_log(&mut copy, |_, _| Ok(()), now());
    assert_matches!(replaced, Err(CopyError::Unreadable(_)));
}

#[test]
fn a_file_that_vanishes_under_a_running_leader_resets_no_consumer() {
    let disk = SimDisk::new(1);
    let mut log = partition_on(&disk, LogOptions::default())
        .take_log()
        .unwrap();
    let batch = records(4, 1_000).build();
    log.append_as_leader(batch, Epoch(0), AppendOrigin::Client, now())
        .unwrap();
    log.close_cleanly(now()).unwrap();

    let leader = partition_on(&disk, LogOptions::default());
    leader.lead(&assignment(1, 1, &[1]), now());
    disk.remove_file(&FileKind::Log.path(Path::new("/t-0"), Offset::ZERO))
        .unwrap();
    assert_matches!(
        leader.read(request(0, CONSUMER)),
        Err(ReadFailure::Code(ErrorCode::KafkaStorageError))
    );
}
