//! The log lines of other images that Testcontainers and scripts wait for.

use std::time::{Duration, Instant};

use milena_base::BrokerId;
use milena_config::{Endpoint, NodeConfig, keys};

use crate::prepare;

/// Rust's module for Confluent's image waits for this line of ZooKeeper, and then changes `advertised.listeners`.
const ZOOKEEPER_READY: &str = "[FileTxnLog] Creating new log file: log.1";
/// That module then waits for this line, and not for its `kafka-configs` to exit. So the line must follow the change.
const ADDRESS_CHANGED: &str = "Checking need to trigger auto leader balancing";
/// The module changes the address at once, and other modules never do.
const CHANGE_TIMEOUT: Duration = Duration::from_mins(2);
const POLL_INTERVAL: Duration = Duration::from_millis(50);

/// Whether the entry point started this process.
pub fn is_container() -> bool {
    std::env::var_os(prepare::PREPARED).is_some()
}

/// The line with which Apache Kafka ends its start.
pub fn started_line(node: BrokerId) -> String {
    format!("[KafkaRaftServer nodeId={node}] Kafka Server started")
}

/// Prints the lines of a container whose server is ready. `advertised` returns the server's current addresses.
pub fn announce(
    config: &NodeConfig,
    print: fn(&str),
    advertised: impl Fn() -> Vec<Endpoint> + Send + 'static,
) {
    let node = config.node_id();
    print(&format!(
        "[BrokerLifecycleManager id={node}] Transitioning from RECOVERY to RUNNING."
    ));
    print(&format!(
        "[KafkaServer id={node}] started (kafka.server.KafkaServer)"
    ));
    print(&started_line(node));
    if !config.get(keys::ADVERTISED_LISTENERS_DYNAMIC) {
        return;
    }
    print(ZOOKEEPER_READY);
    let configured = config.advertised_broker_listeners();
    std::thread::spawn(move || {
        let deadline = Instant::now() + CHANGE_TIMEOUT;
        while Instant::now() < deadline {
            if advertised() != configured {
                return print(&format!("[Controller id={node}] {ADDRESS_CHANGED}"));
            }
            std::thread::sleep(POLL_INTERVAL);
        }
    });
}
