//! A leader epoch checkpoint that contradicts the batches.

use std::assert_matches;

use milena_base::Epoch;
use milena_log::{AppendOrigin, SourceLogStart};
use milena_testkit::layout::{self, low_byte};

use super::verifier::{copy, summaries};
use super::*;

pub(super) fn five_batches() -> Stopped {
    Stopped::after(|log| {
        for _ in 0..5 {
            append(log, batch(2, 20, START));
        }
    })
}

#[test]
fn an_epoch_that_begins_too_early_is_removed() {
    let stopped = five_batches();
    let path = stopped.0.dir().join("leader-epoch-checkpoint");
    stopped.edit_file(path, |file| *file = b"0\n2\n0 0\n1 4\n".to_vec());

    assert_eq!(stopped.open().reader().epoch_for(Offset(9)), Some(Epoch(0)));
}

#[test]
fn one_batch_does_not_overrule_the_checkpoint() {
    let stopped = five_batches();
    let last_epoch = 4 * batch_bytes() + low_byte(layout::LEADER_EPOCH);
    stopped.edit(FileKind::Log, 0, |file| file[last_epoch] = 1);

    assert_eq!(stopped.open().reader().epoch_for(Offset(9)), Some(Epoch(0)));
}

/// A batch of two records for each epoch, and a new segment after every `segment_batches` of them.
fn with_epochs(epochs: &[i32], segment_batches: usize) -> Stopped {
    Stopped::after(|log| {
        for segment in epochs.chunks(segment_batches) {
            for epoch in segment {
                try_append(log, batch(2, 20, START), *epoch, AppendOrigin::Client).unwrap();
            }
            roll(log);
        }
    })
}

#[test]
fn epochs_that_fall_after_two_agreeing_batches_are_no_damage() {
    for epochs in [
        [0, 0, 2, 4, 4, 1, 1],
        [0, 2, 2, 4, 4, 2, 2],
        [0, 1, 3, 4, 5, 2, 7],
    ] {
        for segment_batches in 1..=7 {
            for has_crashed in [false, true] {
                let context = format!("{epochs:?}, {segment_batches}, {has_crashed}");
                let stopped = with_epochs(&epochs, segment_batches);
                let mut log = if has_crashed {
                    stopped.0.open_after_crash(Offset(0), Offset::NONE).0
                } else {
                    stopped.open()
                };
                assert_sound(&log.reader(), &context);
                for from in 0..14 {
                    assert!(copy(&log.reader(), from..14).is_ok(), "{context}, {from}");
                }
                assert_eq!(log.reader().epoch_fall(), Some(Offset(10)), "{context}");

                log.advance_log_start(&SourceLogStart(Offset(10)));
                assert_eq!(log.reader().epoch_fall(), None, "{context}");
            }
        }
    }
}

#[test]
fn the_verification_continues_among_falling_epochs() {
    let stopped = with_epochs(&[0, 2, 4, 4, 1, 1], 6);
    stopped.edit(FileKind::Log, 0, |file| file[5 * batch_bytes() + 70] ^= 1);
    assert_eq!(summaries(&stopped), [(DamageKind::Checksum, 10..12)]);
}

#[test]
fn one_wrong_epoch_is_damage_even_next_to_a_fall() {
    let rising = [0, 0, 0, 2, 2, 2, 3, 3];
    let falling = [0, 2, 2, 4, 4, 1, 1, 1];
    for (epochs, wrong_batches) in [
        (rising, &[0, 1, 2, 3, 4, 5, 6, 7][..]),
        (falling, &[0, 1, 2, 3, 5, 6, 7]),
    ] {
        for index in wrong_batches {
            let stopped = with_epochs(&epochs, 8);
            let position = index * batch_bytes() + low_byte(layout::LEADER_EPOCH);
            stopped.edit(FileKind::Log, 0, |file| file[position] ^= 8);
            let found = summaries(&stopped);
            assert_matches!(
                found[..],
                [(DamageKind::LeaderEpoch, _)],
                "{epochs:?}, {index}: {found:?}"
            );
        }
    }
}
