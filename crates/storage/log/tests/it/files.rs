//! The number of files that a log keeps open, and of syncs for each file.

use std::path::Path;
use std::sync::Arc;

use milena_base::{Epoch, Offset, TopicPartition};
use milena_disk::{Disk, Op, SimDisk};
use milena_log::{AppendOrigin, Log, OpenHints};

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

#[test]
fn many_logs_accept_records_with_few_open_files() {
    let disk = SimDisk::new(1);
    disk.create_dir_all(Path::new("/data")).expect("it is made");
    disk.open_files().set_max(OPEN_MAX);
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
    disk.open_files().set_max(1);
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
