//! Groups that old brokers do not know, in a cluster that may go back to them.

use std::sync::Once;

use milena_node_dirs::takeover::unfinished;
use tracing::warn;

use super::Broker;

/// Says why a client does not get them. Clients ask again and again, so each kind is named once.
pub(super) fn say_if_kept_back(broker: &Broker, said: &Once, kind: &str, group: &str) {
    if unfinished::is_unfinished(&broker.view.image()) {
        said.call_once(|| {
            warn!(
                group,
                "a client asks for {kind}, which old brokers do not know. It is served once the migration from ZooKeeper is final: \
                 kafka-cluster.sh finalize-migration"
            );
        });
    }
}
