//! The third phase of opening a log: makes the leader epochs and the producer snapshots agree with the recovered
//! segments, and reads the topic id.

use std::io;

use milena_base::{Offset, Uuid};
use milena_disk::read_all;

use super::{Loader, TEXT_BYTES_MAX};
use crate::error::unless_full;
use crate::names::PARTITION_METADATA;
use crate::partition_metadata;
use crate::producers::ProducerState;

pub(super) struct Verified {
    pub topic_id: Option<Uuid>,
    /// The producer states at the log end offset.
    pub producers: ProducerState,
    pub recovery_point: Offset,
    /// Whether the file names and the end of the active segment may be only in the page cache.
    pub needs_sync: bool,
}

impl Loader {
    /// `producers` are the states that the recovery has left.
    pub(super) fn verify(&mut self, producers: Option<ProducerState>) -> io::Result<Verified> {
        let verified = if self.hints.clean {
            self.verify_after_clean_stop(producers)?
        } else {
            self.verify_after_crash(producers)?
        };
        self.truncate_epochs();
        Ok(verified)
    }

    fn verify_after_clean_stop(
        &mut self,
        producers: Option<ProducerState>,
    ) -> io::Result<Verified> {
        let end = self.active().next_offset();
        self.epochs.rebuild_if_wrong(&self.env, &self.segments)?;
        // Thousands of partitions may be idle. The files are opened again when they are needed.
        self.active().close_files();
        let topic_id = self.parse_topic_id(self.read_partition_metadata()?)?;

        self.remove_stray_snapshots()?;
        let producers = if self.snapshots.is_empty() && producers.is_none() {
            self.write_empty_snapshots(end)?
        } else {
            self.producers_at_end(producers, end)?
        };
        Ok(Verified {
            topic_id,
            producers,
            recovery_point: end,
            needs_sync: false,
        })
    }

    /// The recovery has already taken the latest leader epochs from the batches.
    fn verify_after_crash(&mut self, producers: Option<ProducerState>) -> io::Result<Verified> {
        let end = self.active().next_offset();
        self.active().close_files();
        // A power cut can take the text before its first flush. The cluster metadata has the topic id.
        let text = self.read_partition_metadata()?.filter(|it| !it.is_empty());
        let topic_id = self.parse_topic_id(text)?;

        // Remove the snapshots after the log end first, so that the newest valid one stays for the next recovery.
        self.snapshots
            .remove_outside(&self.env, Offset::NONE, end)?;
        self.remove_stray_snapshots()?;
        Ok(Verified {
            topic_id,
            producers: self.producers_at_end(producers, end)?,
            recovery_point: self.hints.recovery_point.min(end).max(self.local_start()),
            needs_sync: true,
        })
    }

    fn read_partition_metadata(&self) -> io::Result<Option<Vec<u8>>> {
        if self.listing.metadata_len.is_none() {
            return Ok(None);
        }
        let path = self.env.dir().join(PARTITION_METADATA);
        let bytes = read_all(&*self.env.disk, &path, TEXT_BYTES_MAX)?;
        Ok(Some(bytes.unwrap_or_default()))
    }

    fn parse_topic_id(&self, text: Option<Vec<u8>>) -> io::Result<Option<Uuid>> {
        let parsed = text.map(|bytes| partition_metadata::parse(&bytes));
        parsed.transpose().map_err(|malformed| {
            let path = self.env.dir().join(PARTITION_METADATA);
            let text = format!("{}: {malformed}", path.display());
            io::Error::new(io::ErrorKind::InvalidData, text)
        })
    }

    fn remove_stray_snapshots(&mut self) -> io::Result<()> {
        let bases = self.segments.iter().map(|segment| segment.base()).collect();
        self.snapshots.remove_strays(&self.env, &bases)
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
    fn producers_at_end(
        &mut self,
        recovered: Option<ProducerState>,
        end: Offset,
    ) -> io::Result<ProducerState> {
        let start = self.producers_start();
        self.snapshots.remove_outside(&self.env, start, end)?;
        if let Some(producers) = recovered.filter(|state| state.end() == end) {
            return Ok(producers);
        }
        let producers = self.load_producers(self.segments.len(), end)?;
        unless_full(self.snapshots.take(&self.env, &producers))?;
        Ok(producers)
    }

    /// Removes the leader epochs outside of the log, in memory.
    fn truncate_epochs(&mut self) {
        let start = self.start();
        let checkpointed_start = self.checkpointed_start();
        let end = self.active().next_offset();
        let epochs = &mut self.epochs;

        let latest = epochs.entries.latest();
        epochs.is_dirty |= latest.is_some_and(|latest| latest.start_offset > end);
        // An emptied log keeps its last epoch, although that begins at the log end offset. Without it, an election
        // could not detect that an unclean election has discarded this log's offsets.
        let is_emptied = start == end && end > Offset::ZERO;
        let epochs_end = if is_emptied { end + 1 } else { end };
        epochs.entries.truncate_from_end(epochs_end);

        epochs.is_dirty |= epochs.entries.truncate_from_start(checkpointed_start);
        if self.options.may_be_tiered {
            epochs.is_dirty |= epochs.entries.truncate_from_start(start);
        }
    }
}
