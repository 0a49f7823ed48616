//! Background work that no client waits for. The first shard writes metadata snapshots and expires soft state. Each
//! log directory has a shard of its own (`directory`), so a device that hangs stops only the work on it.

mod checkpoints;
mod directory;
mod flushes;

use std::sync::Arc;

use milena_base::{Instant, Now, TopicIdPartition};
use milena_coordinator::Owner;
use milena_metadata::Image;
use milena_node_dirs::metadata_log::SnapshotWriter;
use milena_raft::SnapshotBuilder;
use tracing::{info, warn};

use crate::broker::Broker;
use crate::counters::activity::DiskUse;
use crate::dir_index::DirIndex;
use crate::events::mailbox::Mailbox;
use crate::events::maintenance::HousekeepingTask;
use crate::events::metadata::QuorumEvent;
use crate::events::reply::Outbox;
use crate::events::shards::{DeliverFn, Sharded};
use crate::partitions::Partitions;
use directory::DirHousekeeper;

/// One shard of the housekeeping mailbox.
pub struct Housekeeper {
    broker: Broker,
    /// `None` in the first shard.
    directory: Option<DirHousekeeper>,
    /// When the first shard next expires fetch sessions, quotas and topic creations.
    expire_at: Instant,
    stopped: bool,
}

impl Housekeeper {
    pub fn sharded(broker: &Broker, now: Now) -> Sharded<Housekeeper> {
        let shard = |owner: Owner| {
            let dir = owner.index.checked_sub(1).map(DirIndex);
            Housekeeper {
                broker: broker.clone(),
                directory: dir.map(|dir| DirHousekeeper::new(broker.clone(), dir, now)),
                expire_at: now.mono + broker.view.settings.producer_expiry_interval,
                stopped: false,
            }
        };
        let partitions = Arc::clone(&broker.partitions);
        Sharded::new(
            1 + partitions.dirs.all().len(),
            shard,
            move |task, _, deliver| {
                route(&partitions, task, deliver);
            },
        )
    }

    /// Writes a snapshot to a temporary file, syncs it, and renames it.
    fn write_snapshot(
        &self,
        mut builder: SnapshotBuilder,
        image: &Image,
        now: Now,
    ) -> Result<(), String> {
        let disk = self.broker.partitions.dirs.disk.clone();
        let dir = &self.broker.view.settings.metadata_dir;
        let to_message = |fault: milena_raft::Fault| fault.to_string();
        let mut writer = SnapshotWriter::create(disk, dir, builder.id()).map_err(to_message)?;

        // One record at a time: together they may take more memory than the image itself.
        let mut result = Ok(());
        let written = image.write(image.metadata_version(), &mut |(record, version)| {
            if result.is_ok() {
                let value = record.encode(version).map_err(|e| e.to_string());
                result = value.and_then(|value| {
                    builder.append(value, now.wall);
                    writer.append(&builder.take()).map_err(to_message)
                });
            }
        });
        written.map_err(|e| e.0)?;
        result?;

        writer
            .append(&builder.finish(now.wall))
            .map_err(to_message)?;
        writer.freeze().map(|_| ()).map_err(to_message)
    }
}

/// Delivers a task to the shard of its log directory. The directory with index `n` has shard `n + 1`.
fn route(
    partitions: &Partitions,
    task: HousekeepingTask,
    deliver: DeliverFn<'_, HousekeepingTask>,
) {
    let dir_of = |id: &TopicIdPartition| Some(partitions.hosted_if_open(*id)?.dir());
    let dirs = partitions.dirs.indexes();
    let mut to_dir = |dir: DirIndex, task| deliver(1 + dir.0, task);
    match task {
        HousekeepingTask::Flush { partition, .. }
        | HousekeepingTask::Prune { partition, .. }
        | HousekeepingTask::ApplyMissedDeletion { partition, .. } => {
            // Otherwise the partition was deleted meanwhile.
            if let Some(dir) = dir_of(&partition) {
                to_dir(dir, task);
            }
        }
        HousekeepingTask::RemoveDir { dir, .. }
        | HousekeepingTask::LogStartRaised(dir)
        | HousekeepingTask::Run(_, dir) => to_dir(dir, task),
        HousekeepingTask::NewLogs(ids) => {
            for dir in dirs {
                let in_dir = ids.iter().filter(|id| dir_of(id) == Some(dir));
                to_dir(dir, HousekeepingTask::NewLogs(in_dir.copied().collect()));
            }
        }
        HousekeepingTask::Checkpoint => {
            dirs.for_each(|dir| to_dir(dir, HousekeepingTask::Checkpoint))
        }
        HousekeepingTask::LogsLoaded => {
            dirs.for_each(|dir| to_dir(dir, HousekeepingTask::LogsLoaded))
        }
        HousekeepingTask::Snapshot { .. } => deliver(0, task),
        HousekeepingTask::Stop => {
            let shards = 0..=partitions.dirs.all().len();
            shards.for_each(|shard| deliver(shard, HousekeepingTask::Stop))
        }
    }
}

impl Mailbox for Housekeeper {
    type Event = HousekeepingTask;

    fn step(&mut self, task: HousekeepingTask, now: Now, out: &mut Outbox) {
        match task {
            HousekeepingTask::Snapshot { builder, image } => {
                let id = builder.id();
                let written = self.write_snapshot(*builder, &image, now);
                match &written {
                    Ok(()) => info!(offset = id.offset.0, "wrote a metadata snapshot"),
                    Err(reason) => warn!("a metadata snapshot was not written: {reason}"),
                }
                out.post(QuorumEvent::SnapshotWritten(id, written.is_ok()));
            }
            HousekeepingTask::Stop => self.stopped = true,
            task => {
                if let Some(directory) = &mut self.directory {
                    directory.step(task, now, out);
                }
            }
        }
    }

    fn tick(&mut self, now: Now, out: &mut Outbox) {
        if let Some(directory) = &mut self.directory {
            return directory.tick(now, out);
        }
        let view = &self.broker.view;
        self.expire_at = now.mono + view.settings.producer_expiry_interval;
        self.broker.waiting.sessions.expire(now.mono);
        view.topic_creations.expire(now);
        view.quotas.expire(now.mono);
    }

    fn deadline(&self) -> Instant {
        self.directory
            .as_ref()
            .map_or(self.expire_at, DirHousekeeper::deadline)
    }

    fn disk_use(&self) -> DiskUse {
        self.directory
            .as_ref()
            .map_or(DiskUse::Any, |it| DiskUse::Directory(it.index))
    }

    fn is_finished(&self) -> bool {
        self.stopped
    }
}
