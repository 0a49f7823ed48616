//! Loads and begins snapshots of the metadata.
//!
//! A snapshot holds the metadata at one offset, and replaces the log below it. It is loaded at startup, and after raft
//! has downloaded one from the leader.
//!
//! Writing a large snapshot here would delay votes and heartbeats, so the work passes through three mailboxes. When a
//! snapshot is due, the publisher sends its *image*, the committed metadata in memory. [`Quorum::begin_snapshot`] adds
//! raft's header, and the housekeeping mailbox writes the file and reports `SnapshotWritten`. Only one snapshot is in
//! progress at a time.

use milena_base::Now;
use milena_metadata::{Image, Provenance};
use milena_node_dirs::metadata_log::replay_snapshot;
use milena_raft::{Fault, SnapshotId};
use tracing::info;

use super::Quorum;
use crate::events::maintenance::HousekeepingTask;
use crate::events::metadata::MetadataEvent;
use crate::events::reply::Outbox;

impl Quorum {
    pub(super) fn load_snapshot(&mut self, id: SnapshotId, out: &mut Outbox) -> Result<(), Fault> {
        let bytes = self.raft.log().read_whole_snapshot(id)?;
        let last_record = Provenance {
            offset: id.offset - 1,
            epoch: id.epoch,
            timestamp: milena_raft::last_contained_log_timestamp(self.raft.log(), id)?,
        };
        if let Some(committed) = &mut self.committed_loader {
            replay_snapshot(committed, bytes.clone(), last_record)?;
        }

        self.next_offset = id.offset;
        info!(offset = id.offset.0, "loaded a metadata snapshot");
        self.broker.view.counts.quorum.snapshots_loaded.increment();
        out.post(MetadataEvent::Snapshot { bytes, last_record });
        Ok(())
    }

    pub(super) fn begin_snapshot(&mut self, image: Image, now: Now, out: &mut Outbox) {
        let provenance = image.provenance;
        let id = SnapshotId {
            offset: provenance.offset + 1,
            epoch: provenance.epoch,
        };
        match self.raft.begin_snapshot(id, provenance.timestamp, now.wall) {
            Ok(builder) => out.post(HousekeepingTask::Snapshot {
                builder: Box::new(builder),
                image: Box::new(image),
            }),
            Err(reason) => {
                self.snapshot_in_progress = false;
                info!("skipping the metadata snapshot at {id}: {reason:?}");
            }
        }
    }
}
