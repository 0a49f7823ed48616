//! Recovery after a crash: checks batches, and rebuilds indexes, producer states and leader epochs from them.

use std::io;
use std::sync::Arc;

use milena_base::{Epoch, Offset};
use milena_records::HEADER_BYTES;

use crate::epochs::LeaderEpochs;
use crate::error::unless_full;
use crate::log::Log;
use crate::log::compacted_txns::StoredBatches;
use crate::log::snapshots::{ProducerSnapshots, producers_start};
use crate::marker;
use crate::options::LogOptions;
use crate::producers::{ProducerBatch, ProducerState};
use crate::segment::scan::{BatchView, Step, read_batch};
use crate::segment::{AbortedTxn, Checked, Env, Segment};

/// The part of a batch in a file that matters for the producer state.
pub(crate) fn producer_batch_of(
    segment: &Segment,
    batch: &BatchView,
) -> io::Result<Option<ProducerBatch>> {
    if batch.producer_id < 0 {
        return Ok(None);
    }
    let marker = if batch.is_control() {
        let bytes = read_batch(&*segment.log_file()?, batch)?;
        let Some(marker) = marker::parse(&bytes[HEADER_BYTES..]) else {
            return Ok(None);
        };
        Some(marker)
    } else {
        None
    };
    Ok(Some(ProducerBatch {
        producer_id: batch.producer_id,
        producer_epoch: batch.producer_epoch,
        base_sequence: batch.base_sequence,
        last_sequence: batch.last_sequence(),
        base_offset: batch.base_offset,
        last_offset: batch.last_offset,
        max_timestamp: batch.max_timestamp,
        transactional: batch.is_transactional(),
        marker,
    }))
}

/// The state that is rebuilt from one segment to the next.
pub(crate) struct Rebuilt<'a> {
    pub producers: &'a mut ProducerState,
    pub epochs: &'a mut LeaderEpochs,
    pub log_start: Offset,
    /// The offset after the last gap before or within a batch.
    pub gap_end: &'a mut Offset,
}

impl Rebuilt<'_> {
    /// Notes the leader epoch of a batch. It counts more than the checkpoint, which may be older than the last
    /// truncation. A batch below the log start offset can only add a later epoch, which an emptied log has to keep.
    fn note_epoch(&mut self, batch: &BatchView) {
        let base = batch.base_offset.max(self.log_start);
        let latest = self.epochs.latest();
        let is_later = latest.is_some_and(|it| it.epoch < batch.leader_epoch);
        let counts = batch.last_offset >= self.log_start || is_later;
        if batch.leader_epoch >= Epoch::ZERO && counts {
            self.epochs.learn(batch.leader_epoch, base);
        }
    }
}

/// Checks a segment, and rebuilds its indexes, the producer states and the leader epochs from its batches. Everything
/// below `from` is durable and known.
pub(crate) fn check_segment(
    segment: &Segment,
    from: Offset,
    options: &LogOptions,
    rebuilt: &mut Rebuilt<'_>,
) -> io::Result<Checked> {
    let interval = options.index_interval_bytes;
    let mut next = from;
    segment.check_batches(from, interval, |segment, batch| {
        rebuilt.note_epoch(batch);
        if batch.last_offset < from {
            return Ok(());
        }
        if batch.is_sparse() {
            *rebuilt.gap_end = batch.last_offset + 1;
        } else if batch.base_offset > next {
            *rebuilt.gap_end = batch.base_offset;
        }
        next = batch.last_offset + 1;
        if let Some(producer) = producer_batch_of(segment, batch)?
            && let Some(txn) = rebuilt.producers.apply(&producer)
        {
            if txn.aborted {
                let stable = rebuilt.producers.last_stable_offset(&txn);
                segment.append_aborted(AbortedTxn::of(&txn, stable))?;
            }
            rebuilt.producers.complete(&txn);
        }
        rebuilt.producers.set_end(batch.last_offset + 1);
        Ok(())
    })
}

