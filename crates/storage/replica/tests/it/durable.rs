//! Appends with `flush.messages`: a record is committed and acknowledged only when it is on the disk. After a failed
//! fsync, no further record is.

use std::assert_matches;
use std::io::ErrorKind;
use std::path::Path;
use std::sync::Arc;

use milena_base::{BrokerId, Epoch, ErrorCode, Now, Offset};
use milena_disk::{Disk, Op, SimDisk};
use milena_log::{AppendOrigin, Fault, Log, LogOptions, OpenHints};
use milena_replica::fetcher::FetchPosition;
use milena_replica::{AppendFailure, Appended, Assignment, CompletedSync, Partition, SyncProgress};

use crate::machine::{partition_on, records};

fn options(flush_messages: i64) -> LogOptions {
    LogOptions {
        flush_messages,
        ..Default::default()
    }
}

pub fn assignment(leader: i32, epoch: i32) -> Assignment {
    Assignment {
        leader: BrokerId(leader),
        leader_epoch: Epoch(epoch),
        partition_epoch: epoch,
        replicas: vec![BrokerId(1), BrokerId(2)],
        isr: vec![BrokerId(leader)],
        recovering: false,
    }
}

fn leader_partition(disk: &SimDisk, options: LogOptions) -> Partition {
    let partition = partition_on(disk, options);
    partition.lead(&assignment(1, 0), now());
    partition
}

fn now() -> Now {
    Now::from_millis(0, 1_000_000)
}

/// Appends two records of an idempotent producer.
fn append(partition: &Partition, sequence: i32) -> Result<Appended, AppendFailure> {
    let batch = records(2, 1_000_000).producer(7, 0, sequence).build();
    partition.append_as_leader(batch, true, AppendOrigin::Client, now())
}

fn synced(partition: &Partition, appended: &Appended) -> Option<Result<(), ErrorCode>> {
    partition.synced(appended.end, appended.leader_epoch)
}

/// Runs a sync without finishing it.
fn begin_sync(partition: &Partition) -> CompletedSync {
    assert!(partition.claim_sync());
    partition.prepare_sync().run()
}

fn next_sync(partition: &Partition) -> SyncProgress {
    let completed = partition.prepare_sync().run();
    partition.finish_sync(completed, now()).unwrap()
}

pub fn sync(partition: &Partition) -> Result<SyncProgress, Fault> {
    partition.finish_sync(begin_sync(partition), now())
}

fn open_log(disk: &SimDisk, dir: &str, options: LogOptions, hints: OpenHints) -> Log {
    let (disk, name) = (
        Arc::new(disk.clone()),
        milena_base::TopicPartition::new("t", 0),
    );
    let opened = Log::open(disk, Path::new(dir), name, options, hints, now());
    opened.unwrap().0
}

/// The number of valid batches in the partition's directory.
fn stored_batches(disk: &SimDisk) -> usize {
    let files = disk.files(Path::new("/t-0")).into_iter();
    let segments = files.filter(|(name, _)| name.ends_with(".log"));
    let batches = segments.flat_map(|(_, bytes)| milena_records::batches(bytes.into()));
    let batches = batches.map_while(Result::ok);
    batches
        .take_while(|batch| batch.check_crc().is_ok())
        .count()
}

#[test]
fn an_append_is_committed_once_it_is_flushed() {
    let disk = SimDisk::new(2);
    let partition = leader_partition(&disk, options(1));
    let appended = append(&partition, 0).unwrap();
    assert!(appended.awaits_sync && !partition.is_committed(&appended));
    assert_eq!(synced(&partition, &appended), None);
    assert_eq!(sync(&partition).unwrap(), SyncProgress::Complete);
    assert_eq!(synced(&partition, &appended), Some(Ok(())));
    assert_eq!(partition.high_watermark(), Offset(2));
    assert!(!partition.has_unclaimed_sync());
    disk.power_cut_losing_all();
    assert_eq!(stored_batches(&disk), 1);
}

