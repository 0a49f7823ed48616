//! Repairs of one segment: what they restore, what they refuse, and what a crash or a concurrent change leaves.

use std::assert_matches;
use std::collections::BTreeMap;
use std::io::ErrorKind;
use std::path::Path;

use bytes::Bytes;
use milena_base::Timestamp;
use milena_disk::Op;
use milena_log::{
    AppendOrigin, CleanError, RepairError, RepairStep, SegmentRepair, SourceLogStart,
};
use milena_records::{BatchHeader, HEADER_BYTES};
use milena_testkit::layout;

use super::checks::run_check;
use super::verifier::with_transactions;
use super::*;
use crate::cleaning::cleaner;

/// The files of a stopped log, without a gap marker, which makes it look compacted.
fn compacted() -> Stopped {
    let stopped = Stopped::new();
    stopped.remove_gap_marker();
    stopped
}

fn files(stopped: &Stopped) -> BTreeMap<String, Vec<u8>> {
    stopped.1.files(&stopped.0.dir())
}

fn concatenated(stopped: &Stopped, suffix: &str) -> Vec<u8> {
    let mut files = files(stopped);
    files.retain(|name, _| name.ends_with(suffix));
    files.into_values().flatten().collect()
}

/// Opens the log, and confirms the damage in the segment that holds `offset`.
fn open_damaged(stopped: &Stopped, offset: i64) -> Log {
    let mut log = stopped.open();
    confirm(&mut log, offset);
    log
}

fn confirm(log: &mut Log, offset: i64) {
    // A failed read counts only the second time.
    for _ in 0..2 {
        let check = run_check(&log.reader(), Offset(offset));
        log.finish_check(check, at(START)).unwrap();
    }
    assert!(log.reader().needs_repair());
}

/// Like a consumer's fetch, this verifies nothing, and can end within a batch.
fn fetch(source: &LogReader, offset: Offset) -> Bytes {
    let slice = source.read(offset, 250, Offset::MAX, true).ok();
    let bytes = slice.and_then(|slice| slice.file?.read().ok());
    bytes.unwrap_or_default().into()
}

/// Makes one step, and returns whether the repair is ready.
fn advance(repair: &mut SegmentRepair, source: &LogReader) -> Result<bool, RepairError> {
    match repair.step(200)? {
        RepairStep::Worked { .. } => Ok(false),
        RepairStep::Fetch(offset) => repair.add_fetched(fetch(source, offset)).map(|_| false),
        RepairStep::Ready => Ok(true),
    }
}

fn complete(
    log: &mut Log,
    mut repair: SegmentRepair,
    source: &LogReader,
) -> Result<(), RepairError> {
    for _ in 0..1_000 {
        if advance(&mut repair, source)? {
            return log.finish_repair(repair, at(START));
        }
    }
    panic!("the repair does not end");
}

fn repair(log: &mut Log, source: &Stopped) -> Result<(), RepairError> {
    let base = log.reader().damaged_segments()[0];
    let repair = log.begin_repair(base)?;
    complete(log, repair, &source.open().reader())
}

fn assert_repairs(stopped: &Stopped, log: &mut Log, source: &Stopped) {
    repair(log, source).unwrap();
    assert!(concatenated(stopped, ".log") == concatenated(source, ".log"));
    assert_sound(&log.reader(), "repaired");
}

/// Checks that the repair fails and changes no file, and returns its error.
fn refusal(stopped: &Stopped, source: &Stopped) -> RepairError {
    let mut log = open_damaged(stopped, 10);
    let before = files(stopped);
    let error = repair(&mut log, source).unwrap_err();
    assert!(files(stopped) == before);
    assert!(log.reader().needs_repair());
    error
}

fn flip(stopped: &Stopped, batch: usize, position: usize) {
    stopped.edit(FileKind::Log, 10, |file| {
        file[batch * batch_bytes() + position] ^= 1
    });
}

fn zero_second_half(stopped: &Stopped) {
    stopped.edit(FileKind::Log, 10, |file| {
        let half = file.len() / 2;
        file[half..].fill(0);
    });
}

/// Whether a client can read each batch of the second segment.
fn readable(stopped: &Stopped) -> [bool; 5] {
    let reader = open_damaged(stopped, 10).reader();
    [10, 12, 14, 16, 18].map(|offset| {
        match reader.read_sound(Offset(offset), 1 << 20, Offset::MAX, true) {
            Err(milena_log::ReadError::Damaged(_)) => false,
            read => !read.unwrap().is_empty(),
        }
    })
}

