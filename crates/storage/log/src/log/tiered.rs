//! The local part of a log whose older segments are in remote storage.
//!
//! The records from the log start offset to the local start offset are only in remote storage. The log still has their
//! leader epochs, and a producer snapshot at the local start offset, because neither can be rebuilt from local batches.

use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicI64, Ordering};

use bytes::Bytes;
use milena_base::{Epoch, Now, Offset, Plant, Timestamp, planted, reached};
use milena_disk::FileSlice;

use super::recover::replay_to;
use super::snapshots::read_snapshot;
use super::{Log, Shared};
use crate::checkpoint::{format_epochs, parse_epochs};
use crate::epochs::{EpochEntry, LeaderEpochs};
use crate::error::{Fault, Malformed};
use crate::options::{LogOptions, Tiering};
use crate::producers::{ProducerEntry, ProducerState, format_snapshot, parse_snapshot};
use crate::proof::{DisablingProof, UploadProof};
use crate::reader::LogReader;
use crate::segment::Segment;
use crate::verify::SegmentContext;

/// A local segment, as the upload and retention decisions need it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct SegmentSummary {
    pub base: Offset,
    /// The next segment's base offset; `None` for the active segment.
    pub next_base: Option<Offset>,
    pub size: u32,
    pub max_timestamp: Timestamp,
}

/// A closed segment with everything that is uploaded with it, each in Kafka's file format.
#[derive(Clone, Debug)]
pub struct ClosedSegment {
    pub records: FileSlice,
    pub offset_index: Bytes,
    pub time_index: Bytes,
    pub txn_index: Option<Bytes>,
    /// The producer state at the next segment's base offset.
    pub producer_snapshot: Bytes,
    /// The leader epoch checkpoint from the log start to the segment's end.
    pub leader_epochs: Bytes,
    /// What a [`Verifier`](crate::Verifier) compares `records` with.
    pub context: SegmentContext,
}

/// What a log needs in order to continue after records that are only in remote storage.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RemoteState {
    /// The offset after those records.
    pub end: Offset,
    epochs: LeaderEpochs,
    producers: Vec<ProducerEntry>,
}

impl RemoteState {
    /// Parses the files that were uploaded with the segment that ends before `end`.
    pub fn parse(
        end: Offset,
        leader_epochs: &[u8],
        producer_snapshot: &[u8],
    ) -> Result<RemoteState, Malformed> {
        let mut epochs = parse_epochs(&String::from_utf8_lossy(leader_epochs))?;
        epochs.truncate_from_end(end);
        if epochs.latest().is_none() {
            return Err(Malformed(format!(
                "no leader epoch begins below offset {end}"
            )));
        }
        Ok(RemoteState {
            end,
            epochs,
            producers: parse_snapshot(producer_snapshot)?,
        })
    }

    /// Adds the leader epoch of an earlier record. The log then starts at that record.
    pub fn add_earlier_epoch(&mut self, entry: EpochEntry) {
        self.epochs.learn(entry.epoch, entry.start_offset);
    }
}

/// The offsets of a tiered log that its writer shares with readers.
#[derive(Debug)]
pub(super) struct Tiers {
    is_tiered: AtomicBool,
    /// The offset below which local segments were deleted without raising the log start offset.
    offloaded_to: AtomicI64,
    /// −1 if it is unknown.
    highest_remote: AtomicI64,
    /// Whether the log was opened with a remote part, but without a valid leader epoch checkpoint.
    were_epochs_lost: AtomicBool,
}

impl Tiers {
    pub(super) fn new(is_tiered: bool, log_start: Offset, local_start: Offset) -> Tiers {
        let offloaded_to = if local_start > log_start {
            local_start.0
        } else {
            0
        };
        Tiers {
            is_tiered: AtomicBool::new(is_tiered),
            offloaded_to: AtomicI64::new(offloaded_to),
            highest_remote: AtomicI64::new(-1),
            were_epochs_lost: AtomicBool::new(false),
        }
    }

    pub(super) fn set_epochs_lost(&self, are_lost: bool) {
        self.were_epochs_lost.store(are_lost, Ordering::Release);
    }

    /// Records at and above `offset` will be replaced, so their uploads no longer apply.
    pub(super) fn truncate_to(&self, offset: Offset) {
        self.highest_remote
            .fetch_min(offset.0 - 1, Ordering::AcqRel);
    }

    /// The log no longer has a remote part.
    pub(super) fn clear(&self) {
        self.offloaded_to.store(0, Ordering::Release);
        self.highest_remote.store(-1, Ordering::Release);
        self.set_epochs_lost(false);
    }
}