#[test]
fn the_appends_during_a_sync_share_the_next_one() {
    let disk = SimDisk::new(2);
    let partition = leader_partition(&disk, options(1));
    append(&partition, 0).unwrap();
    let first = begin_sync(&partition);
    let later = [2, 4, 6].map(|sequence| append(&partition, sequence).unwrap());
    assert!(!partition.claim_sync(), "one sync runs at a time");
    let progress = partition.finish_sync(first, now()).unwrap();
    assert_eq!(progress, SyncProgress::Pending);
    assert_eq!(partition.high_watermark(), Offset(2));
    assert_eq!(synced(&partition, &later[0]), None);
    let syncs_before = disk.calls(Op::Sync);
    assert_eq!(next_sync(&partition), SyncProgress::Complete);
    assert_eq!(disk.calls(Op::Sync), syncs_before + 1);
    assert_eq!(partition.high_watermark(), Offset(8));
}

#[test]
fn only_the_append_that_reaches_flush_messages_waits() {
    let partition = leader_partition(&SimDisk::new(2), options(4));
    assert!(!append(&partition, 0).unwrap().awaits_sync);
    assert!(!partition.has_unclaimed_sync());
    assert!(append(&partition, 2).unwrap().awaits_sync);
    assert_eq!(partition.high_watermark(), Offset(2));
    sync(&partition).unwrap();
    assert!(!append(&partition, 4).unwrap().awaits_sync);
    assert_eq!(partition.high_watermark(), Offset(6));
}

#[test]
fn an_append_and_its_duplicate_wait_although_flush_messages_is_raised() {
    let partition = leader_partition(&SimDisk::new(2), options(1));
    append(&partition, 0).unwrap();
    assert!(append(&partition, 0).unwrap().awaits_sync);
    partition.with_log(|log| log.set_options(options(i64::MAX)));
    assert!(append(&partition, 0).unwrap().awaits_sync);
    assert!(!append(&partition, 2).unwrap().awaits_sync);
    assert_eq!(partition.high_watermark(), Offset(0));
    sync(&partition).unwrap();
    assert!(!append(&partition, 0).unwrap().awaits_sync);
    assert_eq!(partition.high_watermark(), Offset(4));
}

#[test]
fn no_record_is_committed_or_accepted_after_a_failed_fsync() {
    let disk = SimDisk::new(3);
    let partition = leader_partition(&disk, options(1));
    append(&partition, 0).unwrap();
    sync(&partition).unwrap();
    disk.fail(Op::Sync, ".log", ErrorKind::Other, 1);
    let appended = append(&partition, 2).unwrap();
    assert!(sync(&partition).is_err());
    assert!(sync(&partition).is_err(), "the disk would confirm it now");
    assert_eq!(synced(&partition, &appended), None);
    assert_eq!(partition.high_watermark(), Offset(2));
    assert_matches!(append(&partition, 4), Err(AppendFailure::Fault(_)));
}

#[test]
fn a_sync_fails_if_a_concurrent_flush_has_failed() {
    for (op, path) in [(Op::Sync, ".log"), (Op::SyncDir, "t-0")] {
        let disk = SimDisk::new(3);
        let partition = leader_partition(&disk, options(1));
        append(&partition, 0).unwrap();
        sync(&partition).unwrap();
        // The next append creates files, so that the directory has to be synced too.
        let rolled = partition.with_log(|log| log.roll(now())).unwrap().unwrap();
        append(&partition, 2).unwrap();
        let [concurrent, prepared] = [(); 2].map(|()| partition.prepare_sync());
        disk.fail(op, path, ErrorKind::Other, 1);
        let _unfinished = (concurrent.run(), rolled);
        assert!(partition.finish_sync(prepared.run(), now()).is_err());
        assert_eq!(partition.high_watermark(), Offset(2), "{op:?}");
    }
}

