use milena_base::{Epoch, Offset, Timestamp};
use milena_log::{LeaderEpochs, SegmentSummary};
use proptest::prelude::*;

use super::*;
use crate::SegmentMetadata;
use crate::catalog::MetadataRecord;
use crate::catalog::testing::{log_in, log_of, segment, shard_of, transition};

fn local(log_start: i64, local_start: i64, log_end: i64, starts: &[(i32, i64)]) -> LocalLog {
    let mut epochs = LeaderEpochs::default();
    for (epoch, offset) in starts {
        epochs.assign(Epoch(*epoch), Offset(*offset));
    }
    epochs.truncate_from_start(Offset(log_start));
    LocalLog {
        log_start: Offset(log_start),
        local_start: Offset(local_start),
        last_stable: Offset(log_end),
        log_end: Offset(log_end),
        leader_epoch: epochs.latest().unwrap().epoch,
        epochs,
    }
}

/// Segments of 100 records in epoch 0.
fn hundreds(count: i64) -> Vec<SegmentMetadata> {
    let make_segment = |n: i64| segment(n as u64, 100 * n, 100 * n + 99, &[(0, 100 * n)]);
    (0..count).map(make_segment).collect()
}

fn starts(expiry: &Expiry<'_>) -> (i64, Vec<i64>) {
    let starts = expiry.segments.iter().map(|entry| entry.start.0);
    (expiry.log_start.0.0, starts.collect())
}

fn unneeded(remote: &RemoteLog, local: &LocalLog) -> Vec<i64> {
    let expiry = expire(remote, local, 0, Retention::default(), Timestamp(0));
    starts(&expiry).1
}

#[test]
fn an_upload_waits_for_the_last_stable_offset_and_the_copy_lag() {
    let summary = |n: i64| SegmentSummary {
        base: Offset(100 * n),
        next_base: (n < 2).then_some(Offset(100 * n + 100)),
        size: 1000,
        max_timestamp: Timestamp(500),
    };
    let segments = [0, 1, 2].map(summary);
    let next = |stable, highest: Option<i64>, ms, bytes| {
        let mut log = local(0, 0, 250, &[(0, 0)]);
        log.last_stable = Offset(stable);
        let lag = CopyLag { ms, bytes };
        let next = next_upload(&segments, &log, highest.map(Offset), lag, Timestamp(600));
        next.map(|segment| segment.base.0)
    };
    assert_eq!(next(99, None, Some(0), None), None);
    assert_eq!(next(100, None, Some(0), None), Some(0));
    assert_eq!(next(250, Some(150), Some(0), None), Some(100));
    assert_eq!(next(250, Some(199), Some(0), None), None);
    assert_eq!(next(250, None, Some(101), Some(2001)), None);
    assert_eq!(next(250, None, Some(100), Some(2001)), Some(0));
    assert_eq!(next(250, None, Some(101), Some(2000)), Some(0));
    let waiting = backlog(&segments, &local(120, 120, 250, &[(0, 0)]), None);
    assert_eq!((waiting.segments, waiting.bytes), (1, 1000));
}

#[test]
fn retention_counts_both_tiers_and_overlaps_once() {
    let mut segments = hundreds(4);
    segments.push(segment(9, 50, 249, &[(0, 50)]));
    let remote = log_of(&segments);
    let log = local(0, 400, 450, &[(0, 0)]);
    let apply = |ms, bytes| {
        let retention = Retention { ms, bytes };
        starts(&expire(&remote, &log, 500, retention, Timestamp(1000)))
    };
    assert_eq!(apply(None, Some(3501)), (0, vec![]));
    assert_eq!(apply(None, Some(3500)), (100, vec![0]));
    assert_eq!(apply(Some(751), None), (250, vec![0, 50, 100]));
}

#[test]
fn a_leader_keeps_the_segments_with_records_that_it_has_lost() {
    let remote = log_of(&hundreds(4));
    let log = local(300, 300, 450, &[(0, 0)]);
    let mut expiry = expire(&remote, &log, 0, Retention::default(), Timestamp(0));
    assert_eq!(starts(&expiry), (300, vec![0, 100, 200]));

    expiry.keep(Offset(199)..Offset(300));
    assert_eq!(starts(&expiry), (300, vec![0]));
}

