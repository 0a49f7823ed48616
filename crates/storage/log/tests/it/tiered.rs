//! The local part of a tiered log.

use std::assert_matches;
use std::io::ErrorKind;
use std::path::Path;

use milena_base::{Epoch, Offset, Timestamp};
use milena_disk::{Op, SimDisk};
use milena_log::checkpoint::parse_epochs;
use milena_log::{
    AppendOrigin, DeletionRequest, EpochEntry, Log, LogOptions, ReadError, RemoteState,
    RetentionPermit, Tiering, parse_offset_index, parse_snapshot, parse_time_index,
    parse_txn_index,
};

use crate::harness::{
    LogFixture, append, at, batch, marker, producer_batch, small_options, try_append,
};

const LATER: i64 = 1 << 42;

struct Uploaded(i64);

impl milena_log::UploadProof for Uploaded {
    fn highest_remote(&self) -> Offset {
        Offset(self.0)
    }
}

struct Configured;

impl milena_log::DisablingProof for Configured {}
impl milena_log::RetentionProof for Configured {}

fn tiered() -> LogOptions {
    LogOptions {
        tiering: Some(Tiering {
            local_retention_ms: Some(1),
            ..Tiering::default()
        }),
        ..small_options()
    }
}

/// Three closed segments of ten records, each in its own leader epoch. Producer 7 has a transaction open from offset 0.
fn filled_log(fixture: &LogFixture) -> Log {
    let mut log = fixture.open_new();
    append(&mut log, producer_batch(7, 0, 0, 1, true));
    for epoch in 0..3 {
        while log.log_end().0 < 10 * (i64::from(epoch) + 1) {
            try_append(&mut log, batch(1, 200, 500), epoch, AppendOrigin::Client).unwrap();
        }
        drop(log.roll(at(1_000)).unwrap());
    }
    log
}

fn expire(log: &mut Log, highest_remote: Option<i64>) {
    let proof = highest_remote.map(Uploaded);
    log.set_uploaded(proof.as_ref().map(|proof| proof as _));
    drop(log.retention(at(LATER), log.log_end()).unwrap());
}

/// The log start, local start and log end offsets.
fn offsets(log: &Log) -> [i64; 3] {
    [log.log_start(), log.reader().local_start(), log.log_end()].map(|offset| offset.0)
}

fn state_after(log: &mut Log, base: i64) -> RemoteState {
    let files = log.closed_segment(Offset(base)).unwrap().unwrap();
    RemoteState::parse(
        Offset(base + 10),
        &files.leader_epochs,
        &files.producer_snapshot,
    )
    .unwrap()
}

#[test]
fn local_retention_deletes_only_uploaded_segments_and_keeps_the_log_start() {
    let mut log = filled_log(&LogFixture::simulated(&SimDisk::new(1), tiered()));
    for (highest_remote, local_start) in [(None, 0), (Some(8), 0), (Some(9), 10), (Some(28), 20)] {
        expire(&mut log, highest_remote);
        assert_eq!(offsets(&log), [0, local_start, 30]);
    }
    let reader = log.reader();
    assert_matches!(
        reader.read(Offset(19), 100, Offset::MAX, true),
        Err(ReadError::OutOfRange)
    );
    assert!(reader.is_remote(Offset(19)) && !reader.is_remote(Offset(20)));
    assert_eq!(reader.epoch_for(Offset(5)), Some(Epoch(0)));
    log.advance_log_start(&DeletionRequest(Offset(15)));
    assert_eq!(offsets(&log), [15, 20, 30]);
    log.advance_log_start(&DeletionRequest(Offset(25)));
    assert_eq!(offsets(&log), [25, 25, 30]);
}

