//! What `milena recover-quorum` does with the cluster's remote storage.

use std::time::Duration;

use milena_backup::Error;
use milena_backup::restore::{Backup, Takeover, require_stopped};
use milena_cli::output::{self, out};
use milena_config::NodeConfig;
use milena_node_dirs::recovery::{Generation, Recovery};
use milena_object_store::Opened;

use super::risks::{Risk, Risks};

const TIMEOUT: Duration = Duration::from_secs(30);

/// The backups of the cluster that is recovered.
pub struct Bucket {
    remote: Opened,
    backups: Vec<Backup>,
}

impl Bucket {
    /// Returns `None` if the cluster has no remote storage, and otherwise the backups or why they cannot be read.
    pub fn read(config: &NodeConfig, recovery: &Recovery) -> Result<Option<Bucket>, String> {
        if !config.has_remote_storage() {
            return match Generation::from_image(&recovery.contents.image) {
                Some(_) => Err("this node's properties have no remote.storage.url".into()),
                None => Ok(None),
            };
        }
        let remote = Opened::offline(config).map_err(|error| error.to_string())?;
        let listing = Backup::list(&remote.storage, Some(&recovery.cluster_id));
        let backups = with_timeout(&remote, listing).map_err(|error| error.to_string())?;
        Ok(Some(Bucket { remote, backups }))
    }

    /// Reports what the backups have that the metadata log may lack.
    pub fn compare(&self, recovery: &Recovery, risks: &mut Risks) {
        let contents = &recovery.contents;
        let own = Generation::from_image(&contents.image).map(|generation| generation.id);
        for backup in &self.backups {
            let time = backup
                .last_backup
                .filter(|time| Some(*time) > contents.last_append);
            let Some(time) = time else { continue };

            // Brokers continue their backups after the quorum is lost, but the metadata in them no longer advances.
            let is_contained = own.as_ref() == Some(&backup.generation.id)
                && backup.warnings.is_empty()
                && backup
                    .image
                    .as_ref()
                    .is_none_or(|image| image.provenance.offset < contents.end.offset);
            let mut topics = backup.topics();
            topics.retain(|name| contents.image.topics.id(name).is_none());
            let missing_topics = match topics[..] {
                [] => String::new(),
                _ => format!(" It has topics that this log lacks: {}.", topics.join(", ")),
            };
            let finding = format!(
                "{} has a newer backup, of {}, in generation {}.{missing_topics} If the brokers' disks are lost or as \
                 old as this log, use milena restore instead",
                self.remote.location,
                output::timestamp(time.0),
                backup.generation.id
            );
            if is_contained {
                out(format_args!("Warning: {finding}.\n"));
            } else {
                risks.add(Risk::NewerBackup, &finding);
            }
        }
    }

    /// Heartbeats also show a cluster that this node cannot reach.
    pub fn require_stopped(&self, risks: &mut Risks) -> Result<(), String> {
        let stopped = require_stopped(&self.remote.storage, &self.backups);
        check(with_timeout(&self.remote, stopped), risks)
    }

    /// Runs a recovery, unless another node has already continued the same generation.
    pub fn recover_once<T>(
        &self,
        generation: Option<Generation>,
        (config, is_repeated): (&NodeConfig, bool),
        risks: &mut Risks,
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
        let started = with_timeout(&self.remote, started);
        let has_started = started.is_ok();
        check(started, risks)?;

        let recovered = recover()?;
        if has_started && let Err(error) = with_timeout(&self.remote, takeover.complete()) {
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

/// Fails if the bucket forbids the recovery, or if it cannot be used and the user has not accepted that.
fn check(result: Result<(), Error>, risks: &mut Risks) -> Result<(), String> {
    match result {
        Ok(()) => Ok(()),
        Err(Error::Refused(reason)) => Err(format!("Nothing was changed: {reason}.")),
        Err(error) => {
            add_unchecked(risks, &error.to_string());
            risks.require_accepted()
        }
    }
}

pub fn add_unchecked(risks: &mut Risks, reason: &str) {
    let finding = format!(
        "remote storage cannot show whether it has a newer backup, or whether another node is running or was \
         recovered: {}",
        reason.trim_end_matches('.')
    );
    risks.add(Risk::UncheckedBucket, &finding);
}