#[test]
fn the_batches_around_a_wrong_offset_and_before_a_cut_stay_readable() {
    // The batch at 14 then claims 15 and 16, or 10 and 11.
    for (bits, expected) in [
        (1, [true, false, false, false, true]),
        (4, [true, false, false, true, true]),
    ] {
        let stopped = Stopped::new();
        stopped.edit(FileKind::Log, 10, |file| {
            file[2 * batch_bytes() + 7] ^= bits
        });
        assert_eq!(readable(&stopped), expected);
    }

    let stopped = Stopped::new();
    let mut log = stopped.open();
    stopped.edit(FileKind::Log, 10, |file| {
        file.truncate(3 * batch_bytes() + 9)
    });
    confirm(&mut log, 10);
    let read = |offset| {
        log.reader()
            .read_sound(Offset(offset), 1 << 20, Offset::MAX, true)
    };
    assert!(read(10).is_ok_and(|it| it.len() as usize == 3 * batch_bytes()));
    assert_matches!(read(16), Err(milena_log::ReadError::Damaged(_)));
}

#[test]
fn a_flipped_bit_in_any_byte_is_repaired() {
    let source = Stopped::new();
    for position in 0..batch_bytes() {
        let stopped = Stopped::new();
        flip(&stopped, 2, position);
        let damaged = files(&stopped);
        let mut log = open_damaged(&stopped, 10);
        assert_repairs(&stopped, &mut log, &source);

        let [(Offset(10), kept)] = &stopped.open().kept_damaged_files()[..] else {
            panic!("the damaged file is not kept");
        };
        let name = "00000000000000000010.log.to-20.damaged-1000000";
        assert!(kept.ends_with(name));
        assert_eq!(files(&stopped)[name], damaged["00000000000000000010.log"]);
        assert!(
            files(&stopped).contains_key("09223372036854775807.txnindex"),
            "the gap marker has moved"
        );
    }
}

#[test]
fn in_a_compacted_log_only_a_flipped_base_offset_is_not_repaired() {
    let source = Stopped::new();
    for position in 0..batch_bytes() {
        let stopped = compacted();
        flip(&stopped, 2, position);
        if position < 8 {
            refusal(&stopped, &source);
        } else {
            assert_repairs(&stopped, &mut open_damaged(&stopped, 10), &source);
        }
    }
}

#[test]
fn lost_batches_are_repaired_only_without_compaction() {
    let cut_in_batch =
        |stopped: &Stopped| stopped.edit(FileKind::Log, 10, |file| file.truncate(300));
    let cut_between = |stopped: &Stopped| {
        stopped.edit(FileKind::Log, 10, |file| file.truncate(2 * batch_bytes()))
    };
    let harms: [fn(&Stopped); 3] = [zero_second_half, cut_in_batch, cut_between];
    let source = Stopped::new();
    for harm in harms {
        let stopped = Stopped::new();
        harm(&stopped);
        assert_repairs(&stopped, &mut open_damaged(&stopped, 10), &source);

        let stopped = compacted();
        harm(&stopped);
        refusal(&stopped, &source);

        // This replica was never compacted, but the source may have been.
        let mut stopped = Stopped::new();
        stopped.0.options.cleanup.compact = true;
        harm(&stopped);
        refusal(&stopped, &source);
    }
}

#[test]
fn a_repaired_bit_does_not_hide_the_cut_end_of_a_compacted_segment() {
    let stopped = compacted();
    flip(&stopped, 1, 70);
    stopped.edit(FileKind::Log, 10, |file| file.truncate(3 * batch_bytes()));
    let error = refusal(&stopped, &Stopped::new());
    assert_matches!(error, RepairError::InvalidCopy);
}

#[test]
fn a_repaired_bit_does_not_hide_a_removed_segment_of_a_compacted_log() {
    let stopped = compacted();
    let mut log = stopped.open();
    stopped.remove(FileKind::Log, 10);
    confirm(&mut log, 10);
    log.reader().store_findings().unwrap();
    drop(log);

    stopped.edit(FileKind::Log, 0, |file| file[70] ^= 1);
    let mut log = open_damaged(&stopped, 0);
    let error = repair(&mut log, &Stopped::new()).unwrap_err();
    assert_matches!(error, RepairError::InvalidCopy);
    assert_eq!(
        log.reader().confirmed_damage(),
        [DamageKind::MissingRecords, DamageKind::Checksum]
    );
}