#[test]
fn on_a_full_disk_local_retention_frees_space_and_keeps_the_producers() {
    for highest_remote in [31, 29] {
        let disk = SimDisk::new(1);
        let fixture = LogFixture::simulated(&disk, tiered());
        fixture.disk.sync_dir("/".as_ref()).unwrap();
        let mut log = filled_log(&fixture);
        try_append(
            &mut log,
            producer_batch(8, 0, 0, 2, false),
            2,
            AppendOrigin::Client,
        )
        .unwrap();
        log.flush(at(1_000).mono).unwrap();
        disk.fail(Op::Write, ".snapshot", ErrorKind::StorageFull, u32::MAX);
        // The active segment stays even if it is uploaded, because no snapshot has its producer.
        expire(&mut log, Some(highest_remote));
        assert_eq!(offsets(&log), [0, 30, 32]);
        disk.heal();
        expire(&mut log, Some(31));
        assert_eq!(offsets(&log), [0, 32, 32]);
        disk.power_cut_losing_all();
        let log = fixture.open_after_crash(Offset(32), Offset(0)).0;
        let producers = log.active_producers().map(|entry| entry.producer_id);
        assert_eq!(producers.collect::<Vec<_>>(), [7, 8]);
    }
}

#[test]
fn an_expired_active_segment_is_rolled_but_stays() {
    let mut log = LogFixture::simulated(&SimDisk::new(1), tiered()).open_new();
    append(&mut log, batch(3, 10, 500));
    expire(&mut log, None);
    assert_eq!(
        (offsets(&log), log.reader().segment_count()),
        ([0, 0, 3], 2)
    );
}

#[test]
fn the_age_of_the_active_segment_counts_from_arrival() {
    let disk = SimDisk::new(1);
    let mut options = tiered();
    options.tiering.as_mut().unwrap().local_retention_ms = Some(100);
    let mut log = LogFixture::simulated(&disk, options).open_new();
    disk.set_now(Timestamp(LATER));
    let old = batch(1, 10, 500);
    drop(
        log.append_as_leader(old, Epoch(0), AppendOrigin::Client, at(LATER))
            .unwrap(),
    );
    drop(log.retention(at(LATER + 100), log.log_end()).unwrap());
    assert!(!log.roll_if_older(100, at(LATER + 100)).unwrap());
    assert_eq!(log.reader().segment_count(), 1);
    assert!(log.roll_if_older(100, at(LATER + 101)).unwrap());
    assert!(!log.roll_if_older(100, at(LATER + 500)).unwrap());
}

#[test]
fn a_segment_that_began_while_the_clock_was_ahead_is_rolled_in_time() {
    let disk = SimDisk::new(1);
    let mut log = LogFixture::simulated(&disk, tiered()).open_new();
    disk.set_now(Timestamp(LATER));
    let appended =
        log.append_as_leader(batch(1, 10, 500), Epoch(0), AppendOrigin::Client, at(LATER));
    drop(appended.unwrap());
    assert!(!log.roll_if_older(100, at(1_000)).unwrap());
    assert!(log.roll_if_older(100, at(1_101)).unwrap());
}

#[test]
fn the_end_of_a_segment_has_the_files_of_a_segment_that_begins_there() {
    let files_from = |rolls_at: i64, from: i64| {
        let mut log = LogFixture::simulated(&SimDisk::new(1), tiered()).open_new();
        for timestamp in [1, 2, 3, 4, 5, 1] {
            append(&mut log, batch(2, 400, 100 * timestamp));
            if [rolls_at, 12].contains(&log.log_end().0) {
                drop(log.roll(at(1_000)).unwrap());
            }
        }
        let files = log.closed_segment_from(Offset(rolls_at), Offset(from));
        files.unwrap().unwrap()
    };
    let (start, split) = files_from(0, 4);
    let (_, rolled) = files_from(4, 4);
    assert_eq!(start, Offset(4));
    assert_eq!(
        split.records.read().unwrap(),
        rolled.records.read().unwrap()
    );
    assert_eq!(parse_offset_index(&split.offset_index).unwrap().len(), 3);
    assert_eq!(split.offset_index, rolled.offset_index);
    assert_eq!(parse_time_index(&split.time_index).unwrap().len(), 3);
    assert!(split.time_index.ends_with(&rolled.time_index));
    // These are within a batch, and after the largest timestamp.
    for from in [5, 10] {
        assert_eq!(files_from(0, from).0, Offset::ZERO);
    }
}

