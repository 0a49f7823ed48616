//! Opens a log in three phases:
//!
//! 1. [`files`] *normalizes* the directory. It completes or discards interrupted work, and splits segments that span
//!    too many offsets. Afterwards, each log file is a segment.
//! 2. [`recovery`] checks the batches that a crash may have damaged, rebuilds indexes, and finds the log end offset.
//! 3. [`verification`] compares the other files with the recovered segments: the leader epochs, the topic id and the
//!    producer snapshots.
//!
//! The last two phases each have one path for a clean stop, and one for a crash. Any phase can be interrupted by
//! another crash, and the next start has to find the same records.

mod epochs;
mod files;
mod recovery;
mod verification;
mod wide;

use std::collections::BTreeSet;
use std::io;
use std::path::Path;
use std::sync::atomic::{AtomicI64, AtomicU64};
use std::sync::{Arc, Mutex};

use arc_swap::ArcSwap;
use milena_base::{Now, Offset, TopicPartition};
use milena_disk::{Disk, Generation};

use crate::error::Fault;
use crate::log::compacted_txns::StoredBatches;
use crate::log::recover::load_producers;
use crate::log::snapshots::{ProducerSnapshots, producers_start};
use crate::log::{HoleRules, Log, PurgeOffset, Segments, Shared, Tiers, Unflushed, Versions};
use crate::options::LogOptions;
use crate::producers::ProducerState;
use crate::segment::{Appender, Env, Segment, set_abort_flag};
use epochs::LoadedEpochs;
use files::Listing;
use recovery::Recovered;
use verification::Verified;

/// The largest size of a small text file.
pub(crate) const TEXT_BYTES_MAX: u64 = 16 << 20;

/// A partition's entries in the log directory's checkpoints.
#[derive(Clone, Copy, Debug)]
pub struct OpenHints {
    /// Whether the log directory was closed by a clean stop. Then no log needs recovery.
    pub clean: bool,
    /// The recovery point from the checkpoint; 0 if it has no line for the partition, −1 if the file cannot be read.
    pub recovery_point: Offset,
    /// The log start offset from the checkpoint; −1 if it has no line for the partition.
    pub log_start: Offset,
}

impl OpenHints {
    /// The hints for a new partition.
    pub const NEW: OpenHints = OpenHints {
        clean: true,
        recovery_point: Offset::ZERO,
        log_start: Offset::ZERO,
    };
}

/// A report of the work done to open a log.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Opened {
    /// Whether the directory was created.
    pub created: bool,
    /// Number of segments whose batches were checked.
    pub recovered_segments: usize,
    /// Bytes that were checked.
    pub recovered_bytes: u64,
    /// Bytes at the end of segments that were no valid batches, and were removed.
    pub truncated_bytes: u64,
    /// Number of segments that were removed, because they followed a damaged one, or were below the log start offset.
    pub dropped_segments: usize,
}

/// The parts of a log that is being opened. The phases correct them.
struct Loader {
    env: Arc<Env>,
    options: LogOptions,
    hints: OpenHints,
    now: Now,
    listing: Listing,
    segments: Segments,
    snapshots: ProducerSnapshots,
    epochs: LoadedEpochs,
}

impl Log {
    /// Opens the log of a partition, or creates it. This waits for the disk. After a crash, it may take seconds.
    pub fn open(
        disk: Arc<dyn Disk>,
        dir: &Path,
        partition: TopicPartition,
        options: LogOptions,
        hints: OpenHints,
        now: Now,
    ) -> Result<(Log, Opened), Fault> {
        let env = Arc::new(Env::new(disk, dir));
        let loaded = load(&env, partition, &options, hints, now);
        let (mut log, opened) = loaded.map_err(|source| env.fault(source))?;
        // Recovery has read the records above the recovery point, but they may be in the page cache only. They are
        // flushed before the next append.
        if log.is_flush_due() {
            log.flush(now.mono)?;
        }
        Ok((log, opened))
    }

