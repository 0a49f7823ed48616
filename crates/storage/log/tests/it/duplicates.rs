//! Retries of batches that are deleted, have old timestamps, or are older than the five that the producer state
//! remembers.

use std::assert_matches;

use milena_base::{ErrorCode, Offset, Prng};
use milena_log::{AppendError, AppendOrigin, DeletionRequest, Log, LogOptions, OpenHints};
use milena_records::{BatchBuilder, Compression};

use crate::harness::*;

/// The first offset of the stored copy.
fn retry(log: &mut Log, id: i64, sequence: i32, count: usize) -> Result<Offset, ErrorCode> {
    let batch = producer_batch(id, 0, sequence, count, false);
    match try_append(log, batch, 0, AppendOrigin::Client) {
        Ok(appended) => {
            assert!(appended.duplicate);
            assert_eq!(appended.last, appended.first + (count as i64 - 1));
            Ok(appended.first)
        }
        Err(AppendError::Refused(code, _)) => Err(code),
        Err(fault) => panic!("{fault:?}"),
    }
}

const OUT_OF_ORDER: Result<Offset, ErrorCode> = Err(ErrorCode::OutOfOrderSequenceNumber);

#[test]
fn every_stored_batch_is_recognized_and_no_other() {
    let fixture = LogFixture::new(small_options());
    let mut log = fixture.open_new();
    let mut prng = Prng::new(1);
    // The second producer's sequence numbers wrap around, and the third writes rarely.
    let mut sequences = [100, i32::MAX - 300, 100];
    let mut stored = Vec::new();
    for _ in 0..600 {
        let id = if prng.chance(1, 30) {
            2
        } else {
            prng.below(2) as usize
        };
        let count = 1 + prng.below(4) as usize;
        let sequence = sequences[id];
        let appended = append(
            &mut log,
            producer_batch(id as i64, 0, sequence, count, false),
        );
        stored.push((id as i64, sequence, count, appended.first));
        sequences[id] = sequence.wrapping_add(count as i32) & i32::MAX;
    }
    let end = log.log_end();
    for (id, sequence, count, first) in stored {
        assert_eq!(retry(&mut log, id, sequence, count), Ok(first));
        assert_eq!(retry(&mut log, id, sequence, count + 1), OUT_OF_ORDER);
    }
    assert_eq!(retry(&mut log, 0, 99, 1), OUT_OF_ORDER, "it never arrived");
    assert_eq!(log.log_end(), end);
}

#[test]
fn a_deleted_batch_is_not_reported_as_stored() {
    let fixture = LogFixture::new(small_options());
    let mut log = fixture.open_new();
    for sequence in 0..20 {
        append(&mut log, producer_batch(1, 0, sequence, 1, false));
    }
    log.advance_log_start(&DeletionRequest(Offset(10)));
    assert_eq!(retry(&mut log, 1, 9, 1), OUT_OF_ORDER);
    assert_eq!(retry(&mut log, 1, 10, 1), Ok(Offset(10)));
}

#[test]
fn the_last_five_batches_are_recognized_after_a_restart_although_they_are_deleted() {
    let fixture = LogFixture::new(small_options());
    let mut log = fixture.open_new();
    for sequence in 0..10 {
        append(&mut log, producer_batch(1, 0, sequence, 1, false));
    }
    log.close_cleanly(at(1_000)).unwrap();

    let mut log = fixture.open_new();
    log.advance_log_start(&DeletionRequest(Offset(9)));
    assert_eq!(retry(&mut log, 1, 4, 1), OUT_OF_ORDER);
    for sequence in 5..10 {
        assert_eq!(retry(&mut log, 1, sequence, 1), Ok(Offset(sequence.into())));
    }
}