#[test]
fn the_end_of_a_segment_has_only_the_aborted_transactions_that_end_in_it() {
    let mut log = LogFixture::simulated(&SimDisk::new(1), tiered()).open_new();
    for producer in [7, 8] {
        append(&mut log, producer_batch(producer, 0, 0, 1, true));
    }
    for producer in [7, 8] {
        let abort = marker(producer, 0, false);
        try_append(&mut log, abort, 0, AppendOrigin::Coordinator).unwrap();
    }
    append(&mut log, batch(1, 10, 700));
    drop(log.roll(at(1_000)).unwrap());
    let mut aborted_from = |from| {
        let files = log.closed_segment_from(Offset::ZERO, Offset(from));
        let (start, files) = files.unwrap().unwrap();
        assert_eq!(start, Offset(from));
        let aborted = parse_txn_index(&files.txn_index?).unwrap();
        Some(Vec::from_iter(aborted.iter().map(|it| it.producer_id)))
    };
    assert_eq!(aborted_from(2), Some(vec![7, 8]));
    assert_eq!(aborted_from(3), Some(vec![8]));
    assert_eq!(aborted_from(4), None);
}

#[test]
fn a_full_disk_drops_only_local_copies() {
    let mut log = filled_log(&LogFixture::simulated(&SimDisk::new(1), tiered()));
    log.set_uploaded(Some(&Uploaded(9)));
    let mut drop_oldest = || log.drop_oldest_segment(at(1_000), Offset(30)).unwrap();
    assert!(drop_oldest().unwrap().is_uploaded);
    assert_eq!(drop_oldest(), None);
    assert_eq!(offsets(&log), [0, 10, 30]);
}

#[test]
fn the_state_of_the_remote_part_survives_a_power_cut() {
    for seed in 0..20 {
        let disk = SimDisk::new(seed);
        let fixture = LogFixture::simulated(&disk, tiered());
        fixture.disk.sync_dir(Path::new("/")).unwrap();
        let mut log = filled_log(&fixture);
        log.flush(at(0).mono).unwrap();
        log.advance_log_start(&DeletionRequest(Offset(4)));
        expire(&mut log, Some(19));
        drop(log);
        disk.power_cut();
        let (log, _) = fixture.open_after_crash(Offset::ZERO, Offset::ZERO);
        assert_eq!(offsets(&log), [4, 20, 30]);
        assert_eq!(log.reader().epoch_for(Offset(15)), Some(Epoch(1)));
        assert_eq!(log.producer(7).unwrap().txn_first_offset, Some(Offset(0)));
    }
}

#[test]
fn disabling_raises_the_log_start_and_enabling_does_not_lower_it() {
    let disk = SimDisk::new(1);
    let fixture = LogFixture::simulated(&disk, tiered());
    let mut log = filled_log(&fixture);
    expire(&mut log, Some(9));
    log.set_options(small_options());
    assert_eq!(offsets(&log), [0, 10, 30], "there is no proof yet");
    assert!(log.reader().is_tiered());
    log.disable_tiering(&Configured);
    log.set_options(small_options());
    assert!(!log.reader().is_tiered());
    assert_eq!(
        (offsets(&log), log.reader().highest_remote()),
        ([10, 10, 30], None)
    );
    log.set_options(tiered());
    log.close_cleanly(at(0)).unwrap();
    assert_eq!(offsets(&fixture.open_new()), [10, 10, 30]);
}

#[test]
fn retention_without_uploads_raises_the_log_start_only_with_a_permit() {
    let mut log = filled_log(&LogFixture::simulated(&SimDisk::new(1), tiered()));
    expire(&mut log, Some(9));
    let permit = RetentionPermit::new(&Configured);
    for (retention_permit, expected) in [(None, [0, 10, 30]), (Some(permit), [30, 30, 30])] {
        log.set_options(LogOptions {
            tiering: Some(Tiering {
                is_copy_disabled: true,
                ..Tiering::default()
            }),
            retention_ms: Some(1),
            retention_permit,
            ..small_options()
        });
        expire(&mut log, Some(9));
        assert_eq!(offsets(&log), expected);
    }
}

