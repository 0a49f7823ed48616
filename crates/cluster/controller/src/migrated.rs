//! Enables eligible leader replicas (ELR, KIP-966) in a cluster that was migrated from ZooKeeper.
//!
//! With ELR, a broker that cannot prove a clean shutdown loses its right to lead. The proof is its previous broker
//! epoch, which a migrated broker does not have in this cluster, so its first registration could leave its partitions
//! without a leader. Such a cluster therefore starts without ELR, and a timer enables the feature once that is safe.

use milena_metadata::{ConfigResource, ELR_VERSION, MIGRATION_UNFINISHED, feature};
use milena_protocol::update_features_request::FeatureUpdateKey;
use milena_protocol::{MetadataRecord, Str, UpdateFeaturesRequest};

use crate::Controller;
use crate::decision::RecordList;

/// The `upgrade_type` of an upgrade in an UpdateFeatures request.
const UPGRADE: i8 = 1;

impl Controller {
    /// Whether the cluster comes from a migration. The bootstrap records are searched too, because the first controller
    /// needs the result before it has replayed them.
    pub(crate) fn was_migrated(&self) -> bool {
        let marks_migration = |record: &MetadataRecord| match record {
            MetadataRecord::Config(config) => {
                config.resource_type == ConfigResource::BROKER
                    && *config.name == *MIGRATION_UNFINISHED
            }
            _ => false,
        };
        self.state.image.configs.is_migration_unfinished()
            || self
                .bootstrap
                .iter()
                .any(|(record, _)| marks_migration(record))
    }

    /// Enables eligible leader replicas once every replica is in sync. By then every broker has registered and has all
    /// records.
    pub(crate) fn elr_after_migration(&self) -> RecordList {
        let image = &self.state.image;
        if image.features.elr_enabled() || !image.configs.is_migration_unfinished() {
            return RecordList::default();
        }

        let mut partitions = image.topics.by_name().flat_map(|t| t.partitions.values());
        let is_fully_replicated = |p: &std::sync::Arc<milena_metadata::Partition>| {
            p.has_leader() && p.isr.len() == p.replicas.len()
        };
        if !partitions.all(is_fully_replicated) {
            return RecordList::default();
        }

        let level = feature(ELR_VERSION).map_or(0, |feature| feature.supported().max);
        let update = FeatureUpdateKey {
            feature: Str::from_static(ELR_VERSION),
            max_version_level: level,
            upgrade_type: UPGRADE,
            ..FeatureUpdateKey::default()
        };
        let request = UpdateFeaturesRequest {
            feature_updates: vec![update],
            ..UpdateFeaturesRequest::default()
        };

        // No request supplies the voters here, so only the configured ones must have registered.
        let voters = crate::Voters {
            ids: self.voters.clone(),
            ..crate::Voters::default()
        };
        // The feature stays disabled if a node does not support it yet.
        self.feature_records(&request, &voters).unwrap_or_default()
    }
}
