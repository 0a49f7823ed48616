//! Opening a log, and its recovery after a crash.
//!
//! After a clean stop, all files are complete. Only the batches after the last index entry are read, to find the log
//! end offset.
//!
//! After a crash, records above the recovery point may be damaged or missing. For example, a log has segments that
//! begin at the offsets 0, 1000 and 2000, and the checkpoint has the recovery point 1500:
//! 1. Segment 0 is not read, since all its records are on the disk.
//! 2. In segment 1000, the batches from 1500 on are checked. The indexes, producer states and leader epochs are rebuilt
//!    from them. This needs a producer snapshot at 1500, which a clean stop writes. Without one, the check begins at
//!    1000.
//! 3. If the batch at 1700 is damaged, the log ends at 1700. Segment 2000 is removed.
//! 4. If all batches are good, but the last one ends at 1900, then the offsets from 1900 to 1999 are missing. Either
//!    compaction removed them, or a power cut did ([`gaps`](crate::log::gaps)). After a power cut, segment 2000 is
//!    removed.
//! 5. If segment 2000 is still there, it is checked, too.
//!
//! A recovery can be interrupted by another crash at any time. The next one has to find the same records.

mod epoch_check;
mod files;
mod wide;

use std::collections::BTreeSet;
use std::io;
use std::ops::Range;
use std::path::Path;
use std::sync::atomic::{AtomicI64, AtomicU64};
use std::sync::{Arc, Mutex};

use arc_swap::ArcSwap;
use milena_base::{Instant, Now, Offset, Plant, TopicPartition, Uuid, planted, reached};
use milena_disk::{Disk, Generation, is_unreadable, read_all};

use crate::checkpoint::parse_epochs;
use crate::damage::{Damage, DamageKind};
use crate::epochs::LeaderEpochs;
use crate::error::{Fault, unless_full};
use crate::log::compacted_txns::StoredBatches;
use crate::log::recover::{Rebuilt, epochs_of, learn_epochs_from, load_producers, recover_segment};
use crate::log::snapshots::ProducerSnapshots;
use crate::log::{
    HoleRules, Log, PurgeOffset, Segments, Shared, Tiers, Unflushed, Versions, findings,
};
use crate::names::{FileKind, LEADER_EPOCH_CHECKPOINT, PARTITION_METADATA};
use crate::options::LogOptions;
use crate::partition_metadata;
use crate::producers::ProducerState;
use crate::segment::{Appender, Env, Segment, rename_to_deleted, set_abort_mark};
use files::Listing;
use wide::Splitter;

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

struct LogLoader<'a> {
    env: Arc<Env>,
    options: &'a LogOptions,
    hints: OpenHints,
    /// Whether the checkpoint has the log start offset of a clean stop.
    is_start_exact: bool,
    now: Now,
    segments: Segments,
    /// Segments whose index files are missing or have an impossible length.
    damaged: BTreeSet<Offset>,
    /// Segments that lack an index file.
    unindexed: BTreeSet<Offset>,
    snapshots: ProducerSnapshots,
    gaps_allowed_to: Option<Offset>,
    purge_offset: Option<Offset>,
    epochs: LeaderEpochs,
    epochs_dirty: bool,
    /// Where the leader epoch checkpoint begins, if there is a valid one.
    epochs_start: Option<Offset>,
    producers: Option<ProducerState>,
    recovered: Vec<Offset>,
    /// The last segment that was recovered, if its indexes were rebuilt from the first batch on.
    rebuilt: Option<Offset>,
    has_findings: bool,
    opened: Opened,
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
        // Each split leaves fewer batches outside the range of their segment, so this ends.
        let loaded = loop {
            match LogLoader::load(&env, partition.clone(), options.clone(), hints, now) {
                Err(error) if wide::was_split(&error) => {}
                loaded => break loaded,
            }
        };
        let (mut log, opened) = loaded.map_err(|source| env.fault(source))?;
        // Recovery has read the records above the recovery point, but they may be in the page cache only. They are
        // flushed before the next append.
        if log.is_flush_due() {
            log.flush(now.mono)?;
        }
        Ok((log, opened))
    }

    /// Adds and removes marks, so that exactly the segments with a transaction index have one.
    fn correct_abort_marks(&self, marked: &BTreeSet<Offset>) {
        let segments = self.shared.segments.load();
        let indexed = segments.iter().filter(|it| it.has_aborts());
        let indexed = BTreeSet::from_iter(indexed.map(|it| it.base()));
        for base in indexed.symmetric_difference(marked) {
            set_abort_mark(&self.shared.env, *base, indexed.contains(base));
            self.shared.unflushed.dir.mark_changed();
        }
    }
}