#[test]
fn a_closed_segment_has_its_indexes_epochs_and_a_rebuilt_snapshot() {
    let fixture = LogFixture::simulated(&SimDisk::new(1), tiered());
    let mut log = filled_log(&fixture);
    try_append(&mut log, marker(7, 0, false), 2, AppendOrigin::Coordinator).unwrap();
    drop(log.roll(at(1_000)).unwrap());
    for offset in [10, 20] {
        fixture
            .disk
            .remove_file(&fixture.dir().join(format!("{offset:020}.snapshot")))
            .unwrap();
    }
    let files = log.closed_segment(Offset(10)).unwrap().unwrap();
    assert_eq!(
        files.records.length,
        log.reader().segment_summaries().unwrap()[1].size
    );
    assert!(!parse_offset_index(&files.offset_index).unwrap().is_empty());
    assert_eq!(parse_time_index(&files.time_index).unwrap().len(), 1);
    assert_eq!(files.txn_index, None);
    assert_eq!(
        parse_snapshot(&files.producer_snapshot).unwrap()[0].txn_first_offset,
        Some(Offset(0))
    );
    let epochs = parse_epochs(std::str::from_utf8(&files.leader_epochs).unwrap()).unwrap();
    assert_eq!(epochs.entries(), &log.reader().epoch_entries()[..2]);
    let aborted = log
        .closed_segment(Offset(30))
        .unwrap()
        .unwrap()
        .txn_index
        .unwrap();
    assert_eq!(
        parse_txn_index(&aborted).unwrap()[0].first_offset,
        Offset(0)
    );
    assert!(
        log.closed_segment(Offset(31)).unwrap().is_none(),
        "the active segment"
    );
}

#[test]
fn a_truncation_lowers_the_highest_remote_offset_or_empties_the_log() {
    let mut log = filled_log(&LogFixture::simulated(&SimDisk::new(1), tiered()));
    expire(&mut log, Some(9));
    log.set_uploaded(Some(&Uploaded(29)));
    log.truncate_to(Offset(15), at(0)).unwrap();
    assert_eq!(
        (offsets(&log), log.reader().highest_remote()),
        ([0, 10, 15], Some(Offset(14)))
    );
    assert!(log.producer(7).is_some());
    log.truncate_to(Offset(5), at(0)).unwrap();
    assert_eq!(
        (offsets(&log), log.reader().highest_remote()),
        ([0, 0, 0], None)
    );
}

#[test]
fn a_log_that_started_after_a_diverged_segment_keeps_its_remote_part() {
    let state = state_after(
        &mut filled_log(&LogFixture::simulated(&SimDisk::new(1), tiered())),
        20,
    );
    let mut log = LogFixture::simulated(&SimDisk::new(2), tiered()).open_new();
    log.start_after_remote(&state, at(1_000)).unwrap();
    log.truncate_to(Offset(15), at(1_000)).unwrap();
    assert_eq!(
        (offsets(&log), log.reader().latest_epoch()),
        ([0, 15, 15], Some(Epoch(1)))
    );
}

#[test]
fn a_crash_at_any_step_of_starting_from_remote_storage_leaves_a_consistent_log() {
    let state = state_after(
        &mut filled_log(&LogFixture::simulated(&SimDisk::new(1), tiered())),
        10,
    );
    for step in 0..200 {
        let disk = SimDisk::new(step);
        let fixture = LogFixture::simulated(&disk, tiered());
        fixture.disk.sync_dir(Path::new("/")).unwrap();
        let mut log = fixture.open_new();
        append(&mut log, producer_batch(7, 0, 0, 1, true));
        log.flush(at(0).mono).unwrap();
        disk.crash_at(step + 1);
        let is_complete = log.start_after_remote(&state, at(1_000)).is_ok();
        drop(log);
        disk.disarm();
        disk.power_cut();
        let (log, _) = fixture.open_after_crash(Offset::ZERO, Offset::ZERO);
        if is_complete || log.log_end() > Offset(1) {
            assert_eq!(offsets(&log), [0, 20, 20], "step {step}");
            assert_eq!(log.reader().epoch_for(Offset(19)), Some(Epoch(1)));
            assert_eq!(log.reader().first_unstable_offset(), Some(Offset(0)));
        } else {
            assert!(log.reader().latest_epoch() <= Some(Epoch(0)), "step {step}");
            assert_eq!(log.producer(7).is_some(), log.log_end() == Offset(1));
        }
        if is_complete {
            return assert!(step > 5);
        }
    }
    panic!("the start never completed");
}

