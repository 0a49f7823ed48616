//! Founds a quorum with metadata from a backup. Its counters advance as in a recovery.

use std::path::PathBuf;
use std::sync::Arc;

use milena_base::{BrokerId, Timestamp, Uuid};
use milena_config::NodeConfig;
use milena_disk::Disk;
use milena_metadata::Image;
use milena_protocol::MetadataRecord;
use milena_raft::{OffsetAndEpoch, VoterSet};

use super::schemas::SchemaTopic;
use super::{RecoveryError, StoreAccess, advance, sole_voter, write_snapshot};
use crate::metadata_log::{io_fault, metadata_partition_dir};

/// A new controller that will be the only voter.
pub struct RestoredQuorum {
    log_dir: PathBuf,
    voters: Option<VoterSet>,
    schema_topic: Option<SchemaTopic>,
}

impl RestoredQuorum {
    /// Checks that the node can be the only voter with this configuration.
    pub fn new(
        config: &NodeConfig,
        image: &Image,
        directory_id: Uuid,
    ) -> Result<RestoredQuorum, RecoveryError> {
        Ok(RestoredQuorum {
            log_dir: config.metadata_log_dir().to_owned(),
            voters: sole_voter(config, image, directory_id, false)?,
            schema_topic: SchemaTopic::from_config(config),
        })
    }

    /// Writes the first snapshot. `broker` is a replica of every partition, and the only one in sync.
    pub fn write(
        self,
        disk: Arc<dyn Disk>,
        mut image: Image,
        broker: BrokerId,
        access: &StoreAccess,
        now: Timestamp,
    ) -> Result<(), RecoveryError> {
        access.apply(&mut image)?;
        if let Some(topic) = &self.schema_topic {
            topic.add(&mut image, Some(broker), now)?;
        }
        let last = image.provenance;
        let epochs = advance::Epochs::at(now, Some(last.timestamp));
        let end = OffsetAndEpoch::new(last.offset.0 + 1, last.epoch.0);
        let id = advance::snapshot_id(end, 0, epochs)?;
        // If the broker's first start is killed, it leaves the ISR. The controller then looks for the last leader.
        let last_leader = image.features.elr_enabled().then(|| vec![broker.0]);
        let mut records = advance::records(image, now, epochs)?;
        for (record, _) in &mut records {
            if let MetadataRecord::Partition(partition) = record {
                partition.isr = vec![broker.0];
                partition.last_known_elr.clone_from(&last_leader);
            }
        }
        let dir = metadata_partition_dir(&self.log_dir);
        disk.create_dir_all(&dir)
            .and_then(|()| disk.sync_dir(&self.log_dir))
            .map_err(|error| io_fault(&dir, error))?;
        // If the file system refuses this, the node reports it at startup.
        let _ = disk.make_private(&dir);
        write_snapshot(disk, &dir, id, self.voters.as_ref(), records, now)?;
        Ok(())
    }
}