impl LogLoader<'_> {
    fn load(
        env: &Arc<Env>,
        partition: TopicPartition,
        options: LogOptions,
        hints: OpenHints,
        now: Now,
    ) -> io::Result<(Log, Opened)> {
        let (created, listing) = match files::clean_up_and_list(env) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => {
                env.disk.create_dir_all(&env.dir())?;
                (true, Listing::default())
            }
            found => (false, found?),
        };
        let mut loader = LogLoader {
            env: Arc::clone(env),
            options: &options,
            hints: OpenHints {
                log_start: hints.log_start.max(Offset::ZERO),
                ..hints
            },
            is_start_exact: hints.clean && hints.log_start >= Offset::ZERO,
            now,
            segments: Segments::new(),
            damaged: BTreeSet::new(),
            unindexed: BTreeSet::new(),
            snapshots: ProducerSnapshots::new(listing.snapshots.clone()),
            gaps_allowed_to: listing.gaps_allowed_to,
            purge_offset: listing.purge_offset,
            epochs: LeaderEpochs::default(),
            epochs_dirty: false,
            epochs_start: None,
            producers: None,
            recovered: Vec::new(),
            rebuilt: None,
            has_findings: listing.has_findings,
            opened: Opened {
                created,
                ..Opened::default()
            },
        };
        loader.collect_segments(&listing);
        for index in 0..loader.segments.len() {
            Splitter::new(env, &loader.segments[index..], hints).split_if_wide()?;
        }
        loader.load_epochs(&listing)?;
        loader.recover()?;
        let next = loader.find_end()?;
        let topic_id = loader.topic_id(&listing)?;
        let opened = loader.opened;
        let has_findings = loader.has_findings;
        let log = loader.finish(partition, next, topic_id)?;
        let mut log = log.into_log(options, now.mono);
        log.correct_abort_marks(&listing.abort_marks);
        log.restore_kept_tails(listing.kept_tails);
        if has_findings {
            log.restore_findings();
        }
        Ok((log, opened))
    }

    /// Each closed segment ends where the next one begins.
    fn collect_segments(&mut self, listing: &Listing) {
        let bases: Vec<Offset> = listing.segments.keys().copied().collect();
        for (index, (base, lens)) in listing.segments.iter().enumerate() {
            let furthest = *base + (i64::from(i32::MAX) + 1);
            let next = bases
                .get(index + 1)
                .map_or(*base, |next| (*next).min(furthest));
            let lacks_aborts = lens.txn_index == 0 && listing.abort_marks.contains(base);
            if lacks_aborts {
                reached("a start rebuilds a transaction index that has vanished");
            }
            if lacks_aborts || !files::are_plausible(lens) {
                self.damaged.insert(*base);
            }
            if lacks_aborts || lens.offset_index.is_none() || lens.time_index.is_none() {
                self.unindexed.insert(*base);
            }
            let segment = Segment::from_files(&self.env, *base, *lens, next);
            self.segments.push(Arc::new(segment));
        }
    }

    fn load_epochs(&mut self, listing: &Listing) -> io::Result<()> {
        let path = self.env.dir().join(LEADER_EPOCH_CHECKPOINT);
        let text = match listing.epochs_len {
            Some(1..) => match read_all(&*self.env.disk, &path, TEXT_BYTES_MAX) {
                Err(error) if is_unreadable(&error) => None,
                text => text?,
            },
            _ => None,
        };
        let parsed = text
            .and_then(|bytes| String::from_utf8(bytes).ok())
            .and_then(|text| parse_epochs(&text).ok());
        if let Some(epochs) = parsed {
            self.epochs_start = Some(epochs.earliest().map_or(Offset::MAX, |e| e.start_offset));
            self.epochs = epochs;
            return self.learn_first_epochs();
        }
        reached("leader epochs are read from the batches");
        self.epochs = epochs_of(&self.segments)?;
        self.epochs_dirty = listing.epochs_len.is_some() || self.epochs.latest().is_some();
        Ok(())
    }

    /// A crash can bring deleted records back, if the new log start offset had reached only the leader epoch checkpoint.
    fn learn_first_epochs(&mut self) -> io::Result<()> {
        let start = self.local_start();
        if !self.hints.clean && learn_epochs_from(start, &self.segments, &mut self.epochs)? {
            reached("deleted records return without their leader epochs");
            self.epochs_dirty = true;
        }
        Ok(())
    }

    /// After a crash, the recovery has already taken the latest epochs from the batches.
    fn rebuild_epochs_if_wrong(&mut self, last: &Segment) -> io::Result<()> {
        // That plant skips a recovery, and this check would hide the stale epochs that it leaves.
        let is_checked = self.hints.clean && !planted(Plant::Kafka10471);
        if !is_checked || !epoch_check::contradicts(last, &self.epochs) {
            return Ok(());
        }
        let path = self.env.dir().join(LEADER_EPOCH_CHECKPOINT);
        tracing::warn!(
            "{} contradicts the batches, and is rebuilt from them.",
            path.display()
        );

        self.epochs = epochs_of(&self.segments)?;
        self.epochs_start = None;
        self.epochs_dirty = true;
        Ok(())
    }

    fn recover(&mut self) -> io::Result<()> {
        if !self.hints.clean {
            // Snapshots outside of the log are removed first. A recovery that begins again after an interruption then
            // finds the same snapshots.
            let start = self.start();
            self.snapshots
                .remove_outside(&self.env, start, Offset(i64::MAX))?;
        }
        let unflushed_from = if self.hints.clean {
            self.segments.len()
        } else {
            self.segments
                .partition_point(|segment| segment.base() <= self.hints.recovery_point)
                .saturating_sub(1)
        };
        let mut index = 0;
        while index < self.segments.len() {
            let unflushed = index >= unflushed_from;
            if unflushed || self.damaged.contains(&self.segments[index].base()) {
                let truncated = self.recover_at(index, unflushed)?;
                if unflushed && (truncated > 0 || self.are_records_missing_after(index)) {
                    self.drop_segments_from(index + 1)?;
                }
            } else {
                self.producers = None;
            }
            index += 1;
        }
        if self.options.is_mirror && !self.hints.clean && self.ends_in_gap()? {
            reached("recovery removes an empty segment after a gap");
            self.drop_segments_from(self.segments.len() - 1)?;
        }
        Ok(())
    }

    /// Whether the last segment is empty and begins after a gap, because a crash took its first batch. If such a
    /// replica led, no follower could fetch up to its log end offset. A mirror, which appends at the high watermark,
    /// would then never continue.
    fn ends_in_gap(&self) -> io::Result<bool> {
        match &self.segments[..] {
            [.., previous, last] if last.size() == 0 => {
                let end = previous.read_next_offset(previous.size())?;
                Ok(end.is_some_and(|end| (self.hints.log_start..last.base()).contains(&end)))
            }
            _ => Ok(false),
        }
    }

    /// The log start offset. A tiered log may begin before its first segment. After a crash, it does not begin before its
    /// leader epochs, which are durable before a local segment is deleted.
    fn start(&self) -> Offset {
        if self.options.tiering.is_none() {
            return self.local_start();
        }
        let start = self.epochs_start.unwrap_or(Offset::ZERO);
        // The first remote records may have no leader epoch, if they have an old message format.
        if self.is_start_exact && start < self.local_start() {
            return self.hints.log_start;
        }
        start.min(self.local_start()).max(self.hints.log_start)
    }

    fn tiers(&self, start: Offset, local_start: Offset) -> Tiers {
        let tiers = Tiers::new(self.options.tiering.is_some(), start, local_start);
        let are_missing = self.epochs_start.is_none_or(|first| start < first);
        tiers.set_epochs_lost(are_missing && start < local_start);
        tiers
    }

    fn purge_offset(&self, active: &Segment) -> PurgeOffset {
        let assumed = if self.options.cleanup.compact {
            self.gaps_allowed_to.unwrap_or(active.base())
        } else {
            Offset::ZERO
        };
        PurgeOffset::new(self.purge_offset, assumed)
    }

    /// The first offset on the disk. The checkpoint may be older than the last deletion of segments.
    fn local_start(&self) -> Offset {
        let first = self.segments.first();
        first
            .map_or(self.hints.log_start, |first| first.base())
            .max(self.hints.log_start)
    }

    /// Whether records are missing between this recovered segment and the next one, because a power cut took them. A
    /// gap that compaction left does not count ([`gaps`](crate::log::gaps)).
    fn are_records_missing_after(&self, index: usize) -> bool {
        let end = self.segments[index].next_offset();
        let next = self.segments.get(index + 1).map(|next| next.base());
        let Some(next) = next.filter(|next| *next != end && *next > self.hints.log_start) else {
            return false;
        };
        if planted(Plant::OrdinaryGap) {
            return !self.options.cleanup.compact && self.hints.recovery_point >= Offset::ZERO;
        }
        let is_loss = next < end || self.gaps_allowed_to.is_some_and(|upto| next > upto);
        if !is_loss {
            reached("recovery keeps a gap that compaction left");
        }
        is_loss
    }

    /// Recovers a segment, and returns the number of bytes that were cut off. Its index entries may stay in memory if
    /// it `is_unflushed`, because the next recovery then rebuilds them too.
    fn recover_at(&mut self, index: usize, is_unflushed: bool) -> io::Result<u64> {
        let segment = Arc::clone(&self.segments[index]);
        // To accept a loss, an operator removes the gap marker.
        let is_cut_a_loss = !is_unflushed && self.gaps_allowed_to.is_some();
        let next = self.segments.get(index + 1).filter(|_| is_cut_a_loss);
        let durable_end = next.map_or(segment.base(), |next| next.base());
        let within = if is_unflushed {
            self.producers_within(index)?
        } else {
            segment.begin_rebuild()?;
            None
        };
        let (from, mut producers) = match within {
            Some(producers) => (producers.end(), producers),
            None => (segment.base(), self.producers_at(index)?),
        };
        let mut rebuilt = Rebuilt {
            producers: &mut producers,
            epochs: &mut self.epochs,
            log_start: self.hints.log_start,
        };
        let epochs_before = rebuilt.epochs.clone();
        let splitter = Splitter::new(&self.env, &self.segments[index..], self.hints);
        let mut hole = None;
        let recovery = recover_segment(&segment, from, self.options, &mut rebuilt, |end, wide| {
            wide.map_or(Ok(()), |batch| splitter.split_before(&batch))?;
            hole = store_hole(&self.env, &segment, end..durable_end)?;
            Ok(())
        })?;
        if let Some(hole) = hole {
            segment.report(&hole);
            self.has_findings = true;
        }
        self.epochs_dirty |= self.epochs != epochs_before;
        let are_indexes_written = !segment.has_unwritten_indexes();
        if !is_unflushed {
            if !are_indexes_written {
                return Err(io::ErrorKind::StorageFull.into());
            }
            segment.finish_rebuild()?;
        } else if from == segment.base() && self.hints.recovery_point > from {
            // The recovery point also means that the indexes below it are durable. The new snapshot would make the next
            // recovery rely on that, so the indexes are synced first.
            segment.sync()?;
        }
        if are_indexes_written {
            unless_full(self.snapshots.take(&self.env, &producers))?;
        }
        self.producers = Some(producers);
        self.recovered.push(segment.base());
        self.opened.recovered_segments += 1;
        self.opened.recovered_bytes += recovery.checked;
        self.opened.truncated_bytes += recovery.cut_off;
        if recovery.cut_off > 0 {
            reached("a segment ends with bytes that are not a batch");
        }
        self.rebuilt = (!recovery.are_indexes_kept).then_some(segment.base());
        Ok(recovery.cut_off)
    }

    /// The producer states at the recovery point, if it lies within this segment and a clean stop has written a
    /// snapshot there. Then the batches before it need no check.
    fn producers_within(&mut self, index: usize) -> io::Result<Option<ProducerState>> {
        let base = self.segments[index].base();
        let point = self.hints.recovery_point;
        let snapshot = self.snapshots.newest(point);
        let is_within = snapshot.is_some_and(|at| at > base.max(self.hints.log_start));
        if !is_within {
            return Ok(None);
        }
        let follows_rebuild = self.producers.is_some();
        if follows_rebuild
            || self.unindexed.contains(&base)
            || !self.segments[index].are_indexes_readable(u64::MAX)?
        {
            // If this recovery is interrupted, the next one must not use a half-written index. Without the snapshot, it
            // begins at the start of the segment.
            let start = self.start();
            self.snapshots.remove_outside(&self.env, start, base)?;
            self.env.disk.sync_dir(&self.env.dir())?;
            return Ok(None);
        }
        let mut producers = self.snapshots.load_latest(
            &self.env,
            self.hints.log_start,
            point,
            self.now.wall,
            self.options.producer_id_expiration_ms,
        )?;
        // A damaged snapshot is ignored, and an earlier one was loaded.
        let is_intact = Some(producers.end()) == snapshot;
        if is_intact {
            reached("recovery begins within a segment");
            let stored = StoredBatches::new(&self.segments, self.gaps_allowed_to, self.options);
            stored.end_compacted_txns(&mut producers)?;
        }
        Ok(is_intact.then_some(producers))
    }

    /// The producer states at the beginning of a segment that will be recovered.
    fn producers_at(&mut self, index: usize) -> io::Result<ProducerState> {
        if let Some(producers) = self.producers.take() {
            return Ok(producers);
        }
        let base = self.segments[index].base();
        load_producers(
            &self.env,
            StoredBatches::new(&self.segments[..index], self.gaps_allowed_to, self.options),
            &mut self.snapshots,
            self.options,
            self.hints.log_start,
            base,
            self.now,
        )
    }

    fn drop_segments_from(&mut self, index: usize) -> io::Result<()> {
        for segment in self.segments.split_off(index) {
            reached("a segment after a damaged one is removed");
            segment.close_files();
            rename_to_deleted(&self.env, segment.base(), &FileKind::INDEXES)?;
            rename_to_deleted(&self.env, segment.base(), &[FileKind::Log])?;
            self.snapshots
                .rename_to_deleted(&self.env, segment.base())?;
            self.opened.dropped_segments += 1;
        }
        Ok(())
    }

    /// Finds the log end offset, and creates the first segment if there is none.
    fn find_end(&mut self) -> io::Result<Offset> {
        if let Some(last) = self.segments.last() {
            let next = match last.read_next_offset(last.size())? {
                Some(next) if last.are_indexes_readable(1)? => next,
                _ => {
                    self.recover_at(self.segments.len() - 1, false)?;
                    self.segments[self.segments.len() - 1].next_offset()
                }
            };
            if next >= self.hints.log_start {
                let last = Arc::clone(&self.segments[self.segments.len() - 1]);
                last.set_next_offset(next);
                self.rebuild_epochs_if_wrong(&last)?;
                // Thousands of partitions may be idle. The file is opened again when it is needed.
                last.close_files();
                return Ok(next);
            }
            // Files are missing, and all remaining records are below the log start offset.
            reached("all remaining segments are below the log start offset");
            self.drop_segments_from(0)?;
            self.snapshots.clear(&self.env)?;
            self.epochs.clear();
            self.epochs_dirty = true;
            self.producers = None;
        }
        let start = self.hints.log_start;
        // Without records, only the file names hold a base offset other than 0, so the files are created immediately.
        let segment = if start == Offset::ZERO && !self.options.preallocate {
            Segment::plan(&self.env, start)
        } else {
            Segment::create(&self.env, start, self.options)?
        };
        segment.close_files();
        self.segments.push(Arc::new(segment));
        Ok(start)
    }

    fn topic_id(&self, listing: &Listing) -> io::Result<Option<Uuid>> {
        if listing.metadata_len.is_none() {
            return Ok(None);
        }
        let path = self.env.dir().join(PARTITION_METADATA);
        let bytes = read_all(&*self.env.disk, &path, TEXT_BYTES_MAX)?.unwrap_or_default();
        match partition_metadata::parse(&bytes) {
            Ok(id) => Ok(Some(id)),
            // A power cut took the text before its first flush. The metadata has the topic id.
            Err(_) if bytes.is_empty() && !self.hints.clean => Ok(None),
            Err(malformed) => {
                let text = format!("{}: {malformed}", path.display());
                Err(io::Error::new(io::ErrorKind::InvalidData, text))
            }
        }
    }

    fn truncate_epochs(&mut self, start: Offset, next: Offset) {
        let latest = self.epochs.latest();
        self.epochs_dirty |= latest.is_some_and(|latest| latest.start_offset > next);
        // An emptied log keeps its last epoch, although that begins at the log end offset. Without it, an election
        // could not detect that an unclean election has discarded this log's offsets.
        let is_emptied = start == next && next > Offset::ZERO;
        let epochs_end = if is_emptied { next + 1 } else { next };
        self.epochs.truncate_from_end(epochs_end);
        self.epochs_dirty |= self.epochs.truncate_from_start(self.hints.log_start);
        if self.options.may_be_tiered {
            self.epochs_dirty |= self.epochs.truncate_from_start(start);
        }
    }

    fn finish(
        mut self,
        partition: TopicPartition,
        next: Offset,
        topic_id: Option<Uuid>,
    ) -> io::Result<Parts> {
        let start = self.start();
        let local_start = self.local_start();
        self.truncate_epochs(start, next);
        let bases = self.segments.iter().map(|segment| segment.base()).collect();
        if !self.hints.clean {
            // Remove the snapshots after the log end first, so that the newest valid one stays for the next recovery.
            self.snapshots
                .remove_outside(&self.env, Offset::NONE, next)?;
        }
        self.snapshots.remove_strays(&self.env, &bases)?;
        let producers = self.producers_at_end(start, next)?;
        let recovery_point = if self.hints.clean {
            next
        } else {
            self.hints.recovery_point.min(next).max(local_start)
        };
        let first_unstable = producers.first_unstable_offset();
        let first_unstable = first_unstable.map_or(Offset::NONE, |first| first.max(start));
        let active = Arc::clone(self.segments.last().ok_or(io::ErrorKind::NotFound)?);
        let is_end_unsynced = !self.hints.clean && !active.is_planned();
        let indexed_to = self
            .rebuilt
            .filter(|base| *base == active.base())
            .unwrap_or(recovery_point);
        let is_dir_unsynced = !self.hints.clean || self.opened.created;
        let is_closed =
            |s: &&Arc<Segment>| self.recovered.contains(&s.base()) && s.base() < active.base();
        let recovered = self.segments.iter().filter(is_closed).cloned().collect();
        let unflushed = Unflushed::at_start(self.snapshots.unsynced(), recovered, is_dir_unsynced);
        let shared = Shared {
            unflushed,
            holes: HoleRules::new(self.gaps_allowed_to),
            purge: self.purge_offset(&active),
            tiers: self.tiers(start, local_start),
            stored_findings: Mutex::default(),
            cleanings: Arc::default(),
            repairs: Arc::default(),
            env: Arc::clone(&self.env),
            partition,
            segments: ArcSwap::from_pointee(self.segments),
            epochs: ArcSwap::from_pointee(self.epochs),
            generation: Generation::new(),
            log_start: AtomicI64::new(start.0),
            stored_start: AtomicI64::new(start.0),
            recorded_start: self.hints.log_start.max(Offset::ZERO),
            missing_from: AtomicI64::new(Offset::MAX.0),
            log_end: AtomicI64::new(next.0),
            recovery_point: AtomicI64::new(recovery_point.0),
            deferred_from: AtomicI64::new(Offset::MAX.0),
            first_unstable: AtomicI64::new(first_unstable.0),
            truncated_to: AtomicI64::new(Offset::MAX.0),
            restarts: AtomicU64::new(0),
        };
        Ok(Parts {
            shared: Arc::new(shared),
            active,
            producers,
            snapshots: self.snapshots,
            topic_id,
            epochs_dirty: self.epochs_dirty,
            indexed_to,
            is_end_unsynced,
            now: self.now,
        })
    }

    /// Writes empty producer snapshots, as Kafka does, at the log end offset and at the base offsets of the last two
    /// segments. The log is older than producer snapshots, or all its producers have expired.
    fn write_empty_snapshots(&mut self, next: Offset) -> io::Result<ProducerState> {
        let last_two = self.segments.len().saturating_sub(2);
        let bases = self.segments[last_two..]
            .iter()
            .map(|segment| segment.base());
        let mut state = ProducerState::starting_at(next);
        for offset in bases.chain([next]) {
            state.set_end(offset);
            unless_full(self.snapshots.take(&self.env, &state))?;
        }
        Ok(state)
    }

    /// The producer states at the log end offset, from the recovery or from the snapshot of a clean stop.
    fn producers_at_end(&mut self, start: Offset, next: Offset) -> io::Result<ProducerState> {
        if self.snapshots.is_empty() && self.hints.clean && self.producers.is_none() {
            return self.write_empty_snapshots(next);
        }
        self.snapshots.remove_outside(&self.env, start, next)?;
        if let Some(producers) = self.producers.take().filter(|state| state.end() == next) {
            return Ok(producers);
        }
        let producers = load_producers(
            &self.env,
            StoredBatches::new(&self.segments, self.gaps_allowed_to, self.options),
            &mut self.snapshots,
            self.options,
            start,
            next,
            self.now,
        )?;
        unless_full(self.snapshots.take(&self.env, &producers))?;
        Ok(producers)
    }
}

