//! Tests the configuration with which a node starts. Each command of `start.txt` is a whole properties file, with
//! spaces instead of line breaks.

use milena_config::{NodeConfig, Properties, SystemProperties};

use milena_testkit::check;

/// The result of a start with these properties: the errors, or the warnings and the parsed configuration.
fn outcome(input: &str) -> String {
    let pairs = input
        .split_whitespace()
        .map(|pair| pair.split_once('=').unwrap());
    let properties: Properties = pairs.collect();
    match NodeConfig::from_properties(&properties) {
        Err(error) => error.to_string(),
        Ok((config, warnings)) => {
            let mut out = String::from("starts\n");
            for warning in warnings {
                out += &format!("warning: {warning}\n");
            }
            let list = |all: Vec<_>| {
                all.iter()
                    .map(ToString::to_string)
                    .collect::<Vec<String>>()
                    .join(" ")
            };
            out += &format!("node {:?} {}\n", config.roles(), config.node_id().0);
            out += &format!("clients: {}\n", list(config.advertised_broker_listeners()));
            out += &format!(
                "controllers: {}\n",
                list(config.advertised_controller_listeners())
            );
            out += &format!("between brokers: {}\n", config.inter_broker_listener());
            out += &format!(
                "logs: {:?}, metadata {:?}\n",
                config.log_dirs(),
                config.metadata_log_dir()
            );
            out
        }
    }
}

#[test]
fn transcripts_of_node_configurations_hold() {
    check("start.txt", outcome);
}

fn node(extra: &str) -> NodeConfig {
    let text = format!(
        "process.roles=broker\nnode.id=1\ncontroller.listener.names=C\ncontroller.quorum.voters=2@c:9093\n{extra}"
    );
    let properties = Properties::parse(text.as_bytes()).unwrap();
    NodeConfig::from_properties(&properties).unwrap().0
}

#[test]
fn the_values_of_a_listener_are_trimmed() {
    let config =
        node("ssl.keystore.password=one\\n\nlistener.name.a.ssl.keystore.password=t wo \n");
    let password = |listener| config.at_listener(listener, "ssl.keystore.password");
    assert_eq!(password("A").as_deref(), Some("t wo"));
    assert_eq!(password("B").as_deref(), Some("one"));
}

#[test]
fn a_listener_without_a_trust_store_uses_that_of_java() {
    let system = SystemProperties::from_options("-Djavax.net.ssl.trustStore=/java");
    let config =
        node("listener.name.a.ssl.truststore.location=/own").with_system_properties(system);
    let location = |listener| config.at_listener(listener, "ssl.truststore.location");
    assert_eq!(location("A").as_deref(), Some("/own"));
    assert_eq!(location("B").as_deref(), Some("/java"));
}
