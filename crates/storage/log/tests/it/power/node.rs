//! A node with one partition. It uses the log as `broker` does: lock, load, open, append, flush, checkpoint, stop.

use std::fmt;
use std::io;
use std::sync::Arc;

use bytes::Bytes;
use milena_base::{Epoch, Now, Offset, Timestamp, TopicPartition, Uuid};
use milena_disk::{Disk, SimDisk};
use milena_log::{
    AbortedTxn, AppendError, AppendOrigin, Cleanup, Closed, Fault, Flush, Log, LogAppended, LogDir,
    LogOptions, ProducerEntry,
};
use milena_records::{
    BatchBuilder, Compression, ControlType, NewRecord, ValidBatch, batches, marker_batch,
};

use super::expected::{ExpectedState, Stored};
use super::root;

/// Any error. In these tests, all errors come from the disk.
#[derive(Debug)]
pub struct TestError(String);

impl fmt::Display for TestError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

impl From<Fault> for TestError {
    fn from(fault: Fault) -> TestError {
        TestError(fault.to_string())
    }
}

impl From<AppendError> for TestError {
    fn from(error: AppendError) -> TestError {
        TestError(error.to_string())
    }
}

impl From<io::Error> for TestError {
    fn from(error: io::Error) -> TestError {
        TestError(error.to_string())
    }
}

pub type TestResult = Result<(), TestError>;

pub struct Node {
    pub dir: LogDir,
    pub log: Log,
    pub epoch: Epoch,
    /// Flushes of closed segments that did not run yet.
    pub pending_flushes: Vec<Flush>,
}

pub fn partition() -> TopicPartition {
    TopicPartition::new("t", 0)
}

pub const TOPIC_ID: Uuid = Uuid::from_parts(7, 7);

/// Small limits, so that a short script creates segments and index entries, and deletes old segments.
fn options(scale: usize) -> LogOptions {
    let scale = scale as u32;
    LogOptions {
        segment_bytes: 1500 * scale,
        segment_index_bytes: 64,
        index_interval_bytes: 100 * scale,
        retention_bytes: Some(4000 * u64::from(scale)),
        retention_ms: None,
        cleanup: Cleanup {
            delete: true,
            compact: false,
        },
        ..LogOptions::default()
    }
}

impl Node {
    pub fn start(disk: &SimDisk, expected_state: &ExpectedState) -> Result<Node, TestError> {
        let disk: Arc<dyn Disk> = Arc::new(disk.clone());
        let mut dir = LogDir::lock(disk.clone(), root())?;
        dir.load()?;
        let path = dir.partition_path(&partition());
        let hints = dir.hints(&partition());
        let options = options(expected_state.scale);
        let (log, _) = Log::open(disk, &path, partition(), options, hints, expected_state.now)?;
        dir.log_opened(&partition());
        let epoch = log.reader().latest_epoch().unwrap_or(Epoch::ZERO);
        Ok(Node {
            dir,
            log,
            epoch,
            pending_flushes: Vec::new(),
        })
    }

    /// Appends as leader. The batch is added to the truth first, since a crash may leave it in the log.
    pub fn append(
        &mut self,
        expected_state: &mut ExpectedState,
        batch: ValidBatch,
        origin: AppendOrigin,
    ) -> TestResult {
        let base = self.log.log_end();
        let mut stamped = batch.clone();
        stamped.stamp(base, self.epoch, None);
        let stored = Stored {
            base,
            last: stamped.header().last_offset(),
            bytes: stamped.to_bytes(),
        };
        expected_state.batches.retain(|batch| batch.base < base);
        expected_state.batches.push(stored);
        let appended = self
            .log
            .append_as_leader(batch, self.epoch, origin, expected_state.now);
        self.on_appended(expected_state, base, appended?);
        Ok(())
    }

    fn on_appended(
        &mut self,
        expected_state: &mut ExpectedState,
        base: Offset,
        appended: LogAppended,
    ) {
        if appended.duplicate {
            expected_state.batches.retain(|batch| batch.base < base);
        }
        expected_state.appended = self.log.log_end();
        self.pending_flushes.extend(appended.rolled);
    }

    pub fn append_plain(
        &mut self,
        expected_state: &mut ExpectedState,
        value_bytes: usize,
    ) -> TestResult {
        let count = 1 + value_bytes % 4;
        let batch = build(
            expected_state.now.wall,
            None,
            value_bytes * expected_state.scale,
            count,
        );
        self.append(expected_state, batch, AppendOrigin::Client)
    }

