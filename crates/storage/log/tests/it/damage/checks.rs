//! Checks of segments: what they confirm, rebuild and discard, and how long a finding lasts.

use std::assert_matches;
use std::io::ErrorKind;

use milena_base::Timestamp;
use milena_disk::Op;
use milena_log::names::FINDINGS;
use milena_log::{AppendOrigin, CheckOutcome, CleanError, SegmentCheck, SourceLogStart};

use super::verifier::with_transactions;
use super::*;
use crate::cleaning::{clean, cleaner};

pub(super) fn run_check(reader: &LogReader, base: Offset) -> SegmentCheck {
    let mut check = reader.check_segment(base);
    while !check.is_complete() {
        check.step(1_000);
    }
    check
}

fn check(log: &mut Log, base: i64) -> CheckOutcome {
    let check = run_check(&log.reader(), Offset(base));
    log.finish_check(check, at(START)).unwrap()
}

fn known(log: &Log) -> Vec<(DamageKind, Range<i64>)> {
    log.reader().findings().iter().map(summary).collect()
}

fn assert_rebuilds(log: &mut Log, base: i64) {
    let outcome = check(log, base);
    assert_matches!(outcome, CheckOutcome::Sound { rebuilt_indexes: 1 });
}

impl Stopped {
    /// Damages or repairs the batch at offset 14.
    fn flip_record(&self) {
        self.edit(FileKind::Log, 10, |file| file[2 * batch_bytes() + 70] ^= 1);
    }

    fn make_unreadable(&self, kind: FileKind, base: i64) {
        let path = self.path(kind, base).display().to_string();
        self.1.fail(Op::Read, &path, ErrorKind::Other, u32::MAX);
    }
}

#[test]
fn a_finding_survives_a_restart_until_its_segment_is_sound() {
    let stopped = Stopped::new();
    stopped.flip_record();
    let mut log = stopped.open();
    check(&mut log, 10);
    assert!(log.reader().needs_repair());
    log.reader().store_findings().unwrap();
    let stored = r#"{"version":1,"findings":[{"segment":10,"kind":"checksum","first_offset":14,"end_offset":20}]}"#;
    assert_eq!(
        stopped.1.files(&stopped.0.dir())[FINDINGS],
        stored.as_bytes()
    );

    stopped.flip_record();
    let mut log = stopped.open();
    assert_eq!(known(&log), [(DamageKind::Checksum, 14..20)]);
    assert_eq!(log.reader().suspect_segments(), [Offset(10)]);
    assert!(!log.reader().needs_repair());

    check(&mut log, 10);
    log.reader().store_findings().unwrap();
    assert_eq!(known(&log), []);
    assert!(!stopped.0.file_names().contains(&FINDINGS.to_owned()));
}

#[test]
fn an_invalid_file_of_findings_makes_all_segments_suspect() {
    let stopped = Stopped::new();
    replace(&stopped.1, &stopped.0.dir().join(FINDINGS), b"{").unwrap();
    assert_eq!(stopped.open().reader().suspect_segments().len(), 4);
}

#[test]
fn a_missing_start_survives_a_crash() {
    let stopped = Stopped::new();
    stopped.remove(FileKind::Log, 0);
    let mut log = stopped.open();
    log.mark_missing_from(Offset(0));
    log.reader().store_findings().unwrap();

    let (log, _) = stopped.0.open_after_crash(Offset(30), Offset::NONE);
    assert_eq!(known(&log), [(DamageKind::MissingStart, 0..10)]);
}

#[test]
fn first_segments_that_were_removed_before_a_crash_are_a_missing_start() {
    let stopped = Stopped::new();
    let mut log = stopped.open();
    for base in [0, 10] {
        stopped.remove(FileKind::Log, base);
        check(&mut log, base);
    }
    log.reader().store_findings().unwrap();

    let (log, _) = stopped.0.open_after_crash(Offset(30), Offset::NONE);
    assert_eq!(known(&log), [(DamageKind::MissingStart, 0..20)]);
    assert_eq!(log.reader().proven_start(), Offset(0));
}