#[test]
fn the_log_start_passes_deleted_segments_but_not_unknown_ones() {
    let segments = hundreds(4);
    let mut shard = shard_of(&segments);
    for state in [SegmentState::DeleteStarted, SegmentState::DeleteFinished] {
        segments[..2]
            .iter()
            .for_each(|it| shard.apply(&transition(it, state)));
    }
    let log = |local_start| local(0, local_start, 500, &[(0, 0)]);
    let start = |remote: &RemoteLog, local_start| after_deletions(remote, &log(local_start)).0.0;
    assert_eq!(start(&log_in(&shard), 400), 200);
    assert_eq!(start(&log_in(&shard), 150), 150);
    assert_eq!(start(&log_of(&[]), 400), 0);
    let partial = log_of(&segments[2..]);
    assert_eq!(start(&partial, 400), 0);
    let retention = Retention {
        ms: Some(1),
        bytes: Some(1),
    };
    let expiry = expire(&partial, &log(400), 0, retention, Timestamp(1000));
    assert_eq!(starts(&expiry), (0, vec![]));
}

#[test]
fn a_segment_with_a_future_timestamp_expires_by_the_time_of_its_upload() {
    let mut segments = hundreds(2);
    segments[0].max_timestamp = Timestamp(i64::MAX);
    let remote = log_of(&segments);
    let log = local(0, 200, 250, &[(0, 0)]);
    let apply = |ms| {
        let retention = Retention {
            ms: Some(ms),
            bytes: None,
        };
        starts(&expire(&remote, &log, 0, retention, Timestamp(1005))).0
    };
    assert_eq!([apply(1001), apply(1000), apply(1)], [0, 100, 200]);
}

#[test]
fn a_segment_that_was_dated_by_a_zeroed_index_expires_by_the_time_of_its_upload() {
    let mut segments = hundreds(1);
    segments[0].max_timestamp = Timestamp(0);
    let remote = log_of(&segments);
    let log = local(0, 100, 150, &[(0, 0)]);
    let retention = Retention {
        ms: Some(1000),
        bytes: None,
    };
    let start_at = |now| starts(&expire(&remote, &log, 0, retention, Timestamp(now))).0;
    assert_eq!([start_at(1004), start_at(1005)], [0, 100]);
}

#[test]
fn an_upload_that_is_dated_in_the_future_expires_by_the_time_of_the_next() {
    let mut segments = hundreds(2);
    segments[0].max_timestamp = Timestamp(i64::MAX);
    segments[0].event_timestamp = Timestamp(i64::MAX);
    segments[0].state = SegmentState::CopyFinished;
    let remote = log_of(&segments[1..]).with_unrecorded(&segments);
    let log = local(0, 200, 250, &[(0, 0)]);
    let apply = |ms| {
        let retention = Retention {
            ms: Some(ms),
            bytes: None,
        };
        starts(&expire(&remote, &log, 0, retention, Timestamp(1005))).0
    };
    assert_eq!([apply(1001), apply(1000)], [0, 100]);
}

#[test]
fn replicas_that_copied_a_compacted_log_find_each_others_segments() {
    // The records from 120 to 309 were compacted before the second replica copied the log.
    let histories: [&[(i32, i64)]; 2] = [&[(0, 0), (1, 120), (2, 290)], &[(0, 0), (2, 310)]];
    for (uploader, reader) in [(0, 1), (1, 0)] {
        let mut segments = hundreds(4);
        let uploader_log = local(0, 0, 450, histories[uploader]);
        for it in &mut segments {
            it.epochs = segment_epochs(&uploader_log.epochs, it.start_offset, it.end_offset + 1);
        }
        let remote = log_of(&segments);
        let log = local(0, 0, 450, histories[reader]);
        assert_eq!(highest_remote(&remote, &log), Some(Offset(399)));
        assert_eq!(
            remote.first_unknown(&log.epochs, Offset(0)..Offset(450)),
            Some(Offset(400))
        );
        assert_eq!(
            unneeded(&remote, &local(150, 400, 450, histories[reader])),
            [0]
        );
    }
}

