//! The number of files that a log keeps open, and of syncs for each file.

use std::path::{Path, PathBuf};
use std::sync::Arc;

use milena_base::{Epoch, Instant, Offset, TopicPartition};
use milena_disk::{Disk, FileLimits, Op, SimDisk};
use milena_log::{AppendOrigin, DeletionRequest, Log, OpenHints};

use crate::harness::*;

const LOGS: i32 = 60;
const OPEN_MAX: usize = 7;

fn open(disk: &SimDisk, partition: i32, hints: OpenHints) -> Log {
    let disk: Arc<dyn Disk> = Arc::new(disk.clone());
    let path = format!("/data/t-{partition}");
    let name = TopicPartition::new("t", partition);
    let opened = Log::open(
        disk,
        Path::new(&path),
        name,
        small_options(),
        hints,
        at(1_000),
    );
    opened.expect("the log opens").0
}

fn limit_files(disk: &SimDisk, shared: usize, backlog: usize) {
    let limits = FileLimits {
        shared,
        guaranteed: 0,
        backlog,
    };
    disk.open_files().set_limits(limits, Box::new(|| ()));
}

#[test]
fn an_append_leaves_the_syncs_of_other_files_to_the_background() {
    let disk = SimDisk::new(1);
    disk.create_dir_all(Path::new("/data")).expect("it is made");
    limit_files(&disk, OPEN_MAX, 100);
    let mut logs: Vec<Log> = (0..20).map(|p| open(&disk, p, OpenHints::NEW)).collect();
    for log in &mut logs {
        append(log, batch(1, 60, 500));
    }
    assert_eq!(disk.calls(Op::Sync), 0);

    disk.open_files().close_excess();
    assert!(disk.open_files().count() < OPEN_MAX);
    assert!(disk.calls(Op::Sync) > 20 - OPEN_MAX as u64);
}

#[test]
fn retention_syncs_nothing_while_it_has_the_log() {
    let disk = SimDisk::new(1);
    let fixture = LogFixture::simulated(&disk, small_options());
    let mut log = fixture.open_new();
    for _ in 0..5 {
        append(&mut log, batch(1, 60, 500));
        drop(log.roll(at(1_000)).expect("it rolls"));
    }
    log.advance_log_start(&DeletionRequest(Offset(4)));
    let syncs = || disk.calls(Op::Sync) + disk.calls(Op::SyncDir);

    let before = syncs();
    let result = log.begin_retention(at(1_000), Offset(5)).unwrap();
    assert_eq!((result.segments, syncs()), (4, before));
    let removal = result.removal.unwrap();
    while !removal.is_done() {
        append(&mut log, batch(1, 1, 500));
        removal.step().unwrap();
    }
    let before = syncs();
    log.end_removal(at(1_000).mono).unwrap();
    assert_eq!(syncs(), before);
    let paths = log.take_due_deletions(Instant::NEVER);
    let is_log = |path: &&PathBuf| path.to_string_lossy().ends_with(".log.deleted");
    assert_eq!(paths.iter().filter(is_log).count(), 4);
}

#[test]
fn a_truncation_completes_an_unfinished_removal() {
    let disk = SimDisk::new(1);
    let fixture = LogFixture::simulated(&disk, small_options());
    let mut log = fixture.open_new();
    for _ in 0..3 {
        append(&mut log, batch(1, 60, 500));
        drop(log.roll(at(1_000)).expect("it rolls"));
    }
    log.advance_log_start(&DeletionRequest(Offset(2)));
    let result = log.begin_retention(at(1_000), Offset(3)).unwrap();

    // The new segment has the name of one that the removal has not reached.
    log.truncate_fully_and_start_at(Offset::ZERO, at(1_000))
        .unwrap();
    append(&mut log, batch(1, 60, 500));
    assert!(result.removal.unwrap().is_done());
    log.end_removal(at(1_000).mono).unwrap();
    assert_eq!(read(&log.reader(), 0, 10_000, Offset(1)), [0]);
}

#[test]
fn many_logs_accept_records_with_few_open_files() {
    let disk = SimDisk::new(1);
    disk.create_dir_all(Path::new("/data")).expect("it is made");
    limit_files(&disk, OPEN_MAX, 0);
    let mut logs: Vec<Log> = (0..LOGS).map(|p| open(&disk, p, OpenHints::NEW)).collect();
    for round in 0..5 {
        for log in &mut logs {
            append(log, batch(2, 60, 500));
            let open = disk.open_files().count();
            assert!(open <= OPEN_MAX, "{open} files are open in round {round}");
        }
    }
    for log in &logs {
        let end = log.log_end();
        assert_eq!(read(&log.reader(), 0, 10_000, end), [0, 2, 4, 6, 8]);
        assert!(disk.open_files().count() <= OPEN_MAX);
    }
}

#[test]
fn a_file_is_synced_before_it_is_closed_to_open_another() {
    let disk = SimDisk::new(1);
    disk.create_dir_all(Path::new("/data")).expect("it is made");
    limit_files(&disk, 1, 0);
    let mut logs: Vec<Log> = (0..3).map(|p| open(&disk, p, OpenHints::NEW)).collect();
    for log in &mut logs {
        append(log, batch(1, 60, 500));
    }
    assert!(disk.calls(Op::Sync) >= 2);
    // An error of a sync that nothing has waited for is reported later.
    disk.fail_next(Op::Sync, std::io::ErrorKind::Other);
    append(&mut logs[0], batch(1, 60, 500));
    let failed = logs
        .iter_mut()
        .filter_map(|log| log.flush(at(1_000).mono).err());
    assert_eq!(failed.count(), 1);
}

#[test]
fn each_closed_segment_is_synced_once_even_with_many_waiting_flushes() {
    let syncs = |segments: u64| {
        let disk = SimDisk::new(1);
        let fixture = LogFixture::simulated(&disk, small_options());
        let mut log = fixture.open_new();
        let mut waiting = Vec::new();
        for _ in 0..segments {
            append(&mut log, batch(1, 60, 500));
            waiting.extend(log.roll(at(1_000)).expect("it rolls"));
        }
        let before = disk.calls(Op::Sync) + disk.calls(Op::SyncDir);
        for flush in waiting {
            flush.run().expect("it is synced");
            log.finish_flush(&flush, at(1_000).mono);
        }
        assert_eq!(log.recovery_point(), log.log_end());
        assert!(disk.open_files().count() <= 4, "closed segments are closed");
        disk.calls(Op::Sync) + disk.calls(Op::SyncDir) - before
    };
    let (few, many) = (syncs(10), syncs(100));
    assert!(many <= few * 10, "{few} syncs for 10, {many} for 100");
}

#[test]
fn a_log_survives_a_lack_of_files_or_memory() {
    let disk = SimDisk::new(1);
    let fixture = LogFixture::simulated(&disk, small_options());
    let mut log = fixture.open_new();
    append(&mut log, batch(1, 60, 500));
    log.close_idle_files();
    for op in [Op::Open, Op::Write] {
        for _ in 0..2 {
            disk.fail_next(op, std::io::ErrorKind::OutOfMemory);
            drop(log.roll(at(1_000)));
            let result =
                log.append_as_leader(batch(1, 60, 500), Epoch(0), AppendOrigin::Client, at(1_000));
            disk.heal();
            drop(result);
            append(&mut log, batch(1, 60, 500));
        }
    }
    let end = log.log_end();
    log.truncate_to(Offset(1), at(1_000)).expect("it is cut");
    assert!(end > Offset(4) && log.log_end() == Offset(1));
}
