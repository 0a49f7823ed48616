//! Adopts a store before the first upload or backup, by recording the id of its marker in the cluster's configuration.
//!
//! If segments are recorded already, because an earlier version or Apache Kafka has uploaded them, the store must have
//! one of them. Any other store is adopted only by `milena adopt-store`.

use std::sync::{Arc, Mutex};
use std::time::Duration;

use milena_base::{Instant, Offset, Uuid};
use milena_config::keys;
use milena_controller::ControllerResponse;
use milena_metadata::ConfigResource;
use milena_protocol::IncrementalAlterConfigsRequest;
use milena_protocol::incremental_alter_configs_request::{AlterConfigsResource, AlterableConfig};
use milena_tiered::catalog::TOPIC;
use milena_tiered::storage::{Access, Identity, MARKER_ID};
use milena_tiered::{RemoteStorage, SegmentMetadata, StoreError};
use tracing::info;

use super::RemoteLogManager;
use crate::counters::tiering::TieringActivity;
use crate::events::controller_call::ControllerCallback;
use crate::events::mailbox::Action;
use crate::events::reply::Outbox;
use crate::events::task::RemoteTask;
use crate::events::tiering::TieringEvent;

/// Brokers take turns by rank, so that they rarely create a marker each.
const DELAY_PER_BROKER_RANK: Duration = Duration::from_millis(300);
const BROKER_RANK_MAX: usize = 10;
const RETRY_INTERVAL: Duration = Duration::from_secs(1);
/// The controller is usually faster, also during an election.
const FAILURE_GRACE_PERIOD: Duration = Duration::from_secs(10);
/// The number of recorded segments that one attempt looks for.
const SAMPLED_SEGMENTS_MAX: usize = 8;

#[derive(Debug, Default)]
pub(super) struct StoreAdoption {
    needed_since: Option<Instant>,
    rejection: Arc<LastRejection>,
}

/// The controller's last reason for not recording the id.
#[derive(Debug, Default)]
struct LastRejection(Mutex<Option<String>>);

impl ControllerCallback for LastRejection {
    fn on_response(self: Arc<Self>, response: ControllerResponse, _: &mut Outbox) {
        if let ControllerResponse::IncrementalAlterConfigs(body) = response
            && let Some(result) = body.responses.first().filter(|it| it.error_code != 0)
        {
            let code = format!("error code {}", result.error_code);
            let message = result.error_message.as_deref().map_or(code, str::to_owned);
            *self.0.lock().expect("no panic while held") = Some(message);
        }
    }
}

impl RemoteLogManager {
    /// Starts an attempt if the cluster is about to write to its store. Returns the time of the next one otherwise.
    pub(super) fn start_store_adoption(
        &mut self,
        now: Instant,
        out: &mut Outbox,
    ) -> Option<Instant> {
        let layers = self.broker.view.layers();
        let config = layers.current();
        let has_backups = config.get(keys::REMOTE_STORAGE_BACKUP_INTERVAL_MS) >= 0;
        if Access::of(config) == Access::ReadOnly
            || (self.tracked_partitions.is_empty() && !has_backups)
        {
            self.store_check.adoption.needed_since = None;
            return Some(Instant::ZERO);
        }

        // Wait for this broker's turn.
        let image = self.broker.view.image();
        let node_id = self.broker.view.node();
        let brokers = image.cluster.brokers.values();
        let rank = brokers
            .filter(|it| it.is_active() && it.id < node_id)
            .count();
        let since = *self.store_check.adoption.needed_since.get_or_insert(now);
        let start_at = since + DELAY_PER_BROKER_RANK * rank.min(BROKER_RANK_MAX) as u32;
        if now < start_at {
            return Some(start_at);
        }

        // Until the metadata topic is replayed, the lack of samples does not show that nothing was uploaded.
        let samples = self.sample_recorded_segments();
        if samples.is_empty()
            && image.topics.id(TOPIC).is_some()
            && !self.metadata_topic.is_loaded()
        {
            return Some(Instant::ZERO);
        }

        let storage = self.storage.clone();
        out.post(Action::Remote(RemoteTask(Box::pin(async move {
            TieringEvent::StoreMarked(write_store_marker(&storage, &samples).await).into()
        }))));
        None
    }

    /// The newest finished segment of some partitions. Retention deletes those last.
    fn sample_recorded_segments(&mut self) -> Vec<SegmentMetadata> {
        let mut ids = Vec::from_iter(self.metadata_topic.partitions());
        self.prng.shuffle(&mut ids);
        let logs = ids.into_iter().filter_map(|id| self.metadata_topic.log(id));
        let newest = logs.filter_map(|log| {
            let finished = log.entries(Offset::ZERO).filter(|it| it.is_finished());
            Some(log.metadata(finished.last()?))
        });
        newest.take(SAMPLED_SEGMENTS_MAX).collect()
    }

    /// Asks the controller to record the marker's id. The attempt is repeated until the cluster's configuration has an
    /// id.
    pub(super) fn on_store_marked(
        &mut self,
        result: Result<Uuid, StoreError>,
        now: Instant,
        out: &mut Outbox,
    ) {
        if self.storage.gate().identity() != Identity::Unknown {
            return self.store_check.finish(now);
        }

        let id = match result {
            Ok(id) => id,
            Err(error) => return self.on_store_failure(&error, now),
        };
        self.store_check.finish(now + RETRY_INTERVAL);

        let adoption = &self.store_check.adoption;
        let rejection = adoption.rejection.clone();
        if adoption
            .needed_since
            .is_some_and(|since| now.since(since) >= FAILURE_GRACE_PERIOD)
            && let Some(reason) = rejection.0.lock().expect("no panic while held").take()
        {
            let error = format!(
                "the controller has not recorded {MARKER_ID} ({reason}); run milena adopt-store"
            );
            self.outages
                .record_failure(TieringActivity::VerifyStore, &error, now);
        } else {
            info!(marker = %id, "Adopting the remote store.");
        }

        self.broker
            .view
            .call_controller(marker_config_request(id), Some(rejection), out);
    }
}

/// Marks the store if it has one of the `recorded` segments, or if there are none.
async fn write_store_marker(
    storage: &RemoteStorage,
    recorded: &[SegmentMetadata],
) -> Result<Uuid, StoreError> {
    for segment in recorded {
        if storage.has_objects(segment).await? {
            return storage.mark().await;
        }
    }
    if recorded.is_empty() {
        return storage.mark().await;
    }
    Err(StoreError::Refused(format!(
        "the store lacks the segments that {TOPIC} records, so it is not the cluster's store. Mount its directory or \
         correct its URL. If the segments are lost, run milena adopt-store"
    )))
}

fn marker_config_request(id: Uuid) -> IncrementalAlterConfigsRequest {
    let config = AlterableConfig {
        name: MARKER_ID.into(),
        value: Some(id.to_string().into()),
        ..AlterableConfig::default()
    };
    IncrementalAlterConfigsRequest {
        resources: vec![AlterConfigsResource {
            resource_type: ConfigResource::BROKER,
            configs: vec![config],
            ..AlterConfigsResource::default()
        }],
        validate_only: false,
    }
}
