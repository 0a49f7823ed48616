//! The leader epochs of a log that is being opened. They come from their checkpoint, or else from the batches.

use std::io;
use std::sync::Arc;

use milena_base::{Epoch, Offset, Plant, planted, reached};
use milena_disk::{is_unreadable, read_all};

use super::TEXT_BYTES_MAX;
use super::files::Listing;
use crate::checkpoint::parse_epochs;
use crate::epochs::LeaderEpochs;
use crate::log::recover::{epochs_of, learn_epochs_from};
use crate::names::LEADER_EPOCH_CHECKPOINT;
use crate::segment::scan::BatchView;
use crate::segment::{Env, Segment};

pub(super) struct LoadedEpochs {
    pub entries: LeaderEpochs,
    /// Whether the checkpoint has to be written.
    pub is_dirty: bool,
    /// Where the checkpoint begins, if there is a valid one.
    pub stored_start: Option<Offset>,
}

impl LoadedEpochs {
    pub fn read(
        env: &Env,
        listing: &Listing,
        segments: &[Arc<Segment>],
    ) -> io::Result<LoadedEpochs> {
        let path = env.dir().join(LEADER_EPOCH_CHECKPOINT);
        let text = match listing.epochs_len {
            Some(1..) => match read_all(&*env.disk, &path, TEXT_BYTES_MAX) {
                Err(error) if is_unreadable(&error) => None,
                text => text?,
            },
            _ => None,
        };
        let parsed = text
            .and_then(|bytes| String::from_utf8(bytes).ok())
            .and_then(|text| parse_epochs(&text).ok());
        if let Some(entries) = parsed {
            return Ok(LoadedEpochs {
                stored_start: Some(entries.earliest().map_or(Offset::MAX, |it| it.start_offset)),
                is_dirty: false,
                entries,
            });
        }

        reached("leader epochs are read from the batches");
        let entries = epochs_of(segments)?;
        Ok(LoadedEpochs {
            stored_start: None,
            is_dirty: listing.epochs_len.is_some() || entries.latest().is_some(),
            entries,
        })
    }

    /// A crash can bring deleted records back, if the new log start offset had reached only the leader epoch checkpoint.
    pub fn learn_first(&mut self, start: Offset, segments: &[Arc<Segment>]) -> io::Result<()> {
        if self.stored_start.is_some() && learn_epochs_from(start, segments, &mut self.entries)? {
            reached("deleted records return without their leader epochs");
            self.is_dirty = true;
        }
        Ok(())
    }

    /// Compares the epochs with the end of a log that was closed cleanly.
    ///
    /// A leader reports where the last epoch of each follower ends, and the follower truncates to there. With one wrong
    /// digit in its checkpoint, they remove committed records, but stay eligible to lead. No checksum covers the epoch of
    /// a batch either, so the checkpoint counts as wrong only if two batches agree against it.
    pub fn rebuild_if_wrong(&mut self, env: &Env, segments: &[Arc<Segment>]) -> io::Result<()> {
        // That plant skips a recovery, and this check would hide the stale epochs that it leaves.
        let last = segments.last().filter(|_| !planted(Plant::Kafka10471));
        if !last.is_some_and(|last| contradicts(last, &self.entries)) {
            return Ok(());
        }
        tracing::warn!(
            "{} contradicts the batches, and is rebuilt from them.",
            env.dir().join(LEADER_EPOCH_CHECKPOINT).display()
        );

        self.entries = epochs_of(segments)?;
        self.stored_start = None;
        self.is_dirty = true;
        Ok(())
    }
}

/// Whether the last two batches of the segment have the same epoch, and `epochs` has another one for both.
fn contradicts(segment: &Segment, epochs: &LeaderEpochs) -> bool {
    let differs = |batch: &BatchView| {
        let recorded = epochs.epoch_for(batch.last_offset);
        batch.leader_epoch >= Epoch::ZERO
            && recorded.is_some_and(|epoch| epoch != batch.leader_epoch)
    };
    let Some(last) = batch_before(segment, segment.next_offset()).filter(differs) else {
        return false;
    };

    batch_before(segment, last.base_offset)
        .is_some_and(|previous| differs(&previous) && previous.leader_epoch == last.leader_epoch)
}

/// A segment that cannot be read proves nothing. Its readers get the error.
fn batch_before(segment: &Segment, offset: Offset) -> Option<BatchView> {
    segment.batch_before(offset).ok()?
}
