//! UpdateFeatures (KIP-584). v1: upgrade types and validate-only mode. v2: a single result for all features.

use milena_base::ErrorCode;
use milena_metadata::{GROUP_VERSION, SHARE_VERSION, STREAMS_VERSION, TRANSACTION_VERSION};
use milena_protocol::{Str, UpdateFeaturesRequest, UpdateFeaturesResponse};

use super::{Broker, Caller, Operation, Outbox, Reply, RequiredAcls, Resource, to_controller};

/// These features write records that ZooKeeper-based brokers cannot read.
const KRAFT_ONLY_FEATURES: [&str; 4] = [
    GROUP_VERSION,
    TRANSACTION_VERSION,
    SHARE_VERSION,
    STREAMS_VERSION,
];

pub(super) fn handle(
    broker: &Broker,
    caller: &Caller,
    request: UpdateFeaturesRequest,
    out: &mut Outbox,
) -> Reply {
    let is_authorized = caller
        .authorize(Operation::Alter, Resource::Cluster)
        .is_ok();
    if is_authorized && let Some(feature) = blocked_feature(broker, &request) {
        let reason = format!(
            "{feature} must stay 0 until the migration from ZooKeeper is finalized: run kafka-cluster.sh \
             finalize-migration"
        );
        return caller.respond(&UpdateFeaturesResponse {
            error_code: ErrorCode::InvalidUpdateVersion.code(),
            error_message: Some(Str::from(reason)),
            ..UpdateFeaturesResponse::default()
        });
    }
    let required_acls = RequiredAcls::Cluster(Operation::Alter);
    to_controller(broker, caller, request, required_acls, out)
}

/// The first requested feature that is blocked until the migration is finalized.
fn blocked_feature<'a>(broker: &Broker, request: &'a UpdateFeaturesRequest) -> Option<&'a str> {
    if !broker.view.image().configs.is_migration_unfinished() {
        return None;
    }
    let mut updates = request.feature_updates.iter();
    let found = updates.find(|update| {
        update.max_version_level > 0 && KRAFT_ONLY_FEATURES.contains(&&*update.feature)
    });
    found.map(|update| &*update.feature)
}