/// Stores that the rebuild of an index is about to cut these offsets from a closed segment. Once the gap marker is above
/// them, their gap would otherwise look like compaction, and new replicas would copy it.
fn store_hole(env: &Env, segment: &Segment, offsets: Range<Offset>) -> io::Result<Option<Damage>> {
    if offsets.is_empty() {
        return Ok(None);
    }
    reached("the rebuild of an index cuts a closed segment");
    let hole = segment.damage(DamageKind::MissingRecords, offsets);
    unless_full(findings::store_before_load(env, segment, &hole))?;
    Ok(Some(hole))
}

/// A loaded log without its options.
struct Parts {
    shared: Arc<Shared>,
    active: Arc<Segment>,
    producers: ProducerState,
    snapshots: ProducerSnapshots,
    topic_id: Option<Uuid>,
    epochs_dirty: bool,
    /// See [`Log::recovered_from`].
    indexed_to: Offset,
    /// Whether the end of the active segment may not be durable.
    is_end_unsynced: bool,
    now: Now,
}

impl Parts {
    fn into_log(self, options: LogOptions, now: Instant) -> Log {
        Log {
            transactional_end: self.shared.log_end(),
            shared: self.shared,
            active: self.active,
            appender: Appender::new(self.now.wall),
            options,
            producers: self.producers,
            snapshots: self.snapshots,
            topic_id: self.topic_id,
            is_id_written: true,
            epochs_version: Versions::new(self.epochs_dirty),
            has_no_append: true,
            epochs_written: Arc::default(),
            are_epochs_due: false,
            wrong_checkpoints: None,
            expected_epochs: Vec::new(),
            epochs_before_deletion: None,
            source_restarts: 0,
            indexes_dirty: self.is_end_unsynced,
            indexed_to: self.indexed_to,
            last_flush: now,
            removal: None,
            swap: None,
            deletions: Vec::new(),
            kept_tails: Vec::new(),
            reported_future: None,
            broken: None,
        }
    }
}
