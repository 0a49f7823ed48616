//! Gives the backup writer access to this broker.

use std::sync::{Arc, Mutex};
use std::time::Duration;

use milena_backup::Error;
use milena_backup::writer::{
    self, DeletedLog, Host, Identity, LeaderPartition, Settings, Status, Task,
};
use milena_base::{Offset, TopicIdPartition};
use milena_config::keys;
use milena_metadata::Image;
use milena_node_dirs::recovery::Generation;
use milena_tiered::RemoteStorage;

use crate::broker::Broker;
use crate::counters::backup::BackupState;
use crate::counters::tiering::TieringActivity;
use crate::dir_index::DirIndex;
use crate::events::controller_call::{ControllerCall, generation_request};
use crate::events::mailbox::Action;
use crate::events::maintenance::HousekeepingTask;
use crate::events::metadata::ToControllerEvent;
use crate::partitions::condition::Activity;
use crate::view::tiering_outages::OutageReporter;

pub const BACKUP_INTERVAL_KEY: &str = keys::REMOTE_STORAGE_BACKUP_INTERVAL_MS.name();

/// Starts the backup writer of a broker with remote storage, before its mailboxes run. `post` delivers an effect from
/// any thread.
pub fn start_backups(broker: &Broker, post: impl Fn(Action) + Send + Sync + 'static) {
    let Some(storage) = broker.remote.storage.clone() else {
        return;
    };
    let view = &broker.view;
    let layers = broker.view.layers();
    let identity = Identity {
        cluster_id: view.settings.cluster_id.clone(),
        node: view.node(),
        disk: broker.partitions.dirs.disk.clone(),
        checkpoint: layers.current().metadata_log_dir().join(writer::CHECKPOINT),
    };
    let host = BackupHost {
        broker: broker.clone(),
        storage: storage.clone(),
        reporter: Mutex::new(OutageReporter::new(view.clone())),
        post: Box::new(post),
    };
    writer::run(host, storage, identity);
}

struct BackupHost {
    broker: Broker,
    storage: Arc<RemoteStorage>,
    reporter: Mutex<OutageReporter>,
    post: Box<dyn Fn(Action) + Send + Sync>,
}

impl Host for BackupHost {
    fn settings(&self) -> Option<Settings> {
        let layers = self.broker.view.layers();
        let config = layers.current();
        let interval = u64::try_from(config.get(keys::REMOTE_STORAGE_BACKUP_INTERVAL_MS)).ok()?;
        (!config.get(keys::REMOTE_STORAGE_READ_ONLY)).then(|| Settings {
            interval: Duration::from_millis(interval),
            may_delete: config.get(keys::REMOTE_STORAGE_DELETION_ENABLE),
            deletion_delay: Duration::from_millis(config.deletion_delay_ms() as u64),
            copy_bytes_per_second: config.get(keys::REMOTE_LOG_MANAGER_COPY_MAX_BYTES_PER_SECOND)
                as u64,
        })
    }

    fn is_read_only(&self) -> bool {
        let layers = self.broker.view.layers();
        layers.current().get(keys::REMOTE_STORAGE_READ_ONLY)
    }

    fn image(&self) -> Option<Arc<Image>> {
        let view = &self.broker.view;
        let image = self.broker.view.image();
        let registered = image.cluster.broker(view.node())?;
        (registered.epoch == view.broker_epoch()).then_some(image)
    }

    fn leader_partition(&self, id: TopicIdPartition) -> Option<LeaderPartition> {
        let hosted = self.broker.partitions.hosted(id)?;
        let partition = &hosted.partition;
        let leader_epoch = partition.leader_view().ok()?.leader_epoch;
        if !hosted.may(Activity::BackUp) {
            return None;
        }
        Some(LeaderPartition {
            leader_epoch,
            high_watermark: partition.high_watermark_in(leader_epoch)?,
            reader: (**partition.reader()).clone(),
            is_compacted: hosted.is_compacted(),
            retention_changes: hosted.retention_changes(),
            cleaned_to: hosted.cleaned_to().unwrap_or(Offset::ZERO),
            delete_retention_ms: partition.with_log(|log| log.options().delete_retention_ms)?,
        })
    }

    fn propose(&self, generation: &Generation) {
        let request = generation_request(generation);
        let call = Box::new(ControllerCall::internal(request, None));
        (self.post)(ToControllerEvent::Call(call).into());
    }

    fn report(&self, task: Task, result: Result<(), Error>) {
        let activity = match task {
            Task::Backup => TieringActivity::Backup,
            Task::Cleanup => TieringActivity::CleanBackups,
            Task::Verification => TieringActivity::VerifyBackup,
            Task::FinalUpload => TieringActivity::FinalUpload,
        };
        let mut reporter = self.reporter.lock().expect("no panic while held");
        let now = self.storage.runtime().now().mono;
        match result {
            Ok(()) => reporter.record_success(activity, now),
            Err(error) => reporter.record_failure(activity, &error.to_string(), now),
        }
    }

    fn deleted_topic_count(&self) -> u64 {
        self.broker.partitions.deleted_topic_count()
    }

    fn take_deleted_logs(&self) -> Vec<DeletedLog> {
        self.broker.partitions.take_deleted_logs()
    }

    fn release(&self, log: &DeletedLog) {
        let delay = self
            .broker
            .view
            .layers()
            .current()
            .millis(keys::LOG_SEGMENT_DELETE_DELAY_MS);
        let removal = HousekeepingTask::RemoveDir {
            dir: DirIndex(log.dir),
            path: log.path.clone(),
            due_at: self.storage.runtime().now().mono + delay,
        };
        (self.post)(removal.into());
    }

    fn publish(&self, status: Option<Status>) {
        self.broker
            .view
            .counts
            .backup
            .set(status.map(|status| BackupState {
                interval: status.interval,
                age: status.age,
                measured_at: status.measured_at,
                backlog: status.backlog,
                second_writer: status.second_writer,
            }));
    }
}
