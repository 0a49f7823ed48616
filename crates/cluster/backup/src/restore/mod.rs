//! Restores a cluster from its bucket into empty directories.
//!
//! [`Backup::list`] and [`choose`] select a generation, which is one history of the cluster. [`Plan::read`] verifies it
//! and reports its losses before anything is written. [`restore`] then writes this node's directories. For a single
//! deleted topic, [`Search`] and [`DeletedTopic`] replace the first two steps.
//!
//! One broker receives all logs and leads every partition. The others start empty and replicate from it, which for a
//! tiered partition copies nothing. One controller receives the metadata and is the only voter. Both can be one node.

mod assignment;
mod attribution;
mod deleted_groups;
mod deleted_records;
mod deleted_search;
mod deleted_topic;
mod directories;
mod former_leaders;
mod generations;
mod liveness;
mod logs;
mod missing;
mod offsets;
mod ownership;
mod pieces;
mod plan;
mod progress;
mod records;
mod removal;
mod room;
mod segments;
mod stored_logs;
mod streams;
mod tails;
mod takeover;

use std::sync::Arc;

use milena_base::{BrokerId, Prng, Uuid};
use milena_config::{NodeConfig, keys};
use milena_disk::Disk;
use milena_log::LogDir;
use milena_log::meta_properties::MetaProperties;
use milena_node_dirs::recovery::{Generation, Origin, RestoredQuorum, StoreAccess};
use milena_tiered::RemoteStorage;

pub use deleted_groups::{GroupOffsets, ShareProgress};
pub use deleted_search::Search;
pub use deleted_topic::DeletedTopic;
pub use directories::require_empty_dirs;
pub use generations::{Backup, choose};
pub use liveness::require_stopped;
pub use offsets::DroppedOffsets;
pub use plan::{Findings, KeyPairUse, PartitionPlan, Plan, Source};
pub use progress::{Progress, Step, StepProgress};
pub use removal::remove;
pub use room::check_room;
pub use takeover::Takeover;

use crate::Error;
use crate::layout::copy_id;

/// What the operator has chosen.
#[derive(Clone, Debug)]
pub struct Target {
    /// The brokers of the new cluster. The first one receives the logs.
    pub brokers: Vec<BrokerId>,
    /// Whether the new cluster is a copy that changes nothing in the bucket.
    pub is_read_only: bool,
    /// Whether to restore despite the losses that the plan has found.
    pub accepts_loss: bool,
    /// Whether to restore a generation that was restored before.
    pub is_repeated: bool,
    /// Whether the operator has confirmed that the original is stopped, although its heartbeats cannot show that.
    pub is_original_stopped: bool,
}

impl Target {
    /// Checks the brokers against this node's roles. By default, they are this node and those of the backup.
    pub fn new(
        plan: &Plan,
        config: &NodeConfig,
        brokers: Option<Vec<BrokerId>>,
        is_read_only: bool,
    ) -> Result<Target, Error> {
        let node = config.node_id();
        let brokers = match brokers {
            Some(brokers) => brokers,
            None if config.is_broker() && config.is_controller() => {
                let others = plan.image.cluster.brokers.keys().filter(|id| **id != node);
                [node].into_iter().chain(others.copied()).collect()
            }
            None => {
                return reject(
                    "with separate controllers, run this on one controller and one broker, both with the same --brokers",
                );
            }
        };

        let is_repeated = |(at, id)| brokers[..at].contains(id);
        if brokers.is_empty()
            || brokers.iter().any(|id| id.0 < 0)
            || brokers.iter().enumerate().any(is_repeated)
        {
            return reject("--brokers must list different node ids");
        }
        if config.is_broker() && brokers[0] != node {
            return reject(format!(
                "the first of --brokers receives the logs, so it must be this node ({node})"
            ));
        }
        if !config.is_broker() && brokers.contains(&node) {
            return reject(format!(
                "node {node} is in --brokers, but it has no broker role"
            ));
        }

        Ok(Target {
            brokers,
            is_read_only,
            accepts_loss: false,
            is_repeated: false,
            is_original_stopped: false,
        })
    }

    /// Fails if the plan has a consequence that the operator has not accepted.
    fn check(&self, plan: &Plan) -> Result<(), Error> {
        if plan.findings.has_loss() && !self.accepts_loss {
            return reject(
                "records are lost: put the missing or damaged objects back, or restore the rest with --accept-loss",
            );
        }
        if plan.ran_unobserved && !self.is_read_only && !self.is_original_stopped {
            return reject(
                "the cluster uploaded segments after its heartbeats stopped, so it may still be running with backups \
                 disabled, and would delete segments of the restored one. If it can never start again, pass \
                 --original-stopped",
            );
        }
        Ok(())
    }

    /// A copy gets another id, so that its nodes can never join the original.
    pub fn cluster_id(&self, plan: &Plan) -> String {
        if !self.is_read_only {
            return plan.backup.cluster_id.clone();
        }
        copy_id(&plan.backup.cluster_id)
    }

    /// Whether the restore and the restored cluster may write to the bucket.
    pub fn is_writable(&self, config: &NodeConfig) -> bool {
        !self.is_read_only && !config.get(keys::REMOTE_STORAGE_READ_ONLY)
    }