#[test]
fn a_start_from_remote_storage_can_be_repeated_after_the_disk_was_full() {
    let state = state_after(
        &mut filled_log(&LogFixture::simulated(&SimDisk::new(1), tiered())),
        10,
    );
    for file in ["leader-epoch-checkpoint", ".snapshot"] {
        let disk = SimDisk::new(2);
        let mut log = LogFixture::simulated(&disk, tiered()).open_new();
        append(&mut log, producer_batch(7, 0, 0, 1, true));

        disk.fail(Op::Write, file, ErrorKind::StorageFull, 1);
        let fault = log.start_after_remote(&state, at(1_000)).unwrap_err();
        assert!(fault.is_transient(), "{fault}");
        assert_eq!(offsets(&log), [0, 0, 1]);

        log.start_after_remote(&state, at(1_000)).unwrap();
        assert_eq!(offsets(&log), [0, 20, 20]);
    }
}

/// Restarts a log at offset 100, with a crash at this step. Returns whether the restart was complete before that.
fn check_restart_with_crash(prepare: fn(&LogFixture) -> Log, step: u64) -> bool {
    let disk = SimDisk::new(step);
    let fixture = LogFixture::simulated(&disk, tiered());
    fixture.disk.sync_dir(Path::new("/")).unwrap();
    let mut log = prepare(&fixture);
    log.flush(at(0).mono).unwrap();
    let old_end = log.log_end();
    disk.crash_at(step);
    let is_complete = log
        .truncate_fully_and_start_at(Offset(100), at(1_000))
        .is_ok();
    drop(log);
    disk.disarm();

    for seed in 0..8 {
        let disk = disk.fork(seed);
        match seed {
            0 => disk.kill(),
            1 => disk.power_cut_losing_all(),
            _ => disk.power_cut(),
        }
        let (log, _) =
            LogFixture::simulated(&disk, tiered()).open_after_crash(old_end, Offset::ZERO);
        if is_complete || log.log_end() > old_end {
            assert_eq!(offsets(&log), [100, 100, 100], "step {step}, seed {seed}");
            assert_eq!(
                log.reader().latest_epoch(),
                None,
                "step {step}, seed {seed}"
            );
        }
    }
    is_complete
}

#[test]
fn a_crash_at_any_step_of_a_restart_leaves_no_deleted_offset_in_the_log() {
    let with_remote_part = |fixture: &LogFixture| {
        let mut log = filled_log(fixture);
        expire(&mut log, Some(19));
        log
    };
    for prepare in [filled_log, with_remote_part, LogFixture::open_new] {
        let last_step = (1..200).find(|step| check_restart_with_crash(prepare, *step));
        assert!(last_step > Some(5), "{last_step:?}");
    }
}

#[test]
fn a_lost_epoch_checkpoint_does_not_raise_the_log_start_at_any_later_start() {
    let fixture = LogFixture::simulated(&SimDisk::new(1), tiered());
    let mut log = filled_log(&fixture);
    expire(&mut log, Some(19));
    log.close_cleanly(at(0)).unwrap();
    let checkpoint = fixture.dir().join("leader-epoch-checkpoint");
    fixture.disk.remove_file(&checkpoint).unwrap();
    for _ in 0..2 {
        let log = fixture.open_new();
        assert_eq!(offsets(&log), [0, 20, 30]);
        assert!(log.reader().is_missing_remote_epochs());
        assert_eq!(log.reader().remote_state().unwrap(), None);
        log.close_cleanly(at(0)).unwrap();
    }
    let mut log = fixture.open_new();
    for epoch in [1, 0] {
        log.restore_epoch(EpochEntry {
            epoch: Epoch(epoch),
            start_offset: Offset(10 * i64::from(epoch)),
        });
    }
    log.close_cleanly(at(0)).unwrap();
    let reader = fixture.open_new().reader();
    assert!(!reader.is_missing_remote_epochs());
    assert_eq!(reader.epoch_for(Offset(15)), Some(Epoch(1)));
}