#[test]
fn a_cut_after_other_damage_is_repaired() {
    let source = Stopped::new();
    for length in [3 * batch_bytes(), 3 * batch_bytes() + 30] {
        let stopped = Stopped::new();
        flip(&stopped, 1, 70);
        stopped.edit(FileKind::Log, 10, |file| file.truncate(length));
        assert_repairs(&stopped, &mut open_damaged(&stopped, 10), &source);
    }

    let stopped = Stopped::new();
    stopped.edit(FileKind::Log, 0, |file| file[70] ^= 1);
    stopped.remove(FileKind::Log, 10);
    assert_repairs(&stopped, &mut open_damaged(&stopped, 0), &source);
}

#[test]
fn a_missing_segment_is_refilled() {
    let source = Stopped::new();
    let stopped = Stopped::new();
    let mut log = stopped.open();
    stopped.remove(FileKind::Log, 10);
    confirm(&mut log, 10);
    assert_repairs(&stopped, &mut log, &source);
    assert_eq!(log.reader().segment_count(), 4);

    // After a restart, the records become part of the previous segment.
    let stopped = Stopped::new();
    stopped.remove(FileKind::Log, 10);
    let mut log = open_damaged(&stopped, 0);
    assert_repairs(&stopped, &mut log, &source);
    assert_eq!(log.reader().segment_count(), 3);
    assert_sound(&stopped.open().reader(), "reopened");
}

#[test]
fn an_unreadable_file_is_repaired() {
    let stopped = Stopped::new();
    let mut log = stopped.open();
    // The rule matches a part of a path, so it has to end before the new file is read.
    stopped
        .1
        .fail(Op::Read, "10.log", ErrorKind::Other, u32::MAX);
    confirm(&mut log, 10);

    let source = Stopped::new().open().reader();
    let mut repair = log.begin_repair(Offset(10)).unwrap();
    while repair.sizes().0 < repair.sizes().1 {
        advance(&mut repair, &source).unwrap();
    }
    stopped.1.heal();
    complete(&mut log, repair, &source).unwrap();
    assert_sound(&log.reader(), "repaired");
}

#[test]
fn replicas_with_different_damage_repair_each_other() {
    let sound = concatenated(&Stopped::new(), ".log");
    for new in [Stopped::new, compacted] {
        let pair = [new(), new()];
        flip(&pair[0], 1, 70);
        flip(&pair[1], 3, 70);
        for (stopped, source) in [(&pair[0], &pair[1]), (&pair[1], &pair[0])] {
            repair(&mut open_damaged(stopped, 10), source).unwrap();
            assert!(concatenated(stopped, ".log") == sound);
        }

        flip(&pair[0], 1, 70);
        flip(&pair[1], 1, 71);
        let error = refusal(&pair[0], &pair[1]);
        assert_matches!(error, RepairError::DamagedSource(Offset(12)));
    }
}

/// A log like that of [`Stopped::new`], whose batches from offset 12 on come from `write`.
fn diverged(write: fn(&mut Log, i64)) -> Stopped {
    Stopped::after(|log| {
        for offset in (0..30).step_by(2) {
            match offset {
                ..12 => drop(append(log, batch(2, 20, START + offset))),
                _ => write(log, offset),
            }
        }
    })
}

#[test]
fn a_source_with_other_records_proves_nothing() {
    let in_later_epoch = diverged(|log, offset| {
        try_append(log, batch(2, 20, offset), 1, AppendOrigin::Client).unwrap();
    });
    let with_other_times = diverged(|log, offset| drop(append(log, batch(2, 20, offset))));
    let with_other_length = diverged(|log, offset| {
        let value_bytes = if offset == 18 { 21 } else { 20 };
        append(log, batch(2, value_bytes, START + offset));
    });

    let stopped = Stopped::new();
    zero_second_half(&stopped);
    for source in [&in_later_epoch, &with_other_times, &with_other_length] {
        refusal(&stopped, source);
    }

    // No intact batch contradicts this source, but the local history does.
    stopped.edit(FileKind::Log, 10, |file| file.fill(0));
    refusal(&stopped, &in_later_epoch);

    let stopped = compacted();
    flip(&stopped, 2, 70);
    refusal(&stopped, &with_other_times);
}

#[test]
fn a_batch_with_a_delete_horizon_does_not_replace_a_lost_one() {
    const DELETE_HORIZON_FLAG: u8 = 0x40;
    let source = Stopped::new();
    source.edit(FileKind::Log, 10, |file| {
        let last = &mut file[4 * batch_bytes()..];
        last[layout::low_byte(layout::ATTRIBUTES)] |= DELETE_HORIZON_FLAG;
        let header = BatchHeader::parse(last).unwrap();
        let crc = header.computed_crc(&last[HEADER_BYTES..]);
        last[layout::CRC].copy_from_slice(&crc.to_be_bytes());
    });

    let stopped = Stopped::new();
    zero_second_half(&stopped);
    let error = refusal(&stopped, &source);
    assert_matches!(error, RepairError::Unproven(Offset(18)));
}