#[test]
fn a_removed_segment_stays_a_hole_among_valid_gaps_until_it_is_put_back() {
    let mut stopped = Stopped::new();
    stopped.0.options.cleanup.compact = true;
    stopped.remove_gap_marker();
    let path = stopped.path(FileKind::Log, 10);
    let content = read_all(&stopped.1, &path, u64::MAX).unwrap().unwrap();

    let mut log = stopped.open();
    stopped.remove(FileKind::Log, 10);
    check(&mut log, 10);
    for _ in 0..2 {
        log.reader().store_findings().unwrap();
        log = stopped.open();
        let cleaned = clean(&mut log, None, START, &cleaner());
        assert_matches!(
            cleaned,
            Err(CleanError::Uncleanable(reason)) if reason.contains("records are missing")
        );
        assert_matches!(check(&mut log, 0), CheckOutcome::Damaged);
        assert_eq!(known(&log), [(DamageKind::MissingRecords, 10..20)]);
    }

    replace(&stopped.1, &path, &content).unwrap();
    let mut log = stopped.open();
    check(&mut log, 0);
    assert_sound(&log.reader(), "put back");
}

#[test]
fn a_finding_ends_with_its_records() {
    let removals: [fn(&mut Log) -> bool; 2] = [
        |log| log.advance_log_start(&SourceLogStart(Offset(20))),
        |log| log.truncate_to(Offset(14), at(START)).unwrap(),
    ];
    for remove in removals {
        let stopped = Stopped::new();
        stopped.flip_record();
        let mut log = stopped.open();
        assert_matches!(check(&mut log, 10), CheckOutcome::Damaged);

        assert!(remove(&mut log));
        assert_eq!(known(&log), []);
        assert!(!log.reader().needs_repair());
    }
}

#[test]
fn a_result_is_discarded_if_the_log_has_changed() {
    let changes: [fn(&mut Log, &Stopped); 3] = [
        |log, _| assert!(log.truncate_to(Offset(12), at(START)).unwrap()),
        |log, _| {
            drop(
                log.retention(at(START + 2 * RETENTION_MS), Offset(30))
                    .unwrap(),
            )
        },
        |log, stopped| *log = stopped.0.open_elsewhere(),
    ];
    for change in changes {
        // The check sees what it would in the middle of the change.
        let stopped = Stopped::new();
        stopped.flip_record();
        let mut log = stopped.open();
        let check = run_check(&log.reader(), Offset(10));
        change(&mut log, &stopped);

        let outcome = log.finish_check(check, at(START)).unwrap();
        assert_matches!(outcome, CheckOutcome::Outdated);
        assert_eq!(known(&log), []);
    }
}

#[test]
fn files_that_fail_while_the_log_is_open_are_found() {
    let stopped = Stopped::new();
    let mut log = stopped.open();
    stopped.remove(FileKind::Log, 0);
    stopped.make_unreadable(FileKind::Log, 10);
    stopped.edit(FileKind::Log, 20, |file| file.truncate(batch_bytes()));

    for base in [0, 10, 10, 20] {
        check(&mut log, base);
    }
    let expected = [
        (DamageKind::MissingFile, 0..10),
        (DamageKind::Unreadable, 10..20),
        (DamageKind::PartialBatch, 22..30),
    ];
    assert_eq!(known(&log), expected);
}

#[test]
fn one_failed_read_only_requests_another_check() {
    let stopped = Stopped::new();
    let mut log = stopped.open();
    for _ in 0..2 {
        stopped.make_unreadable(FileKind::Log, 10);
        check(&mut log, 10);
        assert_eq!(known(&log), []);
        assert_eq!(log.reader().suspect_segments(), [Offset(10)]);

        stopped.1.heal();
        check(&mut log, 10);
        assert_eq!(log.reader().suspect_segments(), []);
    }
}

#[test]
fn a_read_that_fails_in_the_active_segment_requests_its_check() {
    for (position, kind) in [
        (8, DamageKind::PartialBatch),
        (16, DamageKind::InvalidHeader),
    ] {
        let stopped = super::epochs::five_batches();
        stopped.edit(FileKind::Log, 0, |file| file[position] ^= 4);
        let mut log = stopped.open();
        assert!(!log.reader().was_suspected());

        drop(log.reader().read(Offset(0), 1000, Offset::MAX, true));
        assert_eq!(log.reader().suspect_segments(), [Offset(0)]);
        check(&mut log, 0);
        assert_eq!(known(&log), [(kind, 0..10)]);
    }
}

