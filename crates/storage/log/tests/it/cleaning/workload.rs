//! Random operations on a compacted log on a simulated disk, and its model.

use std::path::Path;

use milena_base::{Offset, Prng, Timestamp};
use milena_disk::{Disk, SimDisk};
use milena_log::{
    AppendOrigin, CleanError, CleanStep, CleanerOptions, Log, LogOptions, OpenHints, remove_files,
};
use milena_records::{BatchBuilder, Compression, NewRecord, ValidBatch};
use milena_testkit::for_each_seed;

use super::model::{ComparisonCounts, Model, Stored, TxnEnd};
use super::{cleaner, compacted};
use crate::harness::*;

const KEYS: u64 = 12;
const PRODUCERS: u64 = 4;
/// The time at which all cleaning tests begin.
const BEGIN: i64 = 10_000;

pub struct Workload {
    pub prng: Prng,
    pub fixture: LogFixture,
    pub log: Log,
    pub model: Model,
    pub now: i64,
    pub cleaner: CleanerOptions,
    next_sequence: [i32; PRODUCERS as usize],
    open: [bool; PRODUCERS as usize],
    flushed: Offset,
    /// Whether the disk failed during an append, so that the batch may or may not be there.
    pub has_failed: bool,
}

#[derive(Debug, Default)]
struct Counts {
    runs: u64,
    cleanings: u64,
    interrupted: u64,
    crashes: u64,
}

#[test]
fn random_operations_always_keep_the_newest_record_of_each_key() {
    let (mut counts, mut compared) = (Counts::default(), ComparisonCounts::default());
    for_each_seed(30, |seed| {
        counts.runs += 1;
        let disk = SimDisk::new(seed);
        let mut workload = Workload::new(seed, &disk);
        for _ in 0..120 {
            workload.step(&mut counts);
            workload.check(&mut compared);
        }
    });
    println!("{counts:?} {compared:?}");
    assert!(counts.cleanings > 100 && counts.interrupted > 10 && counts.crashes > 30);
    assert!(compared.dropped > 1_000 && compared.aborted > 100);
    assert!(compared.tombstones_kept > 100 && compared.tombstones_removed > 100);
}

impl Workload {
    pub fn new(seed: u64, disk: &SimDisk) -> Workload {
        let mut prng = Prng::new(seed);
        let options = LogOptions {
            segment_bytes: 800 + prng.below(3_000) as u32,
            delete_retention_ms: 1_000,
            ..compacted()
        };
        let fixture = LogFixture::simulated(disk, options);
        // The data directory itself is durable, as after formatting.
        disk.sync_dir(Path::new("/")).expect("a fresh disk");
        let log = fixture.open(OpenHints::NEW).0;
        let keys_max = 4 + prng.below(40);
        Workload {
            log,
            fixture,
            model: Model::default(),
            now: BEGIN,
            cleaner: CleanerOptions {
                // The map is sometimes too small for all keys.
                dedupe_buffer_bytes: 24 * keys_max,
                io_buffer_bytes: 100 + prng.below(3_000) as usize,
                ..cleaner()
            },
            prng,
            next_sequence: [0; PRODUCERS as usize],
            open: [false; PRODUCERS as usize],
            flushed: Offset::ZERO,
            has_failed: false,
        }
    }

    fn step(&mut self, counts: &mut Counts) {
        self.now += self.prng.below(60) as i64;
        match self.prng.below(100) {
            0..45 => self.append_plain(),
            45..70 => self.append_of_producer(),
            70..80 => self.end_transaction(),
            80..84 => drop(self.log.roll(at(self.now)).expect("it rolls")),
            84..86 => self.now += 700,
            86..96 => {
                counts.cleanings += 1;
                self.flush();
                let interrupt = self.prng.chance(1, 4).then(|| self.prng.below(12));
                let cleaned = self.clean(interrupt);
                counts.interrupted += u64::from(cleaned.is_err());
            }
            96..98 => self.stop_and_start(),
            _ => {
                counts.crashes += 1;
                self.flush();
                self.crash();
            }
        }
        let due = self.log.take_due_deletions(at(self.now).mono);
        remove_files(&*self.fixture.disk, &due).expect("they go");
    }

    fn check(&self, compared: &mut ComparisonCounts) {
        let retention = self.fixture.options.delete_retention_ms;
        self.model.check(&self.log, retention, compared);
    }

    pub fn grow(&mut self, steps: u64) {
        for _ in 0..steps {
            self.now += self.prng.below(20) as i64;
            match self.prng.below(10) {
                0..5 => self.append_plain(),
                5..8 => self.append_of_producer(),
                _ => self.end_transaction(),
            }
        }
        self.flush();
    }

    /// Commits and flushes everything that was appended.
    pub fn flush(&mut self) {
        self.log.on_high_watermark(self.log.log_end());
        self.log.flush(at(self.now).mono).expect("it is flushed");
        self.flushed = self.log.recovery_point();
    }