impl Shared {
    pub(crate) fn local_start(&self) -> Offset {
        Offset(self.tiers.offloaded_to.load(Ordering::Acquire)).max(self.log_start())
    }
}

impl LogReader {
    /// Whether `remote.storage.enable` applies to the log.
    pub fn is_tiered(&self) -> bool {
        self.shared.tiers.is_tiered.load(Ordering::Acquire)
    }

    /// The first offset on the local disk. It is the log start unless the log is tiered.
    pub fn local_start(&self) -> Offset {
        self.shared.local_start()
    }

    /// Whether the record at `offset` belongs to the log, but is only in remote storage.
    pub fn is_remote(&self, offset: Offset) -> bool {
        offset < self.local_start() && offset >= self.log_start()
    }

    /// Whether the leader epochs of remote records are unknown, because their checkpoint was lost.
    pub fn is_missing_remote_epochs(&self) -> bool {
        let start = self.log_start();
        let first = self.epochs().earliest();
        self.shared.tiers.were_epochs_lost.load(Ordering::Acquire)
            && start < self.local_start()
            && first.is_none_or(|first| start < first.start_offset)
    }

    /// The last offset that is known to be in remote storage.
    pub fn highest_remote(&self) -> Option<Offset> {
        let offset = Offset(self.shared.tiers.highest_remote.load(Ordering::Acquire));
        (offset >= Offset::ZERO).then_some(offset)
    }

    /// The local segments in ascending order. This may wait for the disk.
    pub fn segment_summaries(&self) -> Result<Vec<SegmentSummary>, Fault> {
        let segments = self.shared.segments.load_full();
        let mut summaries = Vec::with_capacity(segments.len());
        for (index, segment) in segments.iter().enumerate() {
            let max_timestamp = self.fault(segment.age_timestamp());
            let Some(max_timestamp) = self.unless_deleted(segment, max_timestamp)? else {
                // Retention has also deleted the earlier segments.
                summaries.clear();
                continue;
            };
            summaries.push(SegmentSummary {
                base: segment.base(),
                next_base: segments.get(index + 1).map(|next| next.base()),
                size: segment.size(),
                max_timestamp,
            });
        }
        Ok(summaries)
    }

    /// The state at the local start offset, for a copy of the local part. `None` if that offset has just changed, or
    /// if the leader epochs are incomplete.
    pub fn remote_state(&self) -> Result<Option<RemoteState>, Fault> {
        if self.is_missing_remote_epochs() {
            return Ok(None);
        }
        let env = &self.shared.env;
        let end = self.local_start();
        let producers = read_snapshot(env, end).map_err(|error| env.fault(error))?;
        let mut epochs = LeaderEpochs::clone(&self.epochs());
        epochs.truncate_from_end(end);
        Ok((self.local_start() == end).then(|| RemoteState {
            end,
            epochs,
            producers: producers.unwrap_or_default(),
        }))
    }
}

impl Log {
    /// Records how far the log is uploaded. Local retention deletes nothing above that, and nothing without a proof.
    pub fn set_uploaded(&mut self, proof: Option<&dyn UploadProof>) {
        self.set_highest_remote(proof.map(UploadProof::highest_remote));
    }

    pub(super) fn set_highest_remote(&mut self, offset: Option<Offset>) {
        let offset = offset.filter(|_| self.options.tiering.is_some());
        let offset = offset.map_or(Offset::NONE, |offset| offset.min(self.log_end() - 1));
        let highest_remote = &self.shared.tiers.highest_remote;
        highest_remote.store(offset.0, Ordering::Release);
    }

    /// Assigns epoch 0 to the offsets before the first leader epoch, because remote segments are found by epoch. Those
    /// are messages of formats 0 and 1, or offsets that were compacted before this replica copied the log.
    pub fn cover_with_epochs(&mut self) {
        let start = self.log_start();
        let is_local = start == self.shared.local_start() && start < self.log_end();
        if is_local && self.shared.epochs.load().epoch_for(start).is_none() {
            reached("offsets without a leader epoch are assigned one");
            self.restore_epoch(EpochEntry {
                epoch: Epoch::ZERO,
                start_offset: start,
            });
        }
    }

    /// Adds a leader epoch of remote records, below the known ones. See [`LogReader::is_missing_remote_epochs`].
    pub fn restore_epoch(&mut self, entry: EpochEntry) {
        self.update_epochs(|epochs| {
            epochs.learn(entry.epoch, entry.start_offset);
            true
        });
    }

    /// Lowers the log start offset of a log that was just opened. The records from there on are in remote storage, and
    /// so are their leader epochs.
    pub(super) fn restore_remote_start(&mut self, start: Offset) {
        let tiers = &self.shared.tiers;
        tiers
            .offloaded_to
            .store(self.shared.local_start().0, Ordering::Release);
        tiers.set_epochs_lost(true);
        self.set_log_start(start);
    }