#[test]
fn offset_and_time_indexes_are_rebuilt() {
    let faults: [fn(&Stopped, FileKind); 3] = [
        |stopped, kind| stopped.edit(kind, 10, |index| index.fill(0)),
        |stopped, kind| stopped.remove(kind, 10),
        |stopped, kind| stopped.make_unreadable(kind, 10),
    ];
    for kind in [FileKind::OffsetIndex, FileKind::TimeIndex] {
        for fault in faults {
            let stopped = Stopped::new();
            let mut log = stopped.open();
            let names = stopped.0.file_names();
            fault(&stopped, kind);

            // Until then, retention and lookups use the batches.
            let retention = log.retention(at(START + RETENTION_MS + 12), Offset(30));
            assert_eq!(retention.unwrap().segments, 1);
            let found = log.reader().offset_for_timestamp(Timestamp(START + 15));
            assert_eq!(found.unwrap().unwrap().offset, Offset(15));

            assert_rebuilds(&mut log, 10);
            assert_eq!(stopped.0.file_names().len(), names.len());
            stopped.1.heal();
            assert_sound(&log.reader(), "rebuilt");
            assert_sound(&stopped.open().reader(), "reopened");
        }
    }
}

#[test]
fn a_transaction_index_is_rebuilt_if_the_open_transactions_are_known() {
    let aborted = |log: &Log| log.reader().aborted_transactions(Offset(0), Offset(7));
    let expected = aborted(&with_transactions().open()).unwrap();
    for base in [0, 5] {
        let stopped = with_transactions();
        stopped.make_unreadable(FileKind::TxnIndex, base);
        let mut log = stopped.open();
        assert_matches!(aborted(&log), Err(ReadError::Damaged(_)));

        assert_rebuilds(&mut log, base);
        stopped.1.heal();
        assert_eq!(aborted(&log).unwrap(), expected);
    }

    let stopped = with_transactions();
    stopped.make_unreadable(FileKind::TxnIndex, 5);
    stopped.remove(FileKind::ProducerSnapshot, 5);
    let mut log = stopped.open();
    assert_matches!(check(&mut log, 5), CheckOutcome::ReadFailed(_));
    assert_matches!(check(&mut log, 5), CheckOutcome::Damaged);
}

#[test]
fn the_active_segment_is_closed_to_rebuild_its_index() {
    let stopped = super::epochs::five_batches();
    let mut log = stopped.open();
    stopped.make_unreadable(FileKind::OffsetIndex, 0);
    assert_eq!(read(&log.reader(), 4, 1, Offset::MAX), [4]);

    assert_matches!(check(&mut log, 0), CheckOutcome::Postponed(Some(_)));
    assert_rebuilds(&mut log, 0);
}

#[test]
fn a_log_opens_although_an_index_is_unreadable() {
    for kind in [
        FileKind::OffsetIndex,
        FileKind::TimeIndex,
        FileKind::TxnIndex,
    ] {
        for clean in [true, false] {
            let stopped = Stopped::after(|log| {
                append(log, producer_batch(1, 0, 0, 1, true));
                try_append(log, marker(1, 0, false), 0, AppendOrigin::Coordinator).unwrap();
            });
            // A bad sector is gone once its file is written again.
            stopped.edit(kind, 0, |index| index.fill(0xff));
            stopped.1.fail(Op::Read, kind.suffix(), ErrorKind::Other, 1);

            let (mut log, _) = stopped.0.open(OpenHints {
                clean,
                recovery_point: Offset(2),
                ..OpenHints::NEW
            });
            assert_eq!(log.log_end(), Offset(2));
            roll(&mut log);
            assert_sound(&log.reader(), kind.suffix());
        }
    }
}

#[test]
fn a_wrong_older_leader_epoch_is_found() {
    for (entry, is_wrong) in [
        ("3 6", false),
        ("3 4", true),
        ("3 8", true),
        ("2 6", true),
        ("4 6", true),
    ] {
        let stopped = Stopped::after(|log| {
            for epoch in [0, 0, 0, 3, 3, 3, 5, 5] {
                try_append(log, batch(2, 20, START), epoch, AppendOrigin::Client).unwrap();
            }
            roll(log);
        });
        let path = stopped.0.dir().join("leader-epoch-checkpoint");
        stopped.edit_file(path, |file| {
            *file = format!("0\n3\n0 0\n{entry}\n5 12\n").into()
        });

        let mut log = stopped.open();
        check(&mut log, 0);
        assert_eq!(log.reader().needs_repair(), is_wrong, "{entry}");
    }
}