/// The producer states at `end`, from the newest snapshot and the batches after it.
pub(crate) fn load_producers(
    env: &Env,
    stored: StoredBatches<'_>,
    snapshots: &mut ProducerSnapshots,
    start: Offset,
    end: Offset,
) -> io::Result<ProducerState> {
    let mut state = snapshots.load_latest(env, start, end)?;
    replay_to(stored, &mut state, end)?;
    Ok(state)
}

/// Adds the batches from the state's end up to `end` to the producer states of a snapshot.
pub(crate) fn replay_to(
    stored: StoredBatches<'_>,
    state: &mut ProducerState,
    end: Offset,
) -> io::Result<()> {
    stored.end_compacted_txns(state)?;
    if state.end() < end {
        let segments = stored.segments;
        let from = state.end();
        let first = segments
            .partition_point(|segment| segment.base() <= from)
            .saturating_sub(1);
        for segment in segments[first..]
            .iter()
            .filter(|segment| segment.base() < end)
        {
            replay(segment, state, end)?;
        }
        state.set_end(end);
    }
    Ok(())
}

/// Adds the batches of a segment, from the state's end up to `end`, to the producer states.
fn replay(segment: &Segment, state: &mut ProducerState, end: Offset) -> io::Result<()> {
    let mut scan = segment.bulk_scan_from(state.end(), segment.size())?;
    while let Step::Batch(batch) = scan.step()? {
        if batch.base_offset >= end {
            break;
        }
        if batch.last_offset < state.end() {
            continue;
        }
        if let Some(producer) = producer_batch_of(segment, &batch)?
            && let Some(txn) = state.apply(&producer)
        {
            state.complete(&txn);
        }
    }
    Ok(())
}

/// The leader epochs of the batches. They are needed only if the checkpoint is lost or damaged.
pub(crate) fn epochs_of(segments: &[Arc<Segment>]) -> io::Result<LeaderEpochs> {
    let mut epochs = LeaderEpochs::default();
    for segment in segments {
        let mut scan = segment.bulk_scan_from(segment.base(), segment.size())?;
        while let Step::Batch(batch) = scan.step()? {
            if batch.leader_epoch >= Epoch::ZERO {
                epochs.assign(batch.leader_epoch, batch.base_offset);
            }
        }
    }
    Ok(epochs)
}

/// Adds the leader epochs of the batches between `start` and the first known epoch. Returns whether there are any.
pub(crate) fn learn_epochs_from(
    start: Offset,
    segments: &[Arc<Segment>],
    epochs: &mut LeaderEpochs,
) -> io::Result<bool> {
    let Some(first) = epochs.earliest().filter(|it| it.start_offset > start) else {
        return Ok(false);
    };
    let mut latest = Epoch::ZERO;
    'segments: for segment in segments.iter().filter(|it| it.base() < first.start_offset) {
        let mut scan = segment.bulk_scan_from(segment.base(), segment.size())?;
        while let Step::Batch(batch) = scan.step()? {
            // Old message formats have no epoch, and segments from another topic can have any.
            let is_rising = (latest..=first.epoch).contains(&batch.leader_epoch);
            if !is_rising || batch.base_offset >= first.start_offset {
                break 'segments;
            }
            latest = batch.leader_epoch;
            epochs.learn(latest, batch.base_offset);
        }
    }
    Ok(epochs.earliest() != Some(first))
}

impl Log {
    pub(super) fn stored_batches<'a>(&self, segments: &'a [Arc<Segment>]) -> StoredBatches<'a> {
        StoredBatches::new(
            segments,
            self.shared.holes.gaps_allowed_to(),
            &self.options,
            self.log_start(),
        )
    }

    /// The producer states at the log end offset after a truncation.
    pub(crate) fn rebuild_producers(&mut self) -> io::Result<()> {
        let env = Arc::clone(&self.shared.env);
        let segments = self.shared.segments.load_full();
        let start = producers_start(&segments, self.log_start());
        let end = self.log_end();
        self.snapshots.remove_outside(&env, start, end)?;
        let stored = self.stored_batches(&segments);
        self.producers = load_producers(&env, stored, &mut self.snapshots, start, end)?;
        unless_full(self.snapshots.take(&env, &self.producers))?;
        Ok(())
    }
}
