//! Gives the backup writer access to this broker.

use std::sync::{Arc, Mutex};
use std::time::Duration;

use milena_backup::Error;
use milena_backup::writer::{self, Host, LedPartition, Settings};
use milena_base::TopicIdPartition;
use milena_broker::BackupReporter;
use milena_metadata::Image;
use milena_tiered::RemoteStorage;

use crate::edge::Edge;

pub const INTERVAL: &str = "remote.storage.backup.interval.ms";

/// Starts the writer once the broker knows the cluster's dynamic configuration.
pub async fn start(storage: Arc<RemoteStorage>, edge: Arc<Edge>) {
    edge.until_served().await;
    let view = edge.broker.view.clone();
    let reporter = Mutex::new(BackupReporter::new(view.clone()));
    writer::run(
        ThisBroker { edge, reporter },
        storage,
        &view.settings.cluster_id,
        view.node().0,
    );
}

struct ThisBroker {
    edge: Arc<Edge>,
    reporter: Mutex<BackupReporter>,
}

impl Host for ThisBroker {
    fn settings(&self) -> Option<Settings> {
        let layers = self.edge.broker.view.layers();
        let config = layers.current();
        let interval = u64::try_from(config.long(INTERVAL)).ok()?;
        let gate = self.edge.broker.remote.storage.as_ref()?.gate();
        gate.may_write().then(|| Settings {
            interval: Duration::from_millis(interval),
            may_delete: gate.may_delete(),
        })
    }

    fn image(&self) -> Arc<Image> {
        self.edge.broker.view.image()
    }

    fn led(&self, id: TopicIdPartition) -> Option<LedPartition> {
        let hosted = self.edge.broker.partitions.hosted(id)?;
        let partition = &hosted.partition;
        let leader_epoch = partition.leader_view().ok()?.leader_epoch;
        Some(LedPartition {
            leader_epoch,
            high_watermark: partition.high_watermark_in(leader_epoch)?,
            reader: (**partition.reader()).clone(),
            is_compacted: hosted.is_compacted(),
            delete_retention_ms: partition.with_log(|log| log.options().delete_retention_ms)?,
        })
    }

    fn report(&self, result: Result<(), Error>) {
        let result = result.map_err(|error| error.to_string());
        let mut reporter = self.reporter.lock().expect("no panic while held");
        reporter.report(result, self.edge.clock.now().mono);
    }
}
