//! A copy of a partition's log in another log directory.

use std::path::Path;
use std::sync::Arc;

use milena_base::{Epoch, Now, Offset, TopicPartition};
use milena_disk::SimDisk;
use milena_log::{AppendOrigin, DeletionRequest, Log, LogOptions, OpenHints};
use milena_replica::{CopyError, Partition, copy_some};

use crate::machine::{partition, records};

fn now() -> Now {
    Now::from_millis(0, 1_000_000)
}

/// Appends four records in each of these leader epochs.
fn fill(log: &mut Log, epochs: &[i32]) {
    for epoch in epochs {
        let batch = records(4, 1_000_000).build();
        log.append_as_leader(batch, Epoch(*epoch), AppendOrigin::Client, now())
            .unwrap();
    }
}

pub fn log_with(epochs: &[i32]) -> Log {
    let disk = Arc::new(SimDisk::new(3));
    let name = TopicPartition::new("t", 0);
    let opened = Log::open(
        disk,
        Path::new("/t-0"),
        name,
        LogOptions::default(),
        OpenHints::NEW,
        now(),
    );
    let mut log = opened.unwrap().0;
    fill(&mut log, epochs);
    log
}

/// The number of attempts that fail before the copy replaces the log.
fn failed_replacements(partition: &Partition, copy: Log) -> Option<usize> {
    let mut copy = Some(copy);
    (0..10).position(
        |_| match partition.replace_log(&mut copy, |_, _| Ok(()), now()) {
            Ok(_) => true,
            Err(CopyError::Behind) => false,
            Err(error) => panic!("{error:?}"),
        },
    )
}

#[test]
fn a_log_whose_start_offset_is_within_a_batch_is_copied() {
    let mut log = log_with(&[0, 0, 0]);
    let mut copy = log_with(&[]);
    log.advance_log_start(&DeletionRequest(Offset(6)));
    while copy_some(&log.reader(), &mut copy, 1, now()).unwrap() > 0 {}
    assert_eq!((copy.log_start(), copy.log_end()), (Offset(6), Offset(12)));
}

#[test]
fn a_copy_replaces_the_log_only_when_both_have_the_same_batches() {
    let cases: [(&[i32], &[i32], usize); 5] = [
        (&[1, 1], &[1], 0),
        (&[1], &[1, 1], 0),
        (&[1, 3], &[1, 1], 1),
        (&[1, 1, 3], &[1, 2], 1),
        (&[1, 3, 5], &[1, 2, 2, 4], 2),
    ];
    for (epochs, copied, failures) in cases {
        let partition = partition(LogOptions::default());
        partition.with_log(|log| fill(log, epochs));
        assert_eq!(
            failed_replacements(&partition, log_with(copied)),
            Some(failures),
            "{copied:?}"
        );
        let log = partition.reader();
        let offsets = (0..log.log_end().0).step_by(4);
        let stored = offsets.map(|offset| log.epoch_for(Offset(offset)).unwrap().0);
        assert_eq!(Vec::from_iter(stored), epochs);
    }
}

#[test]
fn producers_are_blocked_only_for_the_last_256_kib_of_a_copy() {
    for (batches, failures) in [(2, 0), (3, 1)] {
        let partition = partition(LogOptions::default());
        // It has about 100 KiB.
        let batch = records(7500, 1_000_000).build();
        for _ in 0..batches {
            partition.with_log(|log| {
                drop(
                    log.append_as_leader(batch.clone(), Epoch(0), AppendOrigin::Client, now())
                        .unwrap(),
                )
            });
        }
        assert_eq!(
            failed_replacements(&partition, log_with(&[])),
            Some(failures)
        );
    }
}

fn stored_bytes(log: &milena_log::LogReader) -> Vec<u8> {
    let read = log.read(log.log_start(), 1 << 20, Offset::MAX, true);
    let slice = read.unwrap().file;
    slice.map_or(Vec::new(), |slice| slice.read().unwrap())
}

fn assert_converges(log: &Log, mut copy: Log) {
    for _ in 0..10 {
        copy_some(&log.reader(), &mut copy, 1 << 20, now()).unwrap();
    }
    assert_eq!(copy.log_start(), log.log_start());
    assert!(stored_bytes(&copy.reader()) == stored_bytes(&log.reader()));
}

#[test]
fn a_copy_drops_epochs_that_are_later_than_all_of_its_log() {
    let cases: [(&[i32], &[i32]); 4] = [
        (&[0, 0, 0], &[0, 2]),
        (&[0, 1, 1, 1], &[0, 2, 3]),
        (&[1, 1], &[2, 2, 2]),
        (&[], &[2]),
    ];
    for (epochs, copied) in cases {
        assert_converges(&log_with(epochs), log_with(copied));
    }
}

#[test]
fn a_copy_begins_again_if_its_log_was_truncated_below_its_start() {
    let mut copy = log_with(&[]);
    copy.truncate_fully_and_start_at(Offset(8), now()).unwrap();
    assert_converges(&log_with(&[1, 1, 1]), copy);
}

#[test]
fn a_copy_that_diverges_at_the_start_of_its_log_keeps_no_earlier_batches() {
    let mut log = log_with(&[]);
    log.truncate_fully_and_start_at(Offset(8), now()).unwrap();
    fill(&mut log, &[2]);
    let mut copy = log_with(&[1, 1, 1]);
    copy_some(&log.reader(), &mut copy, 1, now()).unwrap();
    assert_eq!((copy.log_end(), copy.reader().size_bytes()), (Offset(8), 0));
}

#[test]
fn a_log_whose_epoch_history_lacks_its_last_epoch_is_copied_once() {
    let mut log = log_with(&[3, 3, 3]);
    log.assign_epoch_start(Epoch(1), Offset::ZERO);
    let mut copy = log_with(&[]);
    for end in [4, 8, 12, 12] {
        copy_some(&log.reader(), &mut copy, 1, now()).unwrap();
        assert_eq!(copy.log_end(), Offset(end));
    }
}

#[test]
fn a_copy_has_the_epochs_whose_first_batches_were_compacted() {
    let mut log = log_with(&[0]);
    log.assign_epoch_start(Epoch(1), Offset(4));
    let mut batch = records(4, 1_000_000).build();
    batch.stamp(Offset(20), Epoch(1), None);
    log.append_as_follower(&[batch], now()).unwrap();

    let mut copy = log_with(&[]);
    while copy_some(&log.reader(), &mut copy, 1, now()).unwrap() > 0 {}
    assert_eq!(copy.reader().epochs(), log.reader().epochs());
}
