//! Lets a cluster in ZooKeeper mode elect a leader before its ACLs are known to be committed.
//!
//! Until a node has caught up, it authorizes only super users, and it cannot catch up without a leader. Apache Kafka's
//! KRaft nodes must therefore be super users, but its brokers with a ZooKeeper need not be.

use milena_base::Offset;
use milena_metadata::{Image, Loader, Provenance};
use milena_node_dirs::metadata_log::{replay_batch, replay_snapshot};
use milena_raft::{Fault, ReplicatedLog, walk};

use super::{Quorum, READ_CHUNK_BYTES};

impl Quorum {
    /// Decides the quorum's own requests by the ACLs on this node's disk until the node has caught up. A node without
    /// stored metadata continues to deny them. Call this before any listener accepts connections.
    pub fn authorize_by_stored_acls(&self) -> Result<(), Fault> {
        let view = &self.broker.view;
        if !view.layers().fixed().has_authorizer() {
            return Ok(());
        }
        let image = stored_metadata(self.raft.log())?;
        if image.features.metadata_version().is_some() {
            let acls = &self.broker.security.acls;
            acls.set_stored_acls(view.layers().fixed(), &image);
        }
        Ok(())
    }
}

/// Replays the whole log, committed or not, except for an open metadata transaction.
fn stored_metadata(log: &dyn ReplicatedLog) -> Result<Image, Fault> {
    let mut loader = Loader::default();
    let mut next = log.start_offset();
    // The records of a snapshot at offset 0 are only a proposal for the beginning of the log.
    if let Some(id) = log.latest_snapshot().filter(|id| id.offset > Offset::ZERO) {
        let last_record = Provenance {
            offset: id.offset - 1,
            epoch: id.epoch,
            timestamp: milena_raft::last_contained_log_timestamp(log, id)?,
        };
        replay_snapshot(&mut loader, log.read_whole_snapshot(id)?, last_record)?;
        next = id.offset;
    }
    while next < log.end_offset() {
        let from = next;
        for batch in walk(log.read(next, READ_CHUNK_BYTES)?) {
            let batch = batch?;
            replay_batch(&mut loader, &batch)?;
            next = batch.last_offset + 1;
        }
        if next <= from {
            return Err(Fault::corrupt("a stored batch can't be read"));
        }
    }
    Ok(loader.image().clone())
}