    /// Runs one cleaning. With `interrupt_after`, it is abandoned after that many steps.
    pub fn clean(&mut self, interrupt_after: Option<u64>) -> Result<(), CleanError> {
        let now = at(self.now);
        let high_watermark = self.log.log_end();
        let from = Some(Offset(self.model.cleaned_to));
        let cleanable = self.log.cleanable(from, high_watermark, now.wall);
        let cleanable = cleanable.map_err(CleanError::Fault)?;
        if !cleanable.is_due(0.0) {
            return Ok(());
        }
        // The retention time of a tombstone begins with the first cleaning that copies it, even if that cleaning was
        // abandoned, or its map was full before.
        let dirty_from = self.model.dirty_from;
        let uncleanable = cleanable.first_uncleanable.0;
        self.model.cleanings.push((self.now, uncleanable));
        self.model.dirty_from = uncleanable.max(dirty_from);
        let log = &mut self.log;
        let mut cleaning =
            log.begin_cleaning(&cleanable, high_watermark, now.wall, &self.cleaner)?;
        let mut steps = 0;
        loop {
            if interrupt_after.is_some_and(|after| steps >= after) {
                cleaning.abandon().map_err(CleanError::Fault)?;
                return Err(CleanError::LogChanged);
            }
            steps += 1;
            match cleaning.step()? {
                CleanStep::Worked { .. } => {}
                CleanStep::Ready => {
                    let replaced = log.replace_segments(&mut cleaning, now);
                    assert!(replaced.map_err(CleanError::Fault)?);
                }
                CleanStep::Done { cleaned_to } => {
                    assert!(cleaned_to.0 > self.model.cleaned_to);
                    self.model.cleaned_to = cleaned_to.0;
                    self.model.dirty_from = cleaned_to.0.max(dirty_from);
                    return Ok(());
                }
            }
        }
    }

    fn stop_and_start(&mut self) {
        let fresh = self.fixture.open_elsewhere();
        let log = std::mem::replace(&mut self.log, fresh);
        log.close_cleanly(at(self.now)).expect("it closes");
        self.log = self.fixture.open(OpenHints::NEW).0;
        self.log.on_high_watermark(self.log.log_end());
    }

    /// Kills the process. All flushed records are still there.
    fn crash(&mut self) {
        let fresh = self.fixture.open_elsewhere();
        drop(std::mem::replace(&mut self.log, fresh));
        self.reopen();
    }

    pub fn reopen(&mut self) {
        // The checkpoint may be older than the last flush.
        let recovery_point = if self.prng.chance(1, 2) {
            self.flushed
        } else {
            Offset(self.prng.below(self.flushed.0 as u64 + 1) as i64)
        };
        self.log = self
            .fixture
            .open_after_crash(recovery_point, Offset::ZERO)
            .0;
        self.log.on_high_watermark(self.log.log_end());
    }

    /// The same log on another disk. It is not opened yet.
    pub fn fork_on(&self, disk: &SimDisk) -> Workload {
        let mut fixture = LogFixture::simulated(&SimDisk::new(1), self.fixture.options.clone());
        let log = fixture.open_elsewhere();
        fixture.disk = std::sync::Arc::new(disk.clone());
        Workload {
            prng: self.prng.clone(),
            fixture,
            log,
            model: self.model.clone(),
            now: self.now,
            cleaner: self.cleaner,
            next_sequence: self.next_sequence,
            open: self.open,
            flushed: self.flushed,
            has_failed: false,
        }
    }

    fn append(&mut self, batch: ValidBatch, origin: AppendOrigin) -> i64 {
        let first = self.log.log_end();
        let count = batch.header().last_offset() - batch.header().base_offset() + 1;
        let epoch = milena_base::Epoch(0);
        let appended = self
            .log
            .append_as_leader(batch, epoch, origin, at(self.now));
        self.has_failed |= appended.is_err();
        self.model.end = first.0 + count;
        first.0
    }

    pub fn append_plain(&mut self) {
        let codec = match self.prng.below(3) {
            0 => Compression::Lz4,
            _ => Compression::None,
        };
        self.append_keyed(BatchBuilder::new(codec), None);
    }

    fn append_keyed(&mut self, mut builder: BatchBuilder, txn: Option<i64>) -> i32 {
        let count = 1 + self.prng.below(5);
        let mut records = Vec::new();
        for _ in 0..count {
            // Some keys are written often, others very rarely.
            let key = if self.prng.chance(1, 8) {
                KEYS + self.prng.below(60)
            } else {
                self.prng.below(KEYS)
            };
            let key = format!("key-{key}").into_bytes();
            let value = (!self.prng.chance(1, 4)).then(|| {
                let length = self.prng.below(60) as usize;
                vec![b'a' + self.prng.below(26) as u8; length]
            });
            let record = NewRecord {
                timestamp: Timestamp(self.now),
                key: Some(&key),
                value: value.as_deref(),
                headers: &[],
            };
            builder.append(record).expect("it fits");
            let timestamp = self.now;
            records.push(Stored {
                key,
                value,
                timestamp,
                txn,
            });
        }
        let first = self.append(builder.build(), AppendOrigin::Client);
        self.model.records.extend((first..).zip(records));
        count as i32
    }

    pub fn append_of_producer(&mut self) {
        let index = self.prng.below(PRODUCERS) as usize;
        let (id, sequence) = (index as i64, self.next_sequence[index]);
        // Producer 0 is idempotent, but not transactional.
        let is_transactional = index > 0;
        let builder = BatchBuilder::new(Compression::None)
            .producer(id, 0, sequence)
            .transactional(is_transactional);
        let count = self.append_keyed(builder, is_transactional.then_some(id));
        self.next_sequence[index] += count;
        self.open[index] = is_transactional;
        let last = self.next_sequence[index] - 1;
        self.model.sequences.insert(id, last);
        self.model.sequence_history.push((self.model.end, id, last));
    }

    pub fn end_transaction(&mut self) {
        let index = 1 + self.prng.below(PRODUCERS - 1) as usize;
        if !std::mem::take(&mut self.open[index]) {
            return;
        }
        let commit = self.prng.chance(1, 2);
        let producer = index as i64;
        let marker = self.append(marker(producer, 0, commit), AppendOrigin::Coordinator);
        self.model.txn_ends.push(TxnEnd {
            producer,
            marker,
            commit,
        });
    }
}
