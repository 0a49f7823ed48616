//! The periodic checks of all connections: their timeouts, and `max.connections`.

use std::sync::Arc;
use std::time::Duration;

use milena_broker::settings::ListenerKind;
use milena_config::keys;
use tokio::time::sleep;
use tracing::info;

use crate::context::NodeContext;
use crate::threads::network_threads;

/// A timeout normally takes effect up to this much later.
const CHECK_INTERVAL: Duration = Duration::from_millis(300);

pub async fn check_connections(node: Arc<NodeContext>) {
    loop {
        sleep(CHECK_INTERVAL).await;
        node.connections.start_due_checks(node.clock.mono());
        close_excess_connections(&node);
    }
}

/// There are too many if the limit was lowered, or if the inter-broker listener, which never waits, accepted another one.
/// As in Kafka, the longest idle connections are closed first.
fn close_excess_connections(node: &NodeContext) {
    let max_connections = node
        .broker
        .view
        .layers()
        .current()
        .get(keys::MAX_CONNECTIONS);
    let allowed = max_connections.max(0) as usize;
    // Admission still counts the connections closed last time, until their tasks exit.
    let open_over_limit = node.connections.count().saturating_sub(allowed);
    let excess = node
        .admission
        .excess_connections(allowed)
        .min(open_over_limit);
    let closed = match excess {
        0 => 0,
        _ => node.connections.close_longest_idle(excess, |listener| {
            node.broker.view.listener_kind(listener) == ListenerKind::Broker
                && !is_protected_listener(node, listener)
        }),
    };
    if closed > 0 {
        // This task runs on the polling thread, which must not wait for the log.
        network_threads::spawn(async move {
            info!(
                closed,
                "connections closed: there are more than max.connections={max_connections}"
            );
        });
    }
}

/// Whether this is the inter-broker listener and other listeners exist, whose clients must not lock out brokers.
pub fn is_protected_listener(node: &NodeContext, listener: usize) -> bool {
    let settings = &node.broker.view.settings;
    let brokers = settings.listeners.iter();
    let brokers = brokers.filter(|listener| listener.kind == ListenerKind::Broker);
    brokers.count() > 1 && settings.listeners[listener].name == settings.inter_broker_listener
}