    /// The lines that identify this restore in the markers of its directories.
    fn options(&self, plan: &Plan, config: &NodeConfig) -> String {
        let brokers: Vec<String> = self.brokers.iter().map(BrokerId::to_string).collect();
        let mut options = format!(
            "cluster.id={}\ngeneration={}\nas.of={}\nbrokers={}\nwritable={}\n",
            self.cluster_id(plan),
            plan.backup.generation.id,
            plan.backup.layout.until().map_or(-1, |time| time.0),
            brokers.join(","),
            self.is_writable(config)
        );
        if !plan.backup.excluded.is_empty() {
            let ids = takeover::encode_left_out(&plan.backup.excluded);
            options += &format!("left.out={:08x}\n", milena_records::crc32c(ids.as_bytes()));
        }
        options
    }
}

fn reject<T>(reason: impl Into<String>) -> Result<T, Error> {
    Err(Error::Refused(reason.into()))
}

/// Writes this node's part of the restored cluster to its empty directories. After an interruption, the node does not
/// start until this has been called again. `on_written` is called just before the node may start.
pub async fn restore(
    storage: &RemoteStorage,
    plan: &Plan,
    target: &Target,
    disk: Arc<dyn Disk>,
    config: &NodeConfig,
    progress: &Progress,
    on_written: impl FnOnce(),
) -> Result<(), Error> {
    if plan.backup.layout.until().is_some() && !target.is_read_only {
        return reject("an earlier time can only be restored as a copy, with --read-only");
    }

    let has_both_roles = config.is_broker() && config.is_controller();
    if !plan.backup.excluded.is_empty() && !has_both_roles && !target.is_writable(config) {
        return reject(
            "a read-only restore cannot record which topics it leaves out, so --exclude needs a node with both roles",
        );
    }

    let mut dirs = directories::lock(&disk, config)?;
    let takeover = Takeover::new(storage, &plan.backup, config, target.is_repeated).resumed();
    let is_writable = target.is_writable(config);
    if dirs.iter().all(|dir| dir.meta().is_some()) {
        directories::require_same_options(&*disk, &dirs, &target.options(plan, config))?;
        if is_writable {
            require_stopped(storage, &plan.backups).await?;
            takeover.begin().await?;
        }
    } else {
        write_dirs(
            storage,
            plan,
            target,
            disk.clone(),
            config,
            &mut dirs,
            progress,
        )
        .await?;
    }

    // The node may start even if the bucket cannot record the restore.
    let recorded = if is_writable {
        takeover.complete().await
    } else {
        Ok(())
    };
    on_written();
    directories::finish(&*disk, &dirs)?;
    recorded
}

/// Writes the logs and the metadata, and then formats the directories.
async fn write_dirs(
    storage: &RemoteStorage,
    plan: &Plan,
    target: &Target,
    disk: Arc<dyn Disk>,
    config: &NodeConfig,
    dirs: &mut [LogDir],
    progress: &Progress,
) -> Result<(), Error> {
    let mut prng = Prng::new(seed(storage));
    let ids: Vec<Uuid> = dirs.iter().map(|_| Uuid::random(&mut prng)).collect();
    let metadata_dir = dirs
        .iter()
        .position(|dir| dir.path() == config.metadata_log_dir());
    let quorum = metadata_dir.filter(|_| config.is_controller());
    let quorum = quorum.map(|at| RestoredQuorum::new(config, &plan.image, ids[at]));
    let quorum = quorum
        .transpose()
        .map_err(|error| Error::Refused(error.to_string()))?;

    // Make all checks before the first log is written.
    target.check(plan)?;
    let is_writable = target.is_writable(config);
    let takeover = Takeover::new(storage, &plan.backup, config, target.is_repeated);
    if is_writable {
        takeover.check().await?;
    }
    if !target.is_read_only {
        require_stopped(storage, &plan.backups).await?;
    }

    directories::begin(&*disk, dirs, &target.options(plan, config))?;
    if config.is_broker() {
        let log_dirs = &dirs[..config.log_dirs().len()];
        let places = room::place(&plan.sizes(), &*disk, config.log_dirs())?;
        logs::write_all(storage, plan, &disk, (log_dirs, &places), progress).await?;
    }

    let now = storage.runtime().now().wall;
    if let Some(quorum) = quorum {
        let image = assignment::assign(plan, &target.brokers)?;
        let parent = Some(plan.backup.generation.id.as_str());
        let generation = Generation::new(prng.next_u64(), Origin::Restored, parent, now);
        let access = StoreAccess {
            generation: Some(generation),
            is_read_only: !is_writable,
        };
        quorum
            .write(disk, image, target.brokers[0], &access, now)
            .map_err(Error::local)?;
    }

    // Formatted directories count as complete, so a concurrent restore on another node has to be ruled out first.
    if is_writable {
        takeover.begin().await?;
    }
    for (dir, id) in dirs.iter_mut().zip(ids) {
        let meta = MetaProperties {
            version: 1,
            cluster_id: Some(target.cluster_id(plan)),
            node_id: Some(config.node_id()),
            directory_id: Some(id),
        };
        dir.write_meta(meta, now).map_err(Error::local)?;
    }
    Ok(())
}

fn seed(storage: &RemoteStorage) -> u64 {
    let mut bytes = [0; 8];
    storage.runtime().fill_random(&mut bytes);
    u64::from_be_bytes(bytes)
}
