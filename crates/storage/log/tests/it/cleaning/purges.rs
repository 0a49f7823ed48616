//! The purge offset: how far a log lacks tombstones and markers.

use std::path::Path;

use milena_base::Offset;
use milena_disk::SimDisk;
use milena_log::{Log, LogOptions};

use super::rules::{dump, end_txn, new_log, put, put_as_producer, roll};
use super::{clean, clean_holding, cleaner, compacted};
use crate::harness::*;

fn purge_offset(log: &Log) -> i64 {
    log.reader().purge_offset().0
}

fn remove_purge_file(fixture: &LogFixture) {
    let names = fixture.file_names();
    let name = names.iter().find(|it| it.starts_with("03")).unwrap();
    fixture.disk.remove_file(&fixture.dir().join(name)).unwrap();
}

/// A tombstone at offset 1 that expires at 3,000, and later records. Returns the end of the clean part.
fn add_tombstone(log: &mut Log) -> Option<Offset> {
    for record in [("a", "1"), ("a", "-"), ("b", "-"), ("b", "1")] {
        put(log, &[record]);
    }
    roll(log);
    Some(clean(log, None, 2_000, &cleaner()).unwrap().0)
}

#[test]
fn only_the_removal_of_a_last_tombstone_raises_it() {
    let (fixture, mut log) = new_log();
    let cleaned_to = add_tombstone(&mut log);
    clean_holding(&mut log, cleaned_to, 4_000, &cleaner(), Offset(1)).unwrap();
    log.close_cleanly(at(4_000)).unwrap();
    let mut log = fixture.open_new();
    assert_eq!(purge_offset(&log), 0);

    clean(&mut log, cleaned_to, 4_000, &cleaner()).unwrap();
    assert_eq!(purge_offset(&log), 2);
    assert!(
        fixture
            .file_names()
            .contains(&"03000000000000000002.txnindex".into())
    );
}

#[test]
fn the_removal_of_a_marker_raises_it() {
    let (_fixture, mut log) = new_log();
    put_as_producer(&mut log, 7, 0, true, &[("a", "aborted")]);
    end_txn(&mut log, 7, false);
    put_as_producer(&mut log, 7, 1, false, &[("a", "1")]);
    roll(&mut log);
    let mut cleaned_to = None;
    for (now, expected) in [(2_000, 0), (4_000, 0), (6_000, 2)] {
        cleaned_to = Some(clean(&mut log, cleaned_to, now, &cleaner()).unwrap().0);
        assert_eq!(purge_offset(&log), expected, "{:?}", dump(&log));
    }
}

#[test]
fn it_is_durable_before_the_removal() {
    for calls in 1..200 {
        let disk = SimDisk::new(calls);
        let fixture = LogFixture::simulated(&disk, compacted());
        fixture.disk.sync_dir(Path::new("/")).unwrap();
        let mut log = fixture.open_new();
        let cleaned_to = add_tombstone(&mut log);
        log.flush(at(2_000).mono).unwrap();
        disk.crash_at(calls);
        let is_complete = clean(&mut log, cleaned_to, 4_000, &cleaner()).is_ok();
        drop(log);
        disk.power_cut();

        let (log, _) = fixture.open_after_crash(Offset(4), Offset::ZERO);
        let has_tombstone = dump(&log).join(",").contains("a=-");
        assert!(has_tombstone || purge_offset(&log) == 2, "{calls}");
        if is_complete {
            return;
        }
    }
    panic!("the cleaning never completes");
}

#[test]
fn without_the_file_only_a_compacted_log_is_assumed_to_lack_tombstones() {
    let (mut fixture, mut log) = new_log();
    add_tombstone(&mut log);
    log.close_cleanly(at(4_000)).unwrap();
    remove_purge_file(&fixture);

    let mut log = fixture.open_new();
    assert_eq!(purge_offset(&log), 4);
    log.limit_assumed_purge_offset(Offset(3));
    assert_eq!(purge_offset(&log), 3);
    log.close_cleanly(at(4_000)).unwrap();

    fixture.options = LogOptions::default();
    assert_eq!(purge_offset(&fixture.open_new()), 0);
}