#[test]
fn a_sync_does_not_cover_the_records_that_replace_truncated_ones() {
    let partition = leader_partition(&SimDisk::new(4), options(1));
    let appended = append(&partition, 0).unwrap();
    let before_truncation = begin_sync(&partition);
    partition.follow(&assignment(2, 1));
    let position = FetchPosition::from_log(&partition.reader(), Epoch(1));
    partition.truncate_to(position, Offset(0), now()).unwrap();
    let mut batch = records(2, 1_000_000).build();
    batch.stamp(Offset(0), Epoch(1), None);
    let zero = Offset(0);
    let replicated = partition.append_as_follower(Epoch(1), zero, &[batch], zero, zero, now());
    replicated.unwrap();
    let progress = partition.finish_sync(before_truncation, now()).unwrap();
    assert_eq!(progress, SyncProgress::Pending);
    assert!(partition.is_sync_pending_below(Offset(2)));
    partition.lead(&assignment(1, 2), now());
    assert_eq!(partition.high_watermark(), Offset(0));
    assert_eq!(next_sync(&partition), SyncProgress::Complete);
    assert_eq!(partition.high_watermark(), Offset(2));
    let result = synced(&partition, &appended);
    assert_eq!(result, Some(Err(ErrorCode::NotLeaderOrFollower)));
}

#[test]
fn a_sync_of_a_moved_log_does_not_affect_its_copy() {
    let disk = SimDisk::new(5);
    let partition = leader_partition(&disk, options(1));
    append(&partition, 0).unwrap();
    let prepared = partition.prepare_sync();
    let mut copy = Some(open_log(&disk, "/copy", options(1), OpenHints::NEW));
    let replaced = partition.replace_log(&mut copy, |_, _| Ok(()), now());
    replaced.unwrap();
    disk.fail(Op::Sync, "t-0/0", ErrorKind::Other, 1);
    assert!(partition.finish_sync(prepared.run(), now()).is_err());
    assert_eq!(partition.high_watermark(), Offset(2), "the copy is synced");
    append(&partition, 2).unwrap();
    sync(&partition).unwrap();
    assert_eq!(partition.high_watermark(), Offset(4));
}

#[test]
fn a_sync_of_a_deleted_log_leaves_a_new_log_with_its_name_alone() {
    let disk = SimDisk::new(6);
    let partition = leader_partition(&disk, options(1));
    let appended = append(&partition, 0).unwrap();
    let prepared = partition.prepare_sync();
    partition.take_log().unwrap().discard();
    disk.rename(Path::new("/t-0"), Path::new("/deleted"))
        .unwrap();
    let _recreated = open_log(&disk, "/t-0", options(1), OpenHints::NEW);
    let files = disk.files(Path::new("/t-0"));
    partition.finish_sync(prepared.run(), now()).unwrap();
    assert_eq!(disk.files(Path::new("/t-0")), files);
    assert_matches!(synced(&partition, &appended), Some(Err(_)));
}

/// Appends before and during each sync until the disk fails. The segments are so small that most syncs span a roll.
fn append_and_sync(partition: &Partition) -> Option<()> {
    for sequence in (0..24).step_by(6) {
        append(partition, sequence).ok()?;
        let prepared = partition.prepare_sync();
        append(partition, sequence + 2).ok()?;
        let completed = prepared.run();
        append(partition, sequence + 4).ok()?;
        partition.finish_sync(completed, now()).ok()?;
    }
    Some(())
}

#[test]
fn committed_records_survive_a_power_cut_at_every_call() {
    for call in 1..1000 {
        let disk = SimDisk::new(call);
        let small_segments = LogOptions {
            segment_bytes: 200,
            ..options(1)
        };
        let partition = leader_partition(&disk, small_segments);
        disk.crash_at(call);
        let is_complete = append_and_sync(&partition).is_some();
        let committed = partition.high_watermark().0 as usize;
        for seed in 0..4 {
            let disk = disk.fork(seed);
            match seed {
                0 => disk.power_cut_losing_all(),
                _ => disk.power_cut(),
            }
            assert!(2 * stored_batches(&disk) >= committed, "call {call}");
        }
        if is_complete {
            return assert_eq!((committed, call > 30), (20, true));
        }
    }
    panic!("the appends never complete");
}

