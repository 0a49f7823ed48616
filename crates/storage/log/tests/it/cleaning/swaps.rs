//! A cleaning renames its files without the partition's lock, so anything can happen to the log meanwhile.

use milena_base::Offset;
use milena_disk::{Disk, Op, SimDisk};
use milena_log::{CleanStep, Cleaning, DeletionRequest, Log};

use super::rules::{dump, put, roll};
use super::{cleaner, compacted};
use crate::harness::{LogFixture, at};

const CLEANED: [&str; 3] = ["2..2 a=3@2", "3..3 b=1@3", "4..4 c=1@4"];

fn syncs(disk: &SimDisk) -> u64 {
    disk.calls(Op::Sync) + disk.calls(Op::SyncDir)
}

/// Readers already see the cleaned segment, but its files have not replaced the old ones.
fn half_swapped(disk: &SimDisk) -> (LogFixture, Log, Cleaning) {
    let fixture = LogFixture::simulated(disk, compacted());
    disk.sync_dir("/".as_ref()).unwrap();
    let mut log = fixture.open_new();
    for record in [("a", "1"), ("a", "2"), ("a", "3"), ("b", "1")] {
        put(&mut log, &[record]);
        roll(&mut log);
    }
    put(&mut log, &[("c", "1")]);
    let now = at(2_000);
    log.on_high_watermark(Offset(5));
    log.flush(now.mono).unwrap();
    let cleanable = log.cleanable(None, Offset(5), now.wall).unwrap();
    let started = log.begin_cleaning(&cleanable, Offset(5), now.wall, &cleaner());
    let mut cleaning = started.unwrap();
    assert!((0..100).any(|_| cleaning.step().unwrap() == CleanStep::Ready));

    let before = syncs(disk);
    assert!(log.replace_segments(&mut cleaning, now).unwrap());
    assert_eq!(syncs(disk), before);
    assert_eq!(dump(&log), CLEANED);
    (fixture, log, cleaning)
}

/// Lets the cleaning continue, and returns the records after a crash.
fn after_crash(
    disk: &SimDisk,
    fixture: &LogFixture,
    log: Log,
    mut cleaning: Cleaning,
) -> Vec<String> {
    drop(cleaning.step());
    drop((log, cleaning));
    disk.kill();
    dump(&fixture.open_after_crash(Offset::ZERO, Offset::ZERO).0)
}

#[test]
fn a_swap_takes_no_sync_under_the_lock() {
    let disk = SimDisk::new(1);
    let (fixture, mut log, mut cleaning) = half_swapped(&disk);
    assert_eq!(cleaning.step().unwrap(), CleanStep::Ready);
    let before = syncs(&disk);
    assert!(log.replace_segments(&mut cleaning, at(2_000)).unwrap());
    assert_eq!(syncs(&disk), before);
    assert_eq!(after_crash(&disk, &fixture, log, cleaning), CLEANED);
}

#[test]
fn a_crash_before_the_renames_brings_the_old_segments_back() {
    let disk = SimDisk::new(1);
    let (fixture, log, cleaning) = half_swapped(&disk);
    drop((log, cleaning));
    disk.power_cut();
    let (log, _) = fixture.open_after_crash(Offset(5), Offset::ZERO);
    assert_eq!(dump(&log)[..2], ["0..0 a=1@0", "1..1 a=2@1"]);
    assert_eq!(dump(&log)[2..], CLEANED);
}

#[test]
fn late_renames_do_not_undo_a_truncation() {
    let disk = SimDisk::new(1);
    let (fixture, mut log, cleaning) = half_swapped(&disk);
    log.truncate_to(Offset(3), at(2_000)).unwrap();
    assert_eq!(after_crash(&disk, &fixture, log, cleaning), CLEANED[..1]);
}

#[test]
fn late_renames_do_not_undo_a_deletion() {
    let disk = SimDisk::new(1);
    let (fixture, mut log, cleaning) = half_swapped(&disk);
    log.advance_log_start(&DeletionRequest(Offset(4)));
    let result = log.begin_retention(at(2_000), Offset(5)).unwrap();
    let removal = result.removal.unwrap();
    (0..10).for_each(|_| removal.step().unwrap());
    log.end_removal(at(2_000).mono).unwrap();
    assert_eq!(after_crash(&disk, &fixture, log, cleaning), CLEANED[2..]);
}

#[test]
fn a_clean_stop_completes_the_swap() {
    let disk = SimDisk::new(1);
    let (fixture, log, _cleaning) = half_swapped(&disk);
    log.close_cleanly(at(2_000)).unwrap();
    disk.power_cut_losing_all();
    let (log, _) = fixture.open_after_crash(Offset(5), Offset::ZERO);
    assert_eq!(dump(&log), CLEANED);
}

#[test]
fn an_abandoned_cleaning_renames_its_files_without_the_lock() {
    let disk = SimDisk::new(1);
    let (_fixture, mut log, cleaning) = half_swapped(&disk);
    cleaning.abandon().unwrap();
    let before = syncs(&disk);
    log.complete_swap().unwrap();
    assert_eq!(syncs(&disk), before);
}