#[test]
fn the_transaction_index_is_restored_or_the_repair_is_refused() {
    let source = with_transactions();
    for is_index_lost in [false, true] {
        let stopped = with_transactions();
        stopped.edit(FileKind::Log, 5, |file| file[70] ^= 1);
        if is_index_lost {
            stopped.remove(FileKind::TxnIndex, 5);
        }
        assert_repairs(&stopped, &mut open_damaged(&stopped, 5), &source);
        assert_eq!(
            concatenated(&stopped, ".txnindex"),
            concatenated(&source, ".txnindex")
        );
    }

    let stopped = with_transactions();
    stopped.remove(FileKind::Log, 5);
    assert_repairs(&stopped, &mut open_damaged(&stopped, 0), &source);
    assert_eq!(
        concatenated(&stopped, ".txnindex"),
        concatenated(&source, ".txnindex")
    );

    let stopped = Stopped::new();
    flip(&stopped, 2, 70);
    stopped.remove(FileKind::ProducerSnapshot, 10);
    let error = refusal(&stopped, &Stopped::new());
    assert_matches!(error, RepairError::UnknownTransactions);
}

#[test]
fn a_copy_that_the_disk_damages_is_not_used() {
    let stopped = Stopped::new();
    flip(&stopped, 2, 70);
    let mut log = open_damaged(&stopped, 10);
    let source = Stopped::new().open().reader();
    let mut repair = log.begin_repair(Offset(10)).unwrap();
    while repair.sizes().0 == 0 {
        advance(&mut repair, &source).unwrap();
    }

    let copy = stopped.0.dir().join("00000000000000000010.log.cleaned");
    stopped.1.flip_bit(&copy, 70, 0).unwrap();
    let result = complete(&mut log, repair, &source);
    assert_matches!(result, Err(RepairError::InvalidCopy));
    assert!(concatenated(&stopped, ".cleaned").is_empty());
}

#[test]
fn a_crash_at_any_call_leaves_the_old_or_the_repaired_segment() {
    let source = with_transactions();
    let exits: [fn(&SimDisk); 3] = [
        SimDisk::power_cut,
        SimDisk::power_cut_losing_all,
        SimDisk::kill,
    ];
    for exit in exits {
        let calls = (1..200).take_while(|call| survives_crash(&source, *call, exit));
        assert!((15..199).contains(&calls.count()));
    }
}

/// Returns false if the repair has fewer calls.
fn survives_crash(source: &Stopped, call: u64, exit: fn(&SimDisk)) -> bool {
    let stopped = with_transactions();
    stopped.edit(FileKind::Log, 0, |file| file[70] ^= 1);
    let file_system = stopped.0.disk.file_system(&stopped.0.dir()).unwrap();
    file_system.unwrap().sync().unwrap();
    let damaged = concatenated(&stopped, ".log");
    let mut log = open_damaged(&stopped, 0);
    stopped.1.crash_at(call);
    let result = repair(&mut log, source);
    let crash = stopped.1.crashed();
    drop(log);
    exit(&stopped.1);

    let (mut log, _) = stopped.0.open_after_crash(Offset(7), Offset::ZERO);
    if concatenated(&stopped, ".log") == damaged {
        assert!(result.is_err(), "a completed repair is lost");
        confirm(&mut log, 0);
        repair(&mut log, source).unwrap();
    }
    for suffix in [".log", ".txnindex", ".cleaned", ".swap"] {
        assert!(
            concatenated(&stopped, suffix) == concatenated(source, suffix),
            "{suffix} after {crash:?}"
        );
    }
    assert_sound(&log.reader(), &format!("{crash:?}"));
    crash.is_some()
}

#[test]
fn a_crash_in_the_swap_keeps_the_producer_snapshot() {
    let stopped = Stopped::new();
    let segment = stopped.path(FileKind::Log, 10);
    let disk = &stopped.0.disk;
    disk.rename(&segment, &segment.with_extension("log.swap"))
        .unwrap();
    stopped.open();
    assert!(
        disk.stat(&stopped.path(FileKind::ProducerSnapshot, 10))
            .unwrap()
            .is_some()
    );
}

