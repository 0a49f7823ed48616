//! UpdateFeatures (KIP-584). Version 1 adds upgrade types and `validate_only`, and version 2 drops the result for each
//! feature.
//!
//! During a rolling upgrade, new nodes must not use formats that old ones cannot read. A *feature*, such as
//! `metadata.version`, therefore has one *finalized level* for the whole cluster, and each node registers the range of
//! levels that it supports. A new level is accepted only if all registered nodes support it. A downgrade of
//! `metadata.version` is refused if it could lose metadata.
//!
//! Features can depend on each other, so dependencies are checked against the levels after the whole request, and one
//! error rejects all updates.
//!
//! `kraft.version` is special, because the quorum stores it. Level 1 moves the list of voters from the configuration
//! into the metadata log.

use std::collections::BTreeMap;

use milena_base::{ApiError, BrokerId, ErrorCode};
use milena_metadata::{
    ELR_VERSION, KRAFT_VERSION, METADATA_VERSION, MetadataVersion, VersionRange, feature,
    supported_features,
};
use milena_protocol::update_features_request::FeatureUpdateKey;
use milena_protocol::update_features_response::UpdatableFeatureResult;
use milena_protocol::{
    FeatureLevelRecord, NoOpRecord, Str, UpdateFeaturesRequest, UpdateFeaturesResponse,
};

use crate::decision::{Decision, RecordList};
use crate::{Controller, RequestContext, Voters};

// The values of `upgrade_type` in the request.
const UPGRADE: i8 = 1;
const SAFE_DOWNGRADE: i8 = 2;
const UNSAFE_DOWNGRADE: i8 = 3;

impl Controller {
    /// The texts "null" and "NONE" are what Kafka's responses have in place of a message.
    pub(crate) fn update_features(
        &self,
        request: &UpdateFeaturesRequest,
        ctx: &RequestContext,
        voters: &Voters,
    ) -> Decision {
        match self.feature_records(request, voters) {
            Err(error) => Decision::response(UpdateFeaturesResponse {
                error_code: error.code.code(),
                error_message: Some(Str::from(format!(
                    "The update failed for all features since the following feature had an error: {}",
                    error.message.as_deref().unwrap_or("null")
                ))),
                ..UpdateFeaturesResponse::default()
            }),
            Ok(records) => {
                let names = request.feature_updates.iter().filter(|_| ctx.version <= 1);
                let results = names.map(|update| UpdatableFeatureResult {
                    feature: update.feature.clone(),
                    error_code: ErrorCode::None.code(),
                    error_message: Some(Str::from_static("NONE")),
                });
                let response = UpdateFeaturesResponse {
                    error_message: None,
                    results: results.collect(),
                    ..UpdateFeaturesResponse::default()
                };

                let accepted = if request.validate_only {
                    RecordList::default()
                } else {
                    records
                };
                let mut decision = Decision::records(accepted).with_response(response).atomic();
                let mut updates = request.feature_updates.iter();
                decision.raises_kraft_version = !request.validate_only
                    && updates.any(|u| {
                        *u.feature == *KRAFT_VERSION && u.max_version_level > voters.kraft_version
                    });
                decision
            }
        }
    }

    pub(crate) fn feature_records(
        &self,
        request: &UpdateFeaturesRequest,
        voters: &Voters,
    ) -> Result<RecordList, ApiError> {
        let features = &self.state.image.features;
        let mut proposed: BTreeMap<&str, i16> = BTreeMap::new();
        proposed.extend(
            features
                .finalized()
                .map(|(name, level)| (name.as_str(), level)),
        );
        proposed.insert(METADATA_VERSION, features.level(METADATA_VERSION));
        let updates = request.feature_updates.iter();
        proposed.extend(updates.map(|u| (u.feature.as_str(), u.max_version_level)));

        let mut records = RecordList::default();
        let mut updates = request.feature_updates.iter();
        let updates_elr = updates.any(|u| *u.feature == *ELR_VERSION);
        // Eligible leader replicas (ELR) are safe only if all nodes use the same `min.insync.replicas`, so that is
        // arranged first.
        if updates_elr && proposed.get(ELR_VERSION).is_some_and(|level| *level > 0) {
            records.append(self.elr_safety_records());
        }
        for update in &request.feature_updates {
            self.update_feature(update, &proposed, voters, &mut records)?;
        }
        Ok(records)
    }