#[test]
fn a_segment_is_readable_until_it_diverges_from_the_log() {
    let end = |local_epochs: &[(i32, i64)], segment_epochs_list: &[(i32, i64)]| {
        let remote = log_of(&[segment(1, 100, 199, segment_epochs_list)]);
        let log = local(0, 0, 400, local_epochs);
        remote
            .readable_segment_at(&log.epochs, Offset(110))
            .map(|(_, end)| end.0)
    };
    assert_eq!(
        end(&[(0, 0), (1, 150), (2, 300)], &[(0, 100), (1, 150)]),
        Some(200)
    );
    assert_eq!(end(&[(0, 0), (2, 130)], &[(0, 100)]), Some(130));
    assert_eq!(end(&[(0, 0), (2, 160)], &[(0, 100), (1, 150)]), Some(150));
    assert_eq!(end(&[(0, 0), (2, 105)], &[(0, 100)]), None);
    // The first records of this segment have an old message format.
    assert_eq!(end(&[(1, 0)], &[(1, 150)]), Some(200));
}

#[test]
fn an_abandoned_upload_is_deleted_only_after_it_was_replaced() {
    let mut shard = shard_of(&hundreds(1));
    let log = local(0, 0, 300, &[(0, 0), (1, 300)]);
    let abandoned = segment(8, 100, 219, &[(0, 100)]);
    shard.apply(&transition(&abandoned, SegmentState::CopyStarted));
    for replacement in &hundreds(3)[1..] {
        assert_eq!(unneeded(&log_in(&shard), &log), [0; 0]);
        shard.apply(&transition(replacement, SegmentState::CopyStarted));
        shard.apply(&transition(replacement, SegmentState::CopyFinished));
    }
    assert_eq!(unneeded(&log_in(&shard), &log), [100]);
}

#[test]
fn a_truncated_history_is_deleted_once_the_log_start_passes_it() {
    let remote = log_of(&hundreds(3));
    let epochs = [(0, 0), (1, 150)];
    let elected = local(0, 0, 400, &epochs);
    assert_eq!(highest_remote(&remote, &elected), Some(Offset(99)));
    assert_eq!(unneeded(&remote, &elected), [0; 0]);
    assert_eq!(unneeded(&remote, &local(120, 120, 400, &epochs)), [0]);
    let past = local(150, 150, 400, &epochs);
    assert_eq!(unneeded(&remote, &past), [0, 100, 200]);
}

#[test]
fn a_replaced_leader_keeps_the_segments_of_its_successor() {
    let remote = log_of(&[segment(1, 0, 99, &[(4, 0)])]);
    assert_eq!(unneeded(&remote, &local(200, 200, 300, &[(3, 0)])), [0; 0]);
}

#[test]
fn a_leader_with_an_empty_disk_does_not_delete_the_remote_log() {
    let remote = log_of(&hundreds(3));
    assert_eq!(unneeded(&remote, &local(0, 0, 0, &[(1, 0)])), [0; 0]);
}

fn lost(segments: &[SegmentMetadata], log: &LocalLog) -> (Vec<(i32, i64)>, Option<i64>) {
    let lost = lost_epochs(&log_of(segments), log);
    let found = lost.found.iter().map(|e| (e.epoch.0, e.start_offset.0));
    (found.collect(), lost.unknown_below.map(|offset| offset.0))
}

#[test]
fn lost_epochs_follow_the_history_of_the_local_records() {
    let mut segments = hundreds(3);
    segments.push(segment(9, 100, 199, &[(0, 100), (2, 150)]));
    let elected = local(20, 200, 250, &[(2, 200)]);
    assert_eq!(lost(&segments, &elected), (vec![(2, 150), (0, 20)], None));
    let other = local(0, 200, 250, &[(1, 200)]);
    assert_eq!(lost(&segments, &other), (vec![(0, 0)], None));
    assert_eq!(lost(&segments[1..], &other), (vec![(0, 100)], None));
}

#[test]
fn lost_epochs_are_not_guessed_across_a_gap_or_between_two_histories() {
    let mut segments = hundreds(3);
    let log = local(0, 300, 350, &[(3, 300)]);
    let with_gap = [segments[0].clone(), segments[2].clone()];
    assert_eq!(lost(&with_gap, &log), (vec![(0, 200)], Some(200)));
    segments.push(segment(9, 200, 299, &[(0, 200), (2, 250)]));
    assert_eq!(lost(&segments, &log), (vec![], Some(300)));
}

