//! Reads by constant and by name.

use std::time::Duration;

use milena_config::{GroupSettings, NodeConfig, Properties, Secret, keys};

fn node(extra: &str) -> NodeConfig {
    let text = format!(
        "process.roles=broker,controller\nnode.id=1\nlisteners=PLAINTEXT://n1:9092,CONTROLLER://n1:9093\n\
         controller.listener.names=CONTROLLER\ncontroller.quorum.voters=1@n1:9093\n{extra}"
    );
    let properties = Properties::parse(text.as_bytes()).unwrap();
    NodeConfig::from_properties(&properties).unwrap().0
}

#[test]
fn a_constant_reads_its_own_row_with_its_type() {
    let config = node("num.network.threads=7\nreplica.fetch.backoff.ms=0");
    assert_eq!(config.get(keys::NUM_NETWORK_THREADS), 7_i32);
    assert_eq!(config.get(keys::OFFSETS_TOPIC_REPLICATION_FACTOR), 3_i16);
    assert_eq!(config.get(keys::LOG_RETENTION_BYTES), -1_i64);
    assert_eq!(config.get(keys::LOG_CLEANER_MIN_CLEANABLE_RATIO), 0.5);
    assert_eq!(config.get(keys::COMPRESSION_TYPE), "producer");
    assert_eq!(config.get(keys::PROCESS_ROLES), ["broker", "controller"]);
    assert!(config.get(keys::AUTO_CREATE_TOPICS_ENABLE));
    let backoff = config.millis(keys::REPLICA_FETCH_BACKOFF_MS);
    assert_eq!(backoff, Duration::from_millis(1));
    assert!(!config.has_default(keys::NUM_NETWORK_THREADS));
    assert!(config.has_default(keys::NUM_IO_THREADS));

    let overrides = [("share.delivery.count.limit".into(), "7".into())].into();
    let group = GroupSettings::resolve(&config, &overrides).unwrap();
    assert_eq!(group.get(keys::group::SHARE_DELIVERY_COUNT_LIMIT), 7);
    assert_eq!(
        group.get(keys::group::STREAMS_ASSIGNOR_NAME),
        Some("sticky")
    );
}

#[test]
fn a_nullable_key_is_none_until_it_is_set() {
    let config = node("");
    assert_eq!(config.get(keys::BROKER_RACK), None);
    assert_eq!(config.get(keys::LOG_ROLL_MS), None);
    let config = node("broker.rack=a\nlog.roll.ms=5\nmetrics.password=sesame");
    assert_eq!(config.get(keys::BROKER_RACK), Some("a"));
    assert_eq!(config.get(keys::LOG_ROLL_MS), Some(5));
    let password = config.get(keys::METRICS_PASSWORD);
    assert_eq!(password.map(Secret::reveal), Some("sesame"));
}

#[test]
fn an_unknown_name_has_no_value() {
    let config = node("");
    assert_eq!(config.value("no.such.key"), None);
    assert_eq!(config.at_listener("PLAINTEXT", "no.such.key"), None);
}