#[test]
fn a_damaged_segment_returns_only_its_sound_batches() {
    let stopped = Stopped::new();
    flip(&stopped, 2, 70);
    let mut log = open_damaged(&stopped, 10);
    let reader = log.reader();
    let batches_from = |offset| match reader.read_sound(Offset(offset), u32::MAX, Offset::MAX, true)
    {
        Err(ReadError::Damaged(_)) => None,
        read => Some(read.unwrap().len() as usize / batch_bytes()),
    };
    assert_eq!(
        [0, 10, 14, 16].map(batches_from),
        [Some(5), Some(2), None, Some(2)]
    );
    repair(&mut log, &Stopped::new()).unwrap();
    assert_eq!(batches_from(14), Some(3));
}

/// Applies a change after each number of steps of a repair, and checks the outcome.
fn interleave(change: impl Fn(&mut Log), check: impl Fn(&Stopped, &Log, Result<(), RepairError>)) {
    let source = Stopped::new().open().reader();
    for steps in 0.. {
        let stopped = Stopped::new();
        flip(&stopped, 2, 70);
        let mut log = open_damaged(&stopped, 10);
        let mut repair = log.begin_repair(Offset(10)).unwrap();
        let is_ready = (0..steps).any(|_| advance(&mut repair, &source).unwrap());

        change(&mut log);
        let result = if is_ready {
            log.finish_repair(repair, at(START))
        } else {
            complete(&mut log, repair, &source)
        };
        assert!(
            !files(&stopped)
                .keys()
                .any(|name| name.ends_with(".cleaned"))
        );
        check(&stopped, &log, result);
        if is_ready {
            break;
        }
    }
}

#[test]
fn a_truncation_or_a_deletion_ends_a_repair() {
    let is_ended = |_: &Stopped, log: &Log, result| {
        assert_matches!(result, Err(RepairError::LogChanged));
        assert_sound(&log.reader(), "changed");
        assert_eq!(log.kept_damaged_files(), []);
    };
    let truncate_and_refill = |log: &mut Log| {
        log.truncate_to(Offset(12), at(START)).unwrap();
        append(log, batch(8, 5, START));
        roll(log);
    };
    let delete = |log: &mut Log| {
        for _ in 0..2 {
            log.drop_oldest_segment(at(START), Offset(30)).unwrap();
        }
    };
    interleave(truncate_and_refill, is_ended);
    interleave(delete, is_ended);

    let raise_start = |log: &mut Log| {
        log.advance_log_start(&SourceLogStart(Offset(20)));
    };
    interleave(raise_start, |_, log, result| {
        assert_matches!(result, Err(RepairError::LogChanged));
        assert_eq!(log.kept_damaged_files(), []);
    });
}

#[test]
fn a_repair_follows_a_renamed_directory() {
    interleave(
        |log| log.rename_dir(Path::new("/data/moved-0")).unwrap(),
        |_, log, result| {
            result.unwrap();
            assert_sound(&log.reader(), "moved");
        },
    );
}

#[test]
fn repairs_and_cleanings_exclude_each_other() {
    let stopped = compacted();
    flip(&stopped, 2, 70);
    let mut log = open_damaged(&stopped, 10);
    let end = log.log_end();
    let cleanable = log.cleanable(None, end, Timestamp(START)).unwrap();
    let begin_cleaning =
        |log: &mut Log| log.begin_cleaning(&cleanable, end, Timestamp(START), &cleaner());

    let cleaning = begin_cleaning(&mut log).unwrap();
    assert!(matches!(
        log.begin_repair(Offset(10)),
        Err(RepairError::Cleaning)
    ));
    cleaning.abandon().unwrap();

    let repair = log.begin_repair(Offset(10)).unwrap();
    assert!(matches!(
        begin_cleaning(&mut log),
        Err(CleanError::LogChanged)
    ));
    drop(repair);
    assert!(begin_cleaning(&mut log).is_ok());
}

#[test]
fn readers_and_uploads_that_began_before_the_swap_keep_the_old_file() {
    let stopped = Stopped::new();
    flip(&stopped, 2, 70);
    let mut log = open_damaged(&stopped, 10);
    let reader = log.reader();
    let slice = reader.read(Offset(10), 1, Offset::MAX, true).unwrap();
    let mut upload = reader.scan_segment(Offset(10)).unwrap().unwrap();

    repair(&mut log, &Stopped::new()).unwrap();
    assert_eq!(slice.file.unwrap().read().unwrap().len(), batch_bytes());
    assert_matches!(upload.step(10_000), Err(ReadError::Damaged(_)));
    // That finding belongs to the old segment.
    assert_sound(&reader, "repaired");
}