#[test]
fn a_copy_keeps_only_the_part_of_its_sources_offset_that_it_has_reached() {
    let (_source_fixture, mut source) = new_log();
    add_tombstone(&mut source);
    let batches = super::rules::all_batches(&source);
    let first = milena_records::check_replicated(batches[0].bytes().clone()).unwrap();

    let (fixture, mut log) = new_log();
    log.adopt_purge_offset(Offset(100)).unwrap();
    log.append_as_follower(&first, at(2_000)).unwrap();
    drop(log);
    let (mut log, _) = fixture.open_after_crash(Offset::ZERO, Offset::ZERO);
    assert_eq!(purge_offset(&log), 2);

    // It is elected before the copy is complete.
    put(&mut log, &[("c", "1")]);
    assert_eq!((purge_offset(&log), log.log_end()), (2, Offset(3)));
}

#[test]
fn a_copied_tombstone_outlasts_its_value_although_it_has_expired() {
    let (_leader_fixture, mut leader) = new_log();
    add_tombstone(&mut leader);
    let tombstone = super::rules::all_batches(&leader)[0].bytes().clone();

    let (_fixture, mut log) = new_log();
    put(&mut log, &[("a", "1")]);
    let fetched = milena_records::check_replicated(tombstone).unwrap();
    log.append_as_follower(&fetched, at(9_000)).unwrap();
    put(&mut log, &[("b", "1")]);
    roll(&mut log);

    let mut cleaned_to = None;
    for (now, expected) in [
        (9_000, "1..1 horizon a=-@1"),
        (9_999, "1..1 horizon a=-@1"),
        (10_000, "2..2 b=1@2"),
    ] {
        cleaned_to = Some(clean(&mut log, cleaned_to, now, &cleaner()).unwrap().0);
        assert_eq!(dump(&log)[0], expected);
    }
}

/// A log that has copied the batches at the offsets 1 and 3 into its active segment, from a source that has removed a
/// tombstone at offset 2.
fn copy_with_gaps(fixture: &LogFixture) -> Log {
    let mut log = fixture.open_new();
    log.adopt_purge_offset(Offset(3)).unwrap();
    for offset in [1, 3] {
        let mut copied = batch(1, 10, 1_000);
        copied.stamp(Offset(offset), milena_base::Epoch(0), None);
        log.append_as_follower(&[copied], at(2_000)).unwrap();
    }
    log
}

#[test]
fn without_the_file_the_gaps_within_a_segment_count() {
    let fixture = LogFixture::new(compacted());
    copy_with_gaps(&fixture).close_cleanly(at(2_000)).unwrap();
    remove_purge_file(&fixture);
    assert_eq!(purge_offset(&fixture.open_new()), 4);

    // After a power cut, no high watermark may be stored yet.
    let (mut log, _) = fixture.open_after_crash(Offset::ZERO, Offset::ZERO);
    log.limit_assumed_purge_offset(Offset::ZERO);
    assert_eq!(purge_offset(&log), 3);
}

#[test]
fn a_first_copy_waits_for_no_sync() {
    let disk = SimDisk::new(1);
    let fixture = LogFixture::simulated(&disk, compacted());
    let mut log = fixture.open_new();
    let before = disk.calls(milena_disk::Op::SyncDir);
    log.adopt_purge_offset(Offset(3)).unwrap();
    assert_eq!(disk.calls(milena_disk::Op::SyncDir), before);
}

#[test]
fn a_restart_does_not_raise_it_for_a_log_that_was_never_cleaned() {
    let (fixture, mut log) = new_log();
    put(&mut log, &[("a", "1")]);
    log.close_cleanly(at(2_000)).unwrap();
    assert_eq!(purge_offset(&fixture.open_new()), 0);
}

#[test]
fn a_restart_does_not_raise_it_for_a_log_that_has_become_compacted() {
    let mut fixture = LogFixture::new(LogOptions::default());
    let mut log = fixture.open_new();
    put(&mut log, &[("a", "1")]);
    fixture.options = compacted();
    log.set_options(compacted());
    put(&mut log, &[("a", "2")]);
    log.close_cleanly(at(2_000)).unwrap();
    assert_eq!(purge_offset(&fixture.open_new()), 0);
}