    /// Appends batches as a follower, in one call.
    pub fn append_replicated(
        &mut self,
        expected_state: &mut ExpectedState,
        value_bytes: usize,
    ) -> TestResult {
        let base = self.log.log_end();
        let mut next = base;
        let mut batches = Vec::new();
        expected_state.batches.retain(|batch| batch.base < base);
        for count in 1..=3 {
            let mut batch = build(
                expected_state.now.wall,
                None,
                value_bytes * expected_state.scale,
                count,
            );
            batch.stamp(next, self.epoch, None);
            let last = batch.header().last_offset();
            let bytes = batch.to_bytes();
            expected_state.batches.push(Stored {
                base: next,
                last,
                bytes,
            });
            next = last + 1;
            batches.push(batch);
        }
        if let Some(appended) = self.log.append_as_follower(&batches, expected_state.now)? {
            self.on_appended(expected_state, base, appended);
        }
        Ok(())
    }

    pub fn assign_id(&mut self, expected_state: &mut ExpectedState) -> TestResult {
        self.log.assign_topic_id(TOPIC_ID)?;
        expected_state.has_id = true;
        Ok(())
    }

    pub fn flush(&mut self, expected_state: &mut ExpectedState) -> TestResult {
        self.pending_flushes.clear();
        let upto = self.log.log_end();
        self.log.flush(expected_state.now.mono)?;
        expected_state.flushed = expected_state.flushed.max(upto);
        expected_state.before_truncations.clear();
        Ok(())
    }

    /// Runs the oldest flush of a closed segment.
    pub fn run_pending_flush(&mut self, expected_state: &mut ExpectedState) -> TestResult {
        if self.pending_flushes.is_empty() {
            return Ok(());
        }
        let flush = self.pending_flushes.remove(0);
        flush.run()?;
        self.log.finish_flush(&flush, expected_state.now.mono);
        if self.log.recovery_point() > expected_state.flushed {
            expected_state.flushed = self.log.recovery_point();
            expected_state.before_truncations.clear();
        }
        Ok(())
    }

    pub fn checkpoint(&mut self) -> TestResult {
        let name = partition();
        let point = self.log.recovered_from();
        self.dir
            .write_recovery_points([(&name, point)].into_iter())?;
        Ok(())
    }

    pub fn checkpoint_start(&mut self, expected_state: &mut ExpectedState) -> TestResult {
        let name = partition();
        let start = self.log.log_start();
        let inside = start > self.log.first_segment_base();
        let covers_start: Vec<_> = inside.then_some((&name, start)).into_iter().collect();
        self.dir.write_log_starts(covers_start.into_iter())?;
        if inside {
            expected_state.start_confirmed = start;
        }
        Ok(())
    }

    pub fn truncate(&mut self, expected_state: &mut ExpectedState, offset: Offset) -> TestResult {
        let retained = expected_state
            .batches
            .iter()
            .filter(|batch| batch.last < offset);
        let retained: Vec<Stored> = retained.cloned().collect();
        expected_state
            .before_truncations
            .push(expected_state.batches.clone());
        expected_state.flushed = expected_state.flushed.min(offset);
        expected_state.appended = expected_state.appended.min(offset);
        expected_state.batches = retained;
        self.pending_flushes.clear();
        self.log.truncate_to(offset, expected_state.now)?;
        expected_state.before_truncations.clear();
        self.checkpoint()
    }

    pub fn stop_cleanly(self, expected_state: &mut ExpectedState) -> TestResult {
        let Node { dir, log, .. } = self;
        let end = log.log_end();
        let closed = match expected_state.batches.len() % 2 {
            0 => log.close_cleanly(expected_state.now)?,
            _ => close_with_others(&dir, log)?,
        };
        expected_state.flushed = end;
        expected_state.before_truncations.clear();
        let name = partition();
        dir.write_recovery_points([(&name, closed.recovery_point)].into_iter())?;
        let inside = closed.log_start > closed.first_segment_base;
        let covers_start: Vec<_> = inside
            .then_some((&name, closed.log_start))
            .into_iter()
            .collect();
        dir.write_log_starts(covers_start.into_iter())?;
        dir.write_clean_shutdown(1)?;
        Ok(())
    }

    pub fn read_state(&mut self, context: &str) -> RecoveredState {
        RecoveredState::of(&mut self.log, context)
    }
}

/// Closes a log as if it were one of thousands, which share the syncs of their file system.
fn close_with_others(dir: &LogDir, log: Log) -> Result<Closed, TestError> {
    let unsynced = log.close_unsynced()?;
    dir.sync()?;
    if unsynced.rename_staged()? {
        dir.sync()?;
    }
    Ok(unsynced.closed)
}

