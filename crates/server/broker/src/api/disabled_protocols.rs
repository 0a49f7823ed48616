//! Group types that are disabled while the cluster can still roll back to ZooKeeper-based brokers.

use std::sync::Once;

use tracing::warn;

use super::Broker;

/// Logs why the group type is unavailable. Clients keep retrying, so each type is logged only once.
pub(super) fn warn_if_disabled(broker: &Broker, warning: &Once, kind: &str, group: &str) {
    if broker.view.image().configs.is_migration_unfinished() {
        warning.call_once(|| {
            warn!(
                group,
                "a client requested {kind}, which ZooKeeper-based brokers do not support. To enable it, finalize \
                 the migration from ZooKeeper: kafka-cluster.sh finalize-migration"
            );
        });
    }
}