    /// The content of the leader epoch checkpoint. It stays empty while epochs are missing, because the next start
    /// would raise the log start offset to its first entry.
    pub(super) fn epochs_text(&self) -> String {
        if self.reader().is_missing_remote_epochs() {
            String::new()
        } else {
            format_epochs(&self.epochs_to_store())
        }
    }

    /// Whether all records below `end` are in remote storage.
    pub(super) fn is_uploaded_below(&self, end: Offset) -> bool {
        let highest_remote = self.shared.tiers.highest_remote.load(Ordering::Acquire);
        highest_remote >= 0 && end.0 - 1 <= highest_remote
    }

    /// Gives up the records that are only in remote storage, so that the log begins at the local start offset. The
    /// caller then sets options without tiering.
    pub fn disable_tiering(&mut self, _proof: &dyn DisablingProof) {
        self.raise_log_start(self.shared.local_start());
    }

    /// Options that merely lack tiering do not permit the loss of remote records, so they only stop the uploads.
    pub(super) fn keep_remote_part(&self, options: &mut LogOptions) {
        if options.tiering.is_none() && self.log_start() < self.shared.local_start() {
            options.cleanup.compact = false;
            options.tiering = Some(Tiering {
                is_copy_disabled: true,
                ..Tiering::default()
            });
        }
    }

    /// Enables tiering, or disables it for a log that has no remote part.
    pub(super) fn set_tiered(&mut self, is_tiered: bool) {
        if self
            .shared
            .tiers
            .is_tiered
            .swap(is_tiered, Ordering::AcqRel)
            == is_tiered
        {
            return;
        }
        if is_tiered {
            let start = self.log_start();
            self.update_epochs(|epochs| epochs.truncate_from_start(start));
        } else {
            self.shared.tiers.clear();
        }
    }

    /// Raises the local start offset to a segment's base offset, which must have a producer snapshot. The removal of the
    /// earlier segments first makes that durable.
    pub(super) fn raise_local_start(&mut self, base: Offset) -> Result<(), Fault> {
        reached("the local copy of an uploaded segment is deleted");
        let producers = self.producers_at(base);
        self.guard(producers)?;
        let tiers = &self.shared.tiers;
        tiers.offloaded_to.store(base.0, Ordering::Release);
        Ok(())
    }

    /// The producers at a segment's base offset. A missing or damaged snapshot is rebuilt from the one before it.
    fn producers_at(&mut self, base: Offset) -> io::Result<Vec<ProducerEntry>> {
        let env = Arc::clone(&self.shared.env);
        let mut state = ProducerState::starting_at(self.first_segment_base());
        let mut newest = self.snapshots.newest(base);
        while let Some(offset) = newest {
            match read_snapshot(&env, offset)? {
                Some(entries) if offset == base => return Ok(entries),
                Some(entries) => {
                    state = ProducerState::from_snapshot(entries, offset);
                    break;
                }
                None => newest = self.snapshots.newest(offset - 1),
            }
        }
        reached("the producer snapshot of a closed segment is rebuilt");
        let segments = self.shared.segments.load_full();
        replay_to(self.stored_batches(&segments), &mut state, base)?;
        self.snapshots.write(&env, &state)?;
        self.shared.unflushed.dir.mark_changed();
        Ok(state.entries().cloned().collect())
    }

    /// The files of the closed segment with this base offset, or `None` if there is none. This waits for the disk.
    pub fn closed_segment(&mut self, base: Offset) -> Result<Option<ClosedSegment>, Fault> {
        self.check_writable()?;
        let segments = self.shared.segments.load_full();
        let at = segments.binary_search_by_key(&base, |segment| segment.base());
        let Some([segment, next]) = at.ok().and_then(|at| segments.get(at..at + 2)) else {
            return Ok(None);
        };
        let files = self.files_of(segment, next.base());
        self.guard(files).map(Some)
    }

    fn files_of(&mut self, segment: &Arc<Segment>, end: Offset) -> io::Result<ClosedSegment> {
        segment.write_indexes()?;
        let mut epochs = LeaderEpochs::clone(&self.shared.epochs.load());
        epochs.truncate_from_start(self.log_start());
        epochs.truncate_from_end(end);
        let producers = self.producers_at(end)?;
        let mut context = self.shared.context_of(segment, end);
        let indexes = self.shared.add_indexes(segment, &mut context)?;
        let file = segment.log_file()?;
        let generation = &self.shared.generation;
        Ok(ClosedSegment {
            records: FileSlice::new(file, 0, segment.size(), generation, generation.current()),
            offset_index: indexes.offsets,
            time_index: indexes.times,
            txn_index: Some(indexes.transactions).filter(|index| !index.is_empty()),
            producer_snapshot: format_snapshot(producers.iter()).into(),
            leader_epochs: format_epochs(&epochs).into(),
            context,
        })
    }