/// The log has epochs 0, 2 and 4. The other history diverges from it at offset 60.
const LOCAL_EPOCHS: [(i32, i64); 3] = [(0, 0), (2, 60), (4, 130)];
const DIVERGED_EPOCHS: [(i32, i64); 3] = [(0, 0), (1, 80), (3, 120)];

/// A remote log with overlaps, gaps, unfinished segments and two histories, and the ranges that really hold the log.
fn mixed() -> impl Strategy<Value = (RemoteLog, Vec<(u64, i64, i64)>)> {
    let one_segment = (0..180_i64, 1..60_i64, 0..5_u8, 0..5_u8);
    prop::collection::vec(one_segment, 0..30).prop_map(|drawn| {
        let mut shard = shard_of(&[]);
        let mut valid = Vec::new();
        for (id, (start, len, history, state)) in (0_u64..).zip(drawn) {
            let end = (start + len).min(199);
            let source = local(
                0,
                0,
                200,
                if history == 0 {
                    &DIVERGED_EPOCHS
                } else {
                    &LOCAL_EPOCHS
                },
            );
            let mut new = segment(id, start, end, &[]);
            new.broker.0 = i32::from(history == 0);
            new.epochs = segment_epochs(&source.epochs, Offset(start), Offset(end + 1));
            let step = |source: &SegmentMetadata, to| {
                MetadataRecord::transition(source, to, source.broker, Timestamp(5))
            };
            shard.apply(&step(&new, SegmentState::CopyStarted));
            match state {
                0 => {}
                1 => shard.apply(&step(&new, SegmentState::DeleteStarted)),
                _ => shard.apply(&step(&new, SegmentState::CopyFinished)),
            }
            if state > 1 && (history != 0 || end < 60) {
                valid.push((id, start, end));
            }
        }
        (log_in(&shard), valid)
    })
}

proptest! {
    #[test]
    fn the_highest_remote_offset_ends_the_uploaded_prefix((remote, valid) in mixed(), from in 0..200_i64) {
        let is_uploaded = |offset: &i64| valid.iter().any(|(_, start, end)| (start..=end).contains(&offset));
        let expected = (from..).find(|offset| !is_uploaded(offset)).unwrap() - 1;
        let highest = highest_remote(&remote, &local(0, from, 200, &LOCAL_EPOCHS));
        prop_assert_eq!(highest.map_or(from - 1, |highest| highest.0), expected);
        let epochs = local(0, from, 200, &LOCAL_EPOCHS).epochs;
        prop_assert_eq!(remote.first_unknown(&epochs, Offset(from)..Offset(expected + 1)), None);
    }

    #[test]
    fn nothing_that_the_log_needs_is_deleted(
        (remote, valid) in mixed(),
        log_start in 0..200_i64,
        ms in prop::option::of(0..300_i64),
        bytes in prop::option::of(0..2500_u64),
    ) {
        let log = local(log_start, log_start, 200, &LOCAL_EPOCHS);
        let expiry = expire(&remote, &log, 0, Retention { ms, bytes }, Timestamp(200));
        let from = expiry.log_start.0.0;
        let is_uploaded = |offset: &i64| valid.iter().any(|(_, start, end)| (start..=end).contains(&offset));
        prop_assert!((log_start..from).all(|offset| is_uploaded(&offset)));
        if from > log_start && ms.is_none_or(|ms| 200 - (from - 1) < ms) {
            let retained = 10 * (from..200).filter(is_uploaded).count() as u64;
            prop_assert!(bytes.is_some_and(|bytes| retained >= bytes));
        }
        for entry in expiry.segments.iter().filter(|entry| entry.end.0 >= from) {
            let is_valid = valid.iter().any(|(id, ..)| segment(*id, 0, 0, &[]).id.id == entry.id);
            prop_assert!(!is_valid);
            if entry.state == SegmentState::CopyStarted && entry.is_in_lineage(&log.epochs, log.log_end) {
                prop_assert!((entry.start.0.max(from)..=entry.end.0).all(|offset| is_uploaded(&offset)));
            }
        }
    }
}