    /// Adds and removes flags, so that exactly the segments with a transaction index have one.
    fn correct_abort_flags(&self, flagged: &BTreeSet<Offset>) {
        let segments = self.shared.segments.load();
        let indexed = segments.iter().filter(|it| it.has_aborts());
        let indexed = BTreeSet::from_iter(indexed.map(|it| it.base()));
        for base in indexed.symmetric_difference(flagged) {
            set_abort_flag(&self.shared.env, *base, indexed.contains(base));
            self.shared.unflushed.dir.mark_changed();
        }
    }
}

fn load(
    env: &Arc<Env>,
    partition: TopicPartition,
    options: &LogOptions,
    hints: OpenHints,
    now: Now,
) -> io::Result<(Log, Opened)> {
    // Only the recovery reads the last segment, so it may find that one wide, and split it. That changes the files.
    // Each split leaves fewer batches outside the range of their segment, so this ends.
    let (mut loader, mut recovered) = loop {
        let (listing, segments) = files::normalize(env, hints.recovery_point)?;
        let mut loader = Loader {
            env: Arc::clone(env),
            options: options.clone(),
            hints,
            now,
            snapshots: ProducerSnapshots::new(listing.snapshots.clone()),
            epochs: LoadedEpochs::read(env, &listing, &segments)?,
            listing,
            segments,
        };
        if let Some(recovered) = recovery::recover(&mut loader)? {
            break (loader, recovered);
        }
    };
    let verified = loader.verify(recovered.producers.take())?;

    let log = loader.into_log(partition, &recovered, verified);
    Ok((log, recovered.report))
}

impl Loader {
    /// The last segment. There is one after the recovery.
    fn active(&self) -> &Arc<Segment> {
        self.segments.last().expect("the recovery leaves a segment")
    }

    /// See [`LogReader::recorded_start`](crate::LogReader::recorded_start).
    fn recorded_start(&self) -> Offset {
        let start = self.checkpointed_start();
        let first_base = self.listing.segments.keys().next();
        if first_base.is_some_and(|base| *base < start) {
            start
        } else {
            Offset::ZERO
        }
    }

    /// The log start offset in the checkpoint, or 0.
    fn checkpointed_start(&self) -> Offset {
        self.hints.log_start.max(Offset::ZERO)
    }

    /// The first offset on the disk. The checkpoint may be older than the last deletion of segments.
    fn local_start(&self) -> Offset {
        let first = self.segments.first();
        let base = first.map_or(Offset::ZERO, |first| first.base());
        base.max(self.checkpointed_start())
    }

    /// The log start offset. A tiered log may begin before its first segment. After a crash, it does not begin before its
    /// leader epochs, which are durable before a local segment is deleted.
    fn start(&self) -> Offset {
        if self.options.tiering.is_none() {
            return self.local_start();
        }
        let start = self.epochs.stored_start.unwrap_or(Offset::ZERO);
        // The first remote records may have no leader epoch, if they have an old message format.
        let is_checkpoint_exact = self.hints.clean && self.hints.log_start >= Offset::ZERO;
        if is_checkpoint_exact && start < self.local_start() {
            return self.hints.log_start;
        }
        start.min(self.local_start()).max(self.checkpointed_start())
    }

    fn producers_start(&self) -> Offset {
        producers_start(&self.segments, self.start())
    }

    /// The producer states at `end`, from the newest snapshot and the batches of the first `count` segments.
    fn load_producers(&mut self, count: usize, end: Offset) -> io::Result<ProducerState> {
        let start = self.producers_start();
        let segments = &self.segments[..count];
        let stored = StoredBatches::new(
            segments,
            self.listing.gaps_allowed_to,
            &self.options,
            self.start(),
        );
        load_producers(&self.env, stored, &mut self.snapshots, start, end)
    }

    fn tiers(&self) -> Tiers {
        let start = self.start();
        let local_start = self.local_start();
        let tiers = Tiers::new(self.options.tiering.is_some(), start, local_start);
        let are_missing = self.epochs.stored_start.is_none_or(|first| start < first);
        tiers.set_epochs_lost(are_missing && start < local_start);
        tiers
    }

