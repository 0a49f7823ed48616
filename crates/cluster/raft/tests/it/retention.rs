//! When snapshots are written and deleted, and how large their batches are.

use std::time::Duration;

use bytes::Bytes;
use milena_base::{Instant, Now, Offset, Timestamp};
use milena_raft::{
    BATCH_BYTES_MAX, ReplicatedLog, Retention, SnapshotBuilder, SnapshotId, SnapshotPolicy,
    batches_of, walk,
};

use crate::memory_log::MemoryLog;

const EMPTY_SNAPSHOT_BYTES: i64 = 158;

/// Cleans a log with the snapshots 1, 2 and 3, which end in these seconds. Returns the number that remain.
fn remaining(retention: Retention, now_ms: i64) -> usize {
    let mut log = MemoryLog::default();
    log.set_high_watermark(Offset(3));
    for offset in 1..=3 {
        let id = SnapshotId::new(offset, 1);
        let time = Timestamp(offset * 1000);
        let bytes = SnapshotBuilder::new(id, time, (0, None), time).finish(time);
        log.disk().snapshots.insert(id, bytes.concat().into());
    }
    let cleaned = retention.clean(&mut log, Now::from_millis(0, now_ms));
    let count = log.snapshots().len();
    assert_eq!(cleaned.unwrap(), count < 3);
    count
}

#[test]
fn snapshots_beyond_either_limit_are_deleted_except_the_latest() {
    for (bytes_max, age_ms_max, count) in [
        (-1, -1, 3),
        (3 * EMPTY_SNAPSHOT_BYTES, 3000, 3),
        (2 * EMPTY_SNAPSHOT_BYTES, 3000, 2),
        (2 * EMPTY_SNAPSHOT_BYTES - 1, -1, 1),
        (0, -1, 1),
        (-1, 2999, 2),
        (-1, 0, 1),
    ] {
        let retention = Retention {
            bytes_max,
            age_ms_max,
        };
        assert_eq!(remaining(retention, 4000), count, "{retention:?}");
    }
}

#[test]
fn a_snapshot_is_due_after_enough_bytes_or_time_since_the_last_one() {
    let mut policy = SnapshotPolicy::new(100, Some(Duration::from_secs(1)), Instant::ZERO);
    for (bytes, millis, is_due) in [
        (99, 0, false),
        (1, 500, true),
        (1, 1499, false),
        (1, 1500, true),
        (99, 1500, false),
    ] {
        assert_eq!(
            policy.loaded(bytes, Instant::from_millis(millis)),
            is_due,
            "{millis}"
        );
    }
}

#[test]
fn a_large_snapshot_is_written_in_small_batches_and_read_whole() {
    let id = SnapshotId::new(9, 1);
    let time = Timestamp(1);
    let mut builder = SnapshotBuilder::new(id, time, (0, None), time);
    for _ in 0..20 {
        builder.append(Bytes::from(vec![7; 64 * 1024]), time);
    }
    let mut written = builder.take();
    assert_eq!(written.len(), 6, "only the footer is missing");
    written.extend(builder.finish(time));
    let log = MemoryLog::default();
    log.disk().snapshots.insert(id, written.concat().into());
    let batches = walk(log.read_whole_snapshot(id).unwrap());
    let counts = batches.map(|batch| batch.unwrap().values.len());
    assert_eq!(Vec::from_iter(counts), [0, 4, 4, 4, 4, 4, 0]);
}

#[test]
fn a_batch_reserves_64_bytes_for_itself_and_for_each_record() {
    let zeros = Bytes::from(vec![0; BATCH_BYTES_MAX]);
    let count = |sizes: &[usize]| {
        let values = Vec::from_iter(sizes.iter().map(|size| zeros.slice(..size)));
        batches_of(&values).map(|batches| batches.len())
    };
    assert_eq!(count(&[BATCH_BYTES_MAX - 128]), Some(1));
    assert_eq!(count(&[BATCH_BYTES_MAX - 127]), None);
    assert_eq!(count(&[BATCH_BYTES_MAX - 192, 0]), Some(1));
    assert_eq!(count(&[BATCH_BYTES_MAX - 192, 1]), Some(2));
}
