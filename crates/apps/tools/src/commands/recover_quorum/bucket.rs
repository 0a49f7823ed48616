//! What `milena recover-quorum` does with the cluster's remote storage. A store that fails does not prevent a recovery.

use std::time::Duration;

use milena_backup::Error;
use milena_backup::restore::{Backup, Takeover, require_stopped};
use milena_cli::output::{self, out};
use milena_config::NodeConfig;
use milena_node_dirs::recovery::{Generation, Recovery};
use milena_object_store::Opened;

const TIMEOUT: Duration = Duration::from_secs(30);

/// The backups of the cluster that is recovered.
pub struct Bucket {
    remote: Opened,
    backups: Vec<Backup>,
}

impl Bucket {
    /// Returns `None` if the node has no remote storage, or after a warning if it cannot be read.
    pub fn read(config: &NodeConfig, recovery: &Recovery) -> Option<Bucket> {
        if !config.has_remote_storage() {
            if Generation::from_image(&recovery.contents.image).is_some() {
                warn_unreadable(&"this node's properties have no remote.storage.url");
            }
            return None;
        }
        let remote = Opened::offline(config)
            .map_err(|error| warn_unreadable(&error))
            .ok()?;
        let listing = Backup::list(&remote.storage, Some(&recovery.cluster_id));
        let backups = with_timeout(&remote, listing)
            .map_err(|error| warn_unreadable(&error))
            .ok()?;
        Some(Bucket { remote, backups })
    }

    /// Prints what the backups have that the metadata log may lack.
    pub fn compare(&self, recovery: &Recovery) {
        let contents = &recovery.contents;
        for backup in &self.backups {
            let time = backup
                .last_backup
                .filter(|time| Some(*time) > contents.last_append);
            let Some(time) = time else { continue };
            let mut topics = backup.topics();
            topics.retain(|name| contents.image.topics.id(name).is_none());
            let missing_topics = match topics[..] {
                [] => String::new(),
                _ => format!(" It has topics that this log lacks: {}.", topics.join(", ")),
            };
            out(format_args!(
                "Warning: {} has a newer backup, of {}, in generation {}.{missing_topics} If the brokers' disks are lost or \
                 as old as this log, use milena restore instead.\n",
                self.remote.location,
                output::timestamp(time.0),
                backup.generation.id
            ));
        }
    }

    /// Heartbeats also show a cluster that this node cannot reach.
    pub fn require_stopped(&self) -> Result<(), String> {
        let stopped = require_stopped(&self.remote.storage, &self.backups);
        match with_timeout(&self.remote, stopped) {
            Err(Error::Refused(reason)) => return Err(format!("Nothing was changed: {reason}.")),
            Err(error) => warn_unreadable(&error),
            Ok(()) => {}
        }
        Ok(())
    }

    /// Runs a recovery, unless another node has already continued the same generation.
    pub fn recover_once<T>(
        &self,
        generation: Option<Generation>,
        (config, is_repeated): (&NodeConfig, bool),
        recover: impl FnOnce() -> Result<T, String>,
    ) -> Result<T, String> {
        let id = generation.map(|generation| generation.id);
        let mut backups = self.backups.iter();
        let Some(backup) = backups.find(|it| Some(&it.generation.id) == id.as_ref()) else {
            return recover();
        };
        let storage = &self.remote.storage;
        storage.gate().open_for_command();
        let takeover = Takeover::new(storage, backup, config, is_repeated).of_quorum();
        let started = async {
            takeover.check().await?;
            takeover.begin().await
        };
        let started = match with_timeout(&self.remote, started) {
            Err(Error::Refused(reason)) => return Err(format!("Nothing was changed: {reason}.")),
            started => started,
        };
        let recovered = recover()?;
        if let Err(error) = started.and_then(|()| with_timeout(&self.remote, takeover.complete())) {
            out(format_args!(
                "Warning: the bucket cannot prevent a recovery on a second node: {error}.\n"
            ));
        }
        Ok(recovered)
    }
}

fn with_timeout<T>(
    remote: &Opened,
    request: impl Future<Output = Result<T, Error>>,
) -> Result<T, Error> {
    let result = remote.block_on(async { tokio::time::timeout(TIMEOUT, request).await });
    result.unwrap_or_else(|_| Err(Error::Local("the store does not respond".into())))
}

fn warn_unreadable(reason: &dyn std::fmt::Display) {
    out(format_args!(
        "Warning: cannot check the backups in remote storage: {reason}.\n"
    ));
}