/// A batch of `count` records. `producer` has the id, the epoch, the first sequence number, and whether it is
/// transactional.
pub fn build(
    now: Timestamp,
    producer: Option<(i64, i16, i32, bool)>,
    value_bytes: usize,
    count: usize,
) -> ValidBatch {
    let mut builder = BatchBuilder::new(Compression::None);
    if let Some((id, epoch, sequence, transactional)) = producer {
        builder = builder
            .producer(id, epoch, sequence)
            .transactional(transactional);
    }
    let value = vec![b'v'; value_bytes];
    for index in 0..count {
        let record = NewRecord {
            timestamp: Timestamp(now.0 + index as i64),
            key: None,
            value: Some(&value),
            headers: &[],
        };
        builder.append(record).expect("a small record");
    }
    builder.build()
}

/// The marker that ends a transaction.
pub fn marker(now: Timestamp, id: i64, epoch: i16, commit: bool) -> ValidBatch {
    let kind = if commit {
        ControlType::Commit
    } else {
        ControlType::Abort
    };
    marker_batch(kind, id, epoch, 7, now).expect("a small record")
}

/// The state of a producer in a snapshot, which has only the producer's last batch.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Producer {
    id: i64,
    epoch: i16,
    coordinator_epoch: i32,
    last_sequence: i32,
    last_offset: Option<Offset>,
    transaction_from: Option<Offset>,
}

impl Producer {
    fn of(entry: &ProducerEntry) -> Producer {
        Producer {
            id: entry.producer_id,
            epoch: entry.producer_epoch,
            coordinator_epoch: entry.coordinator_epoch,
            last_sequence: entry.last_sequence(),
            last_offset: entry.last_batch().map(|batch| batch.last_offset),
            transaction_from: entry.txn_first_offset,
        }
    }
}

/// Everything that a reader finds in a log.
#[derive(Clone, Debug, PartialEq)]
pub struct RecoveredState {
    pub start: Offset,
    pub end: Offset,
    pub batches: Vec<Stored>,
    pub producers: Vec<Producer>,
    pub epochs: Vec<(Epoch, Offset)>,
    pub aborted: Vec<AbortedTxn>,
    pub first_unstable: Option<Offset>,
    pub largest: Option<(Timestamp, Offset)>,
    pub topic_id: Option<Uuid>,
}

impl RecoveredState {
    fn of(log: &mut Log, context: &str) -> RecoveredState {
        // Everything is committed, so only open transactions hold back the last stable offset.
        log.on_high_watermark(log.log_end());
        let reader = log.reader();
        let (start, end) = (log.log_start(), log.log_end());
        let mut found = Vec::new();
        let mut at = start;
        while at < end {
            let slice = reader.read(at, 300, end, true);
            let slice =
                slice.unwrap_or_else(|e| panic!("{context}: {at} of {start}..{end}: {e:?}"));
            let file = slice
                .file
                .unwrap_or_else(|| panic!("{context}: nothing at {at} of {end}"));
            let bytes = file
                .read()
                .unwrap_or_else(|e| panic!("{context}: {at}: {e}"));
            let from = found.len();
            for batch in batches(Bytes::from(bytes)) {
                let batch = batch.unwrap_or_else(|e| panic!("{context}: {at}: {e}"));
                batch
                    .check_crc()
                    .unwrap_or_else(|e| panic!("{context}: {at}: {e}"));
                let header = batch.header();
                found.push(Stored {
                    base: header.base_offset(),
                    last: header.last_offset(),
                    bytes: batch.into_bytes(),
                });
            }
            assert!(
                found.len() > from,
                "a read at {at} of {start}..{end} brings a batch"
            );
            at = found.last().map_or(end, |batch| batch.last + 1);
        }
        let epochs = reader.epoch_entries();
        let largest = reader.max_timestamp().expect("the indexes can be read");
        RecoveredState {
            start,
            end,
            batches: found,
            producers: log.active_producers().map(Producer::of).collect(),
            epochs: epochs
                .iter()
                .map(|entry| (entry.epoch, entry.start_offset))
                .collect(),
            aborted: reader
                .aborted_transactions(start, end)
                .expect("the index can be read"),
            first_unstable: reader.first_unstable_offset(),
            largest: largest.map(|found| (found.timestamp, found.offset)),
            topic_id: log.topic_id(),
        }
    }

    pub fn records(&self) -> u64 {
        (self.end - self.start) as u64
    }

    /// Whether no record is missing from `start` on. The last of the deleted records before it may be back.
    pub fn is_contiguous(&self, start: Offset) -> bool {
        let from = self.batches.partition_point(|batch| batch.last < start);
        let follows = self
            .batches
            .windows(2)
            .all(|pair| pair[0].last + 1 == pair[1].base);
        let reaches_end = self
            .batches
            .last()
            .is_none_or(|last| last.last + 1 == self.end);
        let first_required = self.start.max(start);
        let covers_start = match self.batches.get(from) {
            Some(first) => first.base <= first_required,
            None => first_required >= self.end,
        };
        follows && reaches_end && covers_start
    }

