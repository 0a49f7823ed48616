//! The leader epochs of a follower that copies a compacted log.

use milena_base::{Epoch, Offset};
use milena_log::{AppendOrigin, EpochEntry, Log};
use milena_records::{BatchBuilder, Compression, ValidBatch, check_replicated};

use super::rules::{all_batches, dump, keyed, new_log, roll};
use super::{clean, cleaner};
use crate::damage::assert_sound;
use crate::harness::*;

/// Compaction has removed the end of epoch 0, all of the epochs 1 and 3, and the start of epoch 2.
fn compacted_leader() -> (LogFixture, Log, Vec<ValidBatch>) {
    let (fixture, mut log) = new_log();
    for (epoch, key) in [
        (0, "a"),
        (0, "x"),
        (1, "x"),
        (2, "x"),
        (2, "b"),
        (3, "x"),
        (4, "x"),
    ] {
        let batch = keyed(BatchBuilder::new(Compression::None), &[(key, "1")], 500);
        try_append(&mut log, batch, epoch, AppendOrigin::Client).unwrap();
    }
    roll(&mut log);
    clean(&mut log, None, 2_000, &cleaner()).unwrap();
    assert_eq!(dump(&log), ["0..0 a=1@0", "4..4 b=1@4", "6..6 x=1@6"]);

    let batches = all_batches(&log).into_iter();
    let batches = batches.flat_map(|batch| check_replicated(batch.into_bytes()).unwrap());
    (fixture, log, batches.collect())
}

#[test]
fn a_follower_has_the_epochs_of_its_leader_even_after_a_crash() {
    let (_fixture, leader, batches) = compacted_leader();
    let leader = leader.reader();
    for batches_per_fetch in 1..=3 {
        let (fixture, mut follower) = new_log();
        for fetched in batches.chunks(batches_per_fetch) {
            follower.expect_epochs(leader.epochs_for_follower(follower.log_end()));
            follower.append_as_follower(fetched, at(2_000)).unwrap();
        }
        assert_eq!(follower.reader().epochs(), leader.epochs());
        // The copy has no gap between its segments, and still passes the epochs on.
        let passed_on = follower.reader().epochs_for_follower(Offset::ZERO);
        assert_eq!(passed_on, leader.epoch_entries());

        drop(follower);
        let (follower, _) = fixture.open_after_crash(Offset::ZERO, Offset::ZERO);
        assert_eq!(follower.reader().epochs(), leader.epochs());
        assert_sound(&follower.reader(), "the follower");

        follower.close_cleanly(at(2_000)).unwrap();
        assert_eq!(fixture.open_new().reader().epochs(), leader.epochs());
    }
    assert_eq!(leader.epochs_for_follower(leader.log_end()), []);
}

#[test]
fn expected_epochs_that_contradict_the_batches_are_ignored() {
    let entry = |(epoch, start)| EpochEntry {
        epoch: Epoch(epoch),
        start_offset: Offset(start),
    };
    let (_fixture, _leader, batches) = compacted_leader();
    for expected in [[(1, 2), (3, 3)], [(1, 2), (2, 5)], [(2, 0), (4, 4)]] {
        let (_fixture, mut follower) = new_log();
        follower.expect_epochs(expected.map(entry).into());
        follower.append_as_follower(&batches, at(2_000)).unwrap();
        assert_eq!(
            follower.reader().epoch_entries(),
            [(0, 0), (2, 4), (4, 6)].map(entry)
        );
    }
}