    /// Without a file, any offsets that the recovery has not read may have gaps. A copy has those within its segments.
    fn purge_offset(&self, recovered: &Recovered, verified: &Verified) -> PurgeOffset {
        match self.listing.purge_offset {
            Some(stored) => PurgeOffset::stored(stored),
            None if self.options.cleanup.compact => {
                let compacted_to = self.listing.gaps_allowed_to.unwrap_or(self.active().base());
                PurgeOffset::assumed(compacted_to.max(verified.recovery_point), recovered.gap_end)
            }
            None => PurgeOffset::assumed(Offset::ZERO, Offset::ZERO),
        }
    }

    fn shared(
        &self,
        partition: TopicPartition,
        recovered: &Recovered,
        verified: &Verified,
    ) -> Shared {
        let start = self.start();
        let first_unstable = verified.producers.first_unstable_offset();
        let first_unstable = first_unstable.map_or(Offset::NONE, |first| first.max(start));

        let closed = &self.segments[..self.segments.len() - 1];
        let unsynced = closed
            .iter()
            .filter(|it| recovered.bases.contains(&it.base()));
        let unflushed = Unflushed::at_start(
            self.snapshots.unsynced(),
            unsynced.cloned().collect(),
            verified.needs_sync || self.listing.is_new,
        );
        Shared {
            unflushed,
            holes: HoleRules::new(self.listing.gaps_allowed_to),
            purge: self.purge_offset(recovered, verified),
            tiers: self.tiers(),
            stored_findings: Mutex::default(),
            cleanings: Arc::default(),
            repairs: Arc::default(),
            env: Arc::clone(&self.env),
            partition,
            segments: ArcSwap::from_pointee(self.segments.clone()),
            epochs: ArcSwap::from_pointee(self.epochs.entries.clone()),
            generation: Generation::new(),
            log_start: AtomicI64::new(start.0),
            stored_start: AtomicI64::new(start.0),
            recorded_start: self.recorded_start(),
            missing_from: AtomicI64::new(Offset::MAX.0),
            log_end: AtomicI64::new(self.active().next_offset().0),
            recovery_point: AtomicI64::new(verified.recovery_point.0),
            deferred_from: AtomicI64::new(Offset::MAX.0),
            first_unstable: AtomicI64::new(first_unstable.0),
            truncated_to: AtomicI64::new(Offset::MAX.0),
            restarts: AtomicU64::new(0),
        }
    }

    fn into_log(self, partition: TopicPartition, recovered: &Recovered, verified: Verified) -> Log {
        let active = Arc::clone(self.active());
        let rebuilt = recovered.rebuilt.filter(|base| *base == active.base());
        let mut log = Log {
            shared: Arc::new(self.shared(partition, recovered, &verified)),
            transactional_end: active.next_offset(),
            indexes_dirty: verified.needs_sync && !active.is_planned(),
            indexed_to: rebuilt.unwrap_or(verified.recovery_point),
            active,
            appender: Appender::new(self.now.wall),
            options: self.options,
            producers: verified.producers,
            snapshots: self.snapshots,
            topic_id: verified.topic_id,
            is_id_written: true,
            epochs_version: Versions::new(self.epochs.is_dirty),
            has_no_append: true,
            may_lack_purge_file: self.listing.purge_offset.is_none(),
            epochs_written: Arc::default(),
            are_epochs_due: false,
            wrong_checkpoints: None,
            expected_epochs: Vec::new(),
            epochs_before_deletion: None,
            source_restarts: 0,
            last_flush: self.now.mono,
            removal: None,
            swap: None,
            deletions: Vec::new(),
            kept_tails: Vec::new(),
            reported_future: None,
            broken: None,
        };

        log.correct_abort_flags(&self.listing.abort_flags);
        log.restore_kept_tails(self.listing.kept_tails);
        if self.listing.has_findings {
            log.restore_findings();
        }
        log
    }
}
