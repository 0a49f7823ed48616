//! Tests the files in which a truncation keeps the removed records.

use std::io::ErrorKind;

use milena_base::{Offset, Timestamp};
use milena_disk::{Op, SimDisk};
use milena_log::{DeletionRequest, KeptTail, Log, LogOptions, RemovedRecords};

use crate::harness::{LogFixture, append, at, batch, small_options};

const DAY_MS: i64 = 24 * 3_600_000;
/// Before the log, at its start, within a segment, at the base of a segment, and within the last one.
const TARGETS: [i64; 5] = [0, 10, 12, 14, 19];

/// A flushed log with the offsets 10 to 19, in segments that begin at 10, 14 and 18.
fn filled(disk: &SimDisk) -> (LogFixture, Log) {
    let fixture = LogFixture::simulated(disk, small_options());
    milena_disk::Disk::sync_dir(disk, "/".as_ref()).unwrap();
    let mut log = fixture.open_new();
    log.truncate_fully_and_start_at(Offset(10), at(0)).unwrap();
    for _ in 0..10 {
        append(&mut log, batch(1, 4000, 500));
    }
    log.flush(at(0).mono).unwrap();
    assert_eq!(log.reader().segment_base_of(Offset(15)), Offset(14));
    (fixture, log)
}

fn truncate(log: &mut Log, offset: i64) {
    log.truncate(Offset(offset), RemovedRecords::Keep, at(0))
        .unwrap();
    assert_eq!(log.log_end(), Offset(offset));
}

fn concatenated(disk: &SimDisk, is_selected: fn(&str) -> bool) -> Vec<u8> {
    let mut files = disk.files("/data/t-0".as_ref());
    files.retain(|name, _| is_selected(name));
    Vec::from_iter(files.into_values()).concat()
}

fn segments(disk: &SimDisk) -> Vec<u8> {
    concatenated(disk, |name| name.ends_with(".log"))
}

fn tails(disk: &SimDisk) -> Vec<u8> {
    concatenated(disk, |name| KeptTail::parse(name).is_some())
}

#[test]
fn every_removed_byte_is_kept_and_the_log_continues() {
    for target in TARGETS {
        let disk = SimDisk::new(1);
        let (fixture, mut log) = filled(&disk);
        let before = segments(&disk);
        truncate(&mut log, target);
        let remaining = segments(&disk);

        append(&mut log, batch(1, 10, 500));
        log.flush(at(0).mono).unwrap();
        disk.power_cut_losing_all();
        let (log, _) = fixture.open_after_crash(Offset(0), Offset(0));
        assert_eq!(log.log_end(), Offset(target + 1));
        assert!([remaining, tails(&disk)].concat() == before, "{target}");
    }
}

#[test]
fn an_ordinary_truncation_keeps_nothing() {
    let disk = SimDisk::new(1);
    let (_, mut log) = filled(&disk);
    log.truncate_to(Offset(12), at(0)).unwrap();
    assert!(tails(&disk).is_empty());
}

#[test]
fn a_copy_has_a_limit_but_a_whole_segment_has_none() {
    for target in [0, 1] {
        let fixture = LogFixture::new(LogOptions::default());
        let mut log = fixture.open_new();
        for _ in 0..66 {
            append(&mut log, batch(1, 1 << 20, 500));
        }
        let expected = if target == 0 {
            log.size_bytes()
        } else {
            64 << 20
        };

        truncate(&mut log, target);
        let kept = fixture.disk.stat(&log.take_all_tails()[0]).unwrap();
        assert_eq!(kept.unwrap().len, expected);
    }
}

#[test]
fn no_failure_to_keep_records_blocks_the_truncation() {
    let faults = [
        (Op::Open, ".removed-"),
        (Op::Write, ".removed-"),
        (Op::Sync, ".removed-"),
        (Op::Rename, ".log"),
        (Op::Open, ".empty"),
        (Op::Rename, ".empty"),
    ];
    for target in TARGETS {
        for (op, path_part) in faults {
            let disk = SimDisk::new(1);
            let (_, mut log) = filled(&disk);
            disk.fail(op, path_part, ErrorKind::Other, 1);

            truncate(&mut log, target);
            assert_eq!(append(&mut log, batch(1, 10, 500)).first, Offset(target));
            assert_eq!(segments(&disk).len() as u64, log.size_bytes());
        }

        let disk = SimDisk::new(1);
        let (_, mut log) = filled(&disk);
        disk.set_quota(Some(1));
        truncate(&mut log, target);
    }
}

#[test]
fn a_power_cut_at_any_step_leaves_each_record_in_the_log_or_in_a_tail() {
    for target in TARGETS {
        for step in 1..80 {
            let disk = SimDisk::new(step);
            let (fixture, mut log) = filled(&disk);
            let before = segments(&disk);
            disk.crash_at(step);
            let result = log.truncate(Offset(target), RemovedRecords::Keep, at(0));
            assert!(result.is_ok() || step < 79, "some steps were not tried");
            disk.disarm();
            disk.power_cut();

            let (log, _) = fixture.open_after_crash(Offset(20), Offset(10));
            assert!(log.log_end() >= Offset(target));
            let removed = before.strip_prefix(&segments(&disk)[..]).unwrap();
            assert!(tails(&disk).ends_with(removed), "{target} at step {step}");
        }
    }
}

#[test]
fn tails_expire_after_seven_days_or_a_shorter_retention_even_after_a_restart() {
    let cases = [
        (None, true, 7),
        (Some(30), true, 7),
        (Some(1), true, 1),
        (Some(1), false, 7),
    ];
    for (retention_days, deletes, days) in cases {
        let (mut fixture, mut log) = filled(&SimDisk::new(1));
        truncate(&mut log, 12);
        fixture.options.retention_ms = retention_days.map(|days| days * DAY_MS);
        fixture.options.cleanup.delete = deletes;

        let (mut log, _) = fixture.open_after_crash(Offset(0), Offset(0));
        assert_eq!(log.take_expired_tails(Timestamp(days * DAY_MS)).len(), 0);
        assert_eq!(
            log.take_expired_tails(Timestamp(days * DAY_MS + 1)).len(),
            3
        );
    }
}

#[test]
fn a_tail_expires_when_the_log_start_passes_it() {
    let (fixture, mut log) = filled(&SimDisk::new(1));
    truncate(&mut log, 12);
    append(&mut log, batch(5, 10, 500));

    log.advance_log_start(&DeletionRequest(Offset(13)));
    assert!(log.take_expired_tails(Timestamp(0)).is_empty());
    log.advance_log_start(&DeletionRequest(Offset(14)));
    let first = fixture
        .dir()
        .join("00000000000000000012.log.to-14.removed-0");
    assert_eq!(log.take_expired_tails(Timestamp(0)), [first]);
}