#[test]
fn lowering_flush_messages_requires_a_sync_of_earlier_appends() {
    let partition = leader_partition(&SimDisk::new(1), options(100));
    append(&partition, 0).unwrap();
    partition.require_sync_if_due();
    assert!(!partition.has_unclaimed_sync());
    partition.with_log(|log| log.set_options(options(2)));
    partition.require_sync_if_due();
    assert!(partition.has_unclaimed_sync());
    partition.go_offline();
    assert!(!partition.claim_sync());
}

#[test]
fn a_background_flush_commits_the_records_that_it_covers() {
    let partition = leader_partition(&SimDisk::new(1), options(1));
    let appended = append(&partition, 0).unwrap();
    let flush = partition
        .with_log(Log::start_flush)
        .unwrap()
        .unwrap()
        .unwrap();
    assert!(partition.make_durable(&flush, now()).unwrap());
    assert!(partition.is_committed(&appended));
    assert!(!partition.make_durable(&flush, now()).unwrap());
}

#[test]
fn a_duplicate_waits_only_if_its_first_copy_is_not_synced() {
    let partition = leader_partition(&SimDisk::new(1), options(1));
    let awaits_sync = |sequence| {
        let batch = records(1, 1_000_000).producer(7, 0, sequence).build();
        let appended = partition.append_as_leader(batch, true, AppendOrigin::Client, now());
        appended.unwrap().awaits_sync
    };
    assert!(awaits_sync(0));
    sync(&partition).unwrap();
    assert!(awaits_sync(1));
    partition.with_log(|log| log.set_options(options(i64::MAX)));
    assert_eq!([0, 1].map(awaits_sync), [false, true]);
}

#[test]
fn a_follower_syncs_only_what_its_topic_requires() {
    for (flush_messages, flushes_transactions, is_transactional, syncs) in [
        (2, false, false, true),
        (3, false, true, false),
        (3, true, false, false),
        (3, true, true, true),
    ] {
        let options = LogOptions {
            flushes_transactions,
            ..options(flush_messages)
        };
        let partition = partition_on(&SimDisk::new(1), options);
        partition.follow(&assignment(2, 1));
        let zero = Offset(0);
        let mut batch = records(2, 1_000_000)
            .producer(7, 0, 0)
            .transactional(is_transactional)
            .build();
        batch.stamp(zero, Epoch(1), None);
        partition
            .append_as_follower(Epoch(1), zero, &[batch], zero, zero, now())
            .unwrap();
        assert_eq!(partition.is_sync_pending_below(Offset(2)), syncs);
    }
}

#[test]
fn mirrored_records_wait_for_a_sync_like_produced_ones() {
    for (flush_messages, waits) in [(2, true), (3, false)] {
        let partition = leader_partition(&SimDisk::new(1), options(flush_messages));
        partition.set_mirror_state(milena_base::MirrorState::Started);
        let batches = vec![records(2, 1_000_000).build()];
        let appended = partition
            .append_mirrored(Offset(0), batches, now())
            .unwrap();
        assert_eq!(appended.awaits_sync, waits);
        assert_eq!(partition.is_committed(&appended), !waits);
    }
}

#[test]
fn a_mirror_continues_at_the_high_watermark_after_a_partial_append() {
    let batch = |offset| records(2, 1_000_000).base_offset(Offset(offset)).build();
    let options = LogOptions {
        segment_bytes: batch(0).len() as u32,
        ..Default::default()
    };
    let disk = SimDisk::new(1);
    let partition = leader_partition(&disk, options);
    partition.set_mirror_state(milena_base::MirrorState::Started);
    disk.fail(Op::Write, "02.log", ErrorKind::StorageFull, 1);
    let failed = partition.append_mirrored(Offset(0), vec![batch(0), batch(2)], now());
    assert_matches!(failed, Err(AppendFailure::Fault(_)));
    assert_eq!(partition.high_watermark(), Offset(2));
    partition
        .append_mirrored(Offset(2), vec![batch(2)], now())
        .unwrap();
    assert_eq!(partition.high_watermark(), Offset(4));
}