    pub fn summary(&self) -> String {
        let offsets: Vec<_> = self.batches.iter().map(|b| (b.base.0, b.last.0)).collect();
        format!("{}..{}: {offsets:?}", self.start, self.end)
    }

    pub fn check_same(&self, other: &RecoveredState, context: &str) {
        assert_eq!(self.summary(), other.summary(), "{context}");
        assert_eq!(self, other, "{context}");
    }

    /// Each way to find a record gives the same result as reading all records.
    pub fn check_lookups(&self, node: &Node, context: &str) {
        let reader = node.log.reader();
        crate::damage::assert_sound(&reader, context);
        for stored in &self.batches {
            for offset in [stored.base, stored.last] {
                if offset < self.start {
                    continue;
                }
                let slice = reader
                    .read(offset, 1, self.end, true)
                    .expect("within the log");
                assert_eq!(
                    slice.first_offset, stored.base,
                    "{context}: a read at {offset}"
                );
            }
            let epoch = stored.batch().header().leader_epoch();
            let actual = reader.epoch_for(stored.base.max(self.start));
            assert_eq!(actual, Some(epoch), "{context}: epoch at {}", stored.base);
        }
        self.check_timestamps(node, context);
    }

    fn check_timestamps(&self, node: &Node, context: &str) {
        let reader = node.log.reader();
        let mut all = Vec::new();
        for stored in &self.batches {
            let batch = stored.batch();
            for record in batch.records(milena_records::Limits::default()) {
                let record = record.expect("records were not touched");
                if record.offset >= self.start {
                    all.push((record.timestamp, record.offset));
                }
            }
        }
        let stamps: Vec<Timestamp> = all.iter().map(|(at, _)| *at).collect();
        for target in stamps.iter().step_by(3) {
            let first = all
                .iter()
                .find(|(at, _)| at >= target)
                .map(|(_, offset)| *offset);
            let actual = reader
                .offset_for_timestamp(*target)
                .expect("the indexes can be read");
            assert_eq!(
                actual.map(|found| found.offset),
                first,
                "{context}: timestamp {target:?}"
            );
        }
        let largest = stamps.iter().max().copied();
        assert!(
            self.largest.map(|(at, _)| at) >= largest,
            "{context}: the largest timestamp is {largest:?}, not {:?}",
            self.largest
        );
    }

    /// Builds the log again from the batches alone, without indexes, snapshots and checkpoints, and compares the two.
    pub fn check_against_rebuilt(&self, disk: &SimDisk, now: Now, context: &str) {
        let disk = disk.fork(2);
        let path = root().join("t-0");
        for entry in disk.list(&path).expect("it was opened") {
            if !entry.name.ends_with(".log") {
                disk.remove_file(&path.join(&entry.name))
                    .expect("it is listed");
            }
        }
        let hints = milena_log::OpenHints {
            clean: false,
            recovery_point: Offset::NONE,
            log_start: self.start,
        };
        let port: Arc<dyn Disk> = Arc::new(disk);
        let opened = Log::open(port, &path, partition(), options(1), hints, now);
        let (mut log, _) = opened.unwrap_or_else(|e| panic!("{context}: {e}"));
        let rebuilt = RecoveredState::of(&mut log, context);
        let producers = (&self.producers, &rebuilt.producers);
        assert_eq!(self.summary(), rebuilt.summary(), "{context}: rebuilt");
        let mut expected = self.clone();
        expected.clear_before_start();
        let mut actual = rebuilt.clone();
        actual.clear_before_start();
        assert_eq!(
            expected, actual,
            "{context}: rebuilt; producers {producers:?}"
        );
    }

    /// Leaves out what cannot be read from the batches of a log that does not begin at 0.
    fn clear_before_start(&mut self) {
        self.topic_id = None;
        let start = self.start.max(self.offset_after_gaps());
        if start == Offset::ZERO {
            return;
        }
        self.producers
            .retain(|producer| producer.last_offset.is_some_and(|last| last >= start));
        for producer in &mut self.producers {
            producer.coordinator_epoch = -1;
            producer.transaction_from = None;
        }
        self.epochs.retain(|(_, at)| *at > start);
        // A transaction that began before the log start offset seems to begin later.
        self.aborted.clear();
        self.first_unstable = None;
    }

    /// The first offset after the last gap.
    fn offset_after_gaps(&self) -> Offset {
        let gap = self
            .batches
            .windows(2)
            .rfind(|pair| pair[0].last + 1 != pair[1].base);
        match gap {
            Some(pair) => pair[1].base,
            None => self.batches.first().map_or(self.end, |first| first.base),
        }
    }
}