#[test]
fn the_search_is_bounded_by_the_batches_of_other_producers() {
    let fixture = LogFixture::new(LogOptions::default());
    let mut log = fixture.open_new();
    append(&mut log, producer_batch(2, 0, 0, 1, false));
    for sequence in 0..55_000 {
        append(&mut log, producer_batch(1, 0, sequence, 1, false));
    }
    for sequence in 1..6 {
        append(&mut log, producer_batch(2, 0, sequence, 1, false));
    }
    assert_eq!(retry(&mut log, 1, 0, 1), Ok(Offset(1)));
    assert_eq!(retry(&mut log, 2, 0, 1), OUT_OF_ORDER);
}

#[test]
fn other_records_with_an_old_sequence_number_are_no_retry() {
    for log_append_time in [false, true] {
        let fixture = LogFixture::new(LogOptions {
            log_append_time,
            ..small_options()
        });
        let mut log = fixture.open_new();
        for sequence in 0..20 {
            append(&mut log, producer_batch(1, 0, sequence, 1, false));
        }
        let builder = BatchBuilder::new(Compression::None).producer(1, 0, 0);
        let later = fill(builder, 1, 20, 900);
        assert_matches!(
            try_append(&mut log, later, 0, AppendOrigin::Client),
            Err(AppendError::Refused(ErrorCode::OutOfOrderSequenceNumber, _))
        );
        assert_eq!(retry(&mut log, 1, 0, 1), Ok(Offset(0)));
    }
}

/// Three batches of one producer, with a roll after each of the offsets in `rolls`, of which `deleted` are deleted.
fn with_deleted_batches(fixture: &LogFixture, rolls: &[i32], deleted: i64) -> Log {
    let mut log = fixture.open_new();
    for sequence in 0..3 {
        append(&mut log, producer_batch(1, 0, sequence, 1, false));
        if rolls.contains(&sequence) {
            drop(log.roll(at(1_000)).unwrap());
        }
    }
    log.advance_log_start(&DeletionRequest(Offset(deleted)));
    log
}

fn recognizes_all_three(log: &mut Log) -> bool {
    (0..3).all(|sequence| retry(log, 1, sequence, 1) == Ok(Offset(sequence.into())))
}

#[test]
fn deleted_batches_are_recognized_after_a_restart() {
    for rolls in [&[][..], &[0], &[0, 1], &[2]] {
        for (deleted, clean) in [1, 2, 3]
            .into_iter()
            .flat_map(|it| [(it, true), (it, false)])
        {
            let fixture = LogFixture::new(small_options());
            let log = with_deleted_batches(&fixture, rolls, deleted);
            if clean {
                log.close_cleanly(at(1_000)).unwrap();
            }
            let (mut log, _) = fixture.open(OpenHints {
                clean,
                recovery_point: Offset::ZERO,
                log_start: Offset(deleted),
            });
            assert!(
                recognizes_all_three(&mut log),
                "{rolls:?} {deleted} {clean}"
            );
        }
    }
}

#[test]
fn deleted_batches_are_recognized_after_a_move_and_a_crash() {
    let source_fixture = LogFixture::new(small_options());
    let source = with_deleted_batches(&source_fixture, &[], 3);
    let fixture = LogFixture::new(small_options());
    let mut copy = fixture.open_new();
    copy.truncate_fully_and_start_at(Offset(3), at(1_000))
        .unwrap();
    copy.take_state_of(&source, at(1_000)).unwrap();
    assert!(recognizes_all_three(&mut copy));

    drop(copy);
    let (mut copy, _) = fixture.open_after_crash(Offset(3), Offset(3));
    assert!(recognizes_all_three(&mut copy));
}

#[test]
fn a_batch_with_an_old_timestamp_is_recognized_until_the_second_check() {
    let fixture = LogFixture::new(small_options());
    let mut log = fixture.open_new();
    let much_later = at(1 << 40).wall;
    for sequence in 0..3 {
        append(&mut log, producer_batch(1, 0, sequence, 1, false));
        log.expire_producers(much_later);
    }
    assert!(recognizes_all_three(&mut log));
    log.expire_producers(much_later);
    assert!(log.producer(1).is_none());
}