    fn update_feature(
        &self,
        update: &FeatureUpdateKey,
        proposed: &BTreeMap<&str, i16>,
        voters: &Voters,
        records: &mut RecordList,
    ) -> Result<(), ApiError> {
        let name = update.feature.as_str();
        let level = update.max_version_level;
        let upgrade_type = update.upgrade_type;
        let invalid = |reason: &str| {
            let text = format!("Invalid update version {level} for feature {name}. {reason}");
            ApiError::new(ErrorCode::InvalidUpdateVersion, text)
        };
        if !(UPGRADE..=UNSAFE_DOWNGRADE).contains(&upgrade_type) {
            return Err(invalid(
                "The controller does not support the given upgrade type.",
            ));
        }

        let current = match name {
            KRAFT_VERSION => voters.kraft_version,
            name => self.state.image.features.level(name),
        };
        if level < 0 {
            return Err(invalid("A feature version cannot be less than 0."));
        }
        if let Some(reason) = self.unsupported(name, level, &voters.ids) {
            return Err(invalid(&reason));
        }
        if level < current && upgrade_type == UPGRADE {
            return Err(invalid(
                "Can't downgrade the version of this feature without setting the upgrade type to \
                 either safe or unsafe downgrade.",
            ));
        }
        if level > current && upgrade_type != UPGRADE {
            return Err(invalid("Can't downgrade to a newer version."));
        }

        match name {
            METADATA_VERSION => self.check_metadata_version(level, upgrade_type)?,
            KRAFT_VERSION => return self.update_kraft_version(update, voters, &invalid, records),
            _ => check_dependencies(name, level, proposed).map_err(|reason| invalid(&reason))?,
        }

        let record = FeatureLevelRecord {
            name: update.feature.clone(),
            feature_level: level,
        };
        records.push(record, 0);
        Ok(())
    }

    /// Returns a reason if this node or a registered node does not support the level, or if a voter has not registered.
    ///
    /// A node that does not list the feature supports only level 0, which means disabled.
    fn unsupported(&self, name: &str, level: i16, voters: &[BrokerId]) -> Option<String> {
        let local = supported_features().get(name).copied().unwrap_or_default();
        let reason = range_error(level, &format!("Local controller {}", self.node_id), local);
        if reason.is_some() {
            return reason;
        }

        let cluster = &self.state.image.cluster;
        for broker in cluster.brokers.values() {
            let range = broker.features.get(name).copied().unwrap_or_default();
            let reason = range_error(level, &format!("Broker {}", broker.id), range);
            if reason.is_some() {
                return reason;
            }
        }

        let version = self.state.image.metadata_version();
        // At this `metadata.version`, controllers do not register, so their ranges cannot be checked.
        if !version.supports_controller_registration() {
            return None;
        }
        let others = cluster.controllers.values();
        for other in others.filter(|c| c.id != self.node_id) {
            let range = other.features.get(name).copied().unwrap_or_default();
            let reason = range_error(level, &format!("Controller {}", other.id), range);
            if reason.is_some() {
                return reason;
            }
        }

        let known = |id: &BrokerId| *id == self.node_id || cluster.controller(*id).is_some();
        let missing = voters.iter().find(|id| !known(id))?;
        Some(format!(
            "controller {missing} has not registered, and may not support this feature"
        ))
    }

    fn check_metadata_version(&self, level: i16, upgrade_type: i8) -> Result<(), ApiError> {
        let reject = |text| Err(ApiError::new(ErrorCode::InvalidUpdateVersion, text));
        let Some(new) = MetadataVersion::from_level(level) else {
            return reject(format!(
                "Invalid metadata.version {level}. Valid versions are from {} to {}.",
                MetadataVersion::MINIMUM.level(),
                MetadataVersion::LATEST_TESTING.level()
            ));
        };

        let current = self.state.image.metadata_version();
        if new >= current || !MetadataVersion::metadata_changed_between(current, new) {
            return Ok(());
        }
        let reason = match upgrade_type {
            UNSAFE_DOWNGRADE => "Unsafe metadata downgrade is not supported in this version.",
            _ => {
                "Refusing to perform the requested downgrade because it might delete metadata \
                 information."
            }
        };
        reject(format!(
            "Unsupported metadata.version downgrade from {} to {level}. {reason}",
            current.level()
        ))
    }

    /// Checks a change of `kraft.version`. The quorum makes the change, since it keeps `kraft.version` in its control
    /// records.
    fn update_kraft_version(
        &self,
        update: &FeatureUpdateKey,
        voters: &Voters,
        invalid: &dyn Fn(&str) -> ApiError,
        records: &mut RecordList,
    ) -> Result<(), ApiError> {
        let level = update.max_version_level;
        if update.upgrade_type == SAFE_DOWNGRADE || update.upgrade_type == UNSAFE_DOWNGRADE {
            if level != voters.kraft_version {
                return Err(invalid("Can't downgrade the version of this feature."));
            }
            return Ok(());
        }

        if level != voters.kraft_version
            && let Some(reason) = &voters.upgrade_blocker
        {
            return Err(invalid(reason));
        }
        records.push(NoOpRecord::default(), 0);
        Ok(())
    }
}

fn range_error(level: i16, node: &str, range: VersionRange) -> Option<String> {
    if range.contains(level) {
        return None;
    }
    if range.max == 0 {
        return Some(format!("{node} does not support this feature."));
    }
    if range.min == range.max {
        return Some(format!("{node} only supports versions {}", range.min));
    }
    Some(format!(
        "{node} only supports versions {}-{}",
        range.min, range.max
    ))
}

fn check_dependencies(
    name: &str,
    level: i16,
    proposed: &BTreeMap<&str, i16>,
) -> Result<(), String> {
    let known = feature(name).and_then(|f| f.level(level));
    let known = known.ok_or_else(|| format!("No feature:{name} with feature level {level}"))?;
    for (other, needed) in known.dependencies {
        if proposed.get(other).is_none_or(|actual| actual < needed) {
            return Err(format!(
                "{name} could not be set to {level} because it depends on {other} level {needed}"
            ));
        }
    }
    Ok(())
}