    /// When the first record of the active segment arrived.
    pub(super) fn first_arrival(&mut self) -> Result<Timestamp, Fault> {
        if self.active.size() == 0 {
            return Ok(Timestamp::NONE);
        }
        let arrival = self.appender.first_arrival(&self.active);
        self.guard(arrival)
    }

    /// Rolls the active segment if its first record arrived more than `age_ms` ago, so that it can be uploaded. The next
    /// flush includes the closed segment.
    pub fn roll_if_older(&mut self, age_ms: i64, now: Now) -> Result<bool, Fault> {
        if self.active.size() == 0 {
            return Ok(false);
        }
        // If the arrival is dated in the future, the age counts from now on.
        let arrival = self.first_arrival()?.min(now.wall);
        self.appender.set_first_arrival(arrival);
        if now.wall.0 - arrival.0 <= age_ms {
            return Ok(false);
        }
        drop(self.roll(now)?);
        Ok(true)
    }

    /// Removes all local records. The log then continues after the remote records that `state` describes. The log start
    /// offset never decreases.
    pub fn start_after_remote(&mut self, state: &RemoteState, now: Now) -> Result<(), Fault> {
        self.check_writable()?;
        reached("a log starts after the records in remote storage");
        let mut entries = state.producers.clone();
        if planted(Plant::RemoteStartWithoutState) {
            entries.clear();
        }
        let producers = ProducerState::from_snapshot(entries, state.end);
        self.check_space_for_state(&producers)?;

        let result = self.replace_by_remote(state, producers, now);
        if result.is_err() {
            self.broken
                .get_or_insert_with(|| "starting from remote storage failed".into());
        }
        result
    }

    /// Writes the kinds of files that the new log needs, so that a full disk refuses them while the old log is whole.
    /// After a crash, recovery removes the snapshot.
    fn check_space_for_state(&mut self, producers: &ProducerState) -> Result<(), Fault> {
        self.epochs_version.change();
        self.write_epochs()?;
        let written = self.snapshots.write(&self.shared.env, producers);
        self.guard(written)
    }

    /// Truncates a log without local records. It started after a remote segment whose end an unclean election has
    /// discarded. The producers that wrote to that end are forgotten.
    pub(super) fn truncate_remote_to(&mut self, end: Offset, now: Now) -> Result<(), Fault> {
        let mut epochs = LeaderEpochs::clone(&self.shared.epochs.load());
        epochs.truncate_from_end(end);
        let is_before = |entry: &&ProducerEntry| {
            entry
                .last_batch()
                .is_none_or(|batch| batch.last_offset < end)
        };
        let producers = self
            .producers
            .entries()
            .filter(is_before)
            .cloned()
            .collect();
        self.start_after_remote(
            &RemoteState {
                end,
                epochs,
                producers,
            },
            now,
        )
    }

    /// The new segment is created last. After a crash before that, the log opens as a prefix of the old one or as an
    /// empty one, without the epochs and the snapshot beyond its end.
    fn replace_by_remote(
        &mut self,
        state: &RemoteState,
        producers: ProducerState,
        now: Now,
    ) -> Result<(), Fault> {
        let shared = Arc::clone(&self.shared);
        let end = state.end;
        let earliest = state.epochs.earliest().map_or(end, |e| e.start_offset);
        let start = earliest.max(self.log_start()).min(end);
        self.delete_all(now)?;
        shared.tiers.set_epochs_lost(false);
        self.update_epochs(|epochs| {
            epochs.clone_from(&state.epochs);
            epochs.truncate_from_start(start);
            true
        });
        self.write_epochs()?;
        self.producers = producers;
        let written = self.snapshots.write(&shared.env, &self.producers);
        self.guard(written.and_then(|()| shared.unflushed.snapshots.sync(&shared.env, end)))?;
        shared.unflushed.dir.mark_changed();
        self.sync_file_names()?;
        let created = Segment::create(&shared.env, end, &self.options);
        let segment = Arc::new(self.guard(created)?);
        shared.unflushed.dir.mark_changed();
        self.sync_file_names()?;
        shared.tiers.offloaded_to.store(end.0, Ordering::Release);
        self.lower_end_offsets(end);
        self.set_log_start(start);
        self.set_recovery_point(end);
        self.publish_first_unstable();
        self.activate(vec![Arc::clone(&segment)], segment, now);
        self.set_highest_remote(Some(end - 1));
        self.bump_generation_after_truncation();
        Ok(())
    }
}
