//! Refuses to start a node that would accept a certificate, protocol or cipher which its Java options reject.

use std::collections::BTreeMap;

use milena_config::{JAVA_OPTION_VARIABLES, NodeConfig, SecurityProtocol};
use milena_tls::Accepted;
use milena_tools::settings;

/// The other variables that reach the JVM of Kafka's scripts.
const OTHER_VARIABLES: [&str; 5] = [
    "_JAVA_OPTIONS",
    "KAFKA_GC_LOG_OPTS",
    "KAFKA_HEAP_OPTS",
    "KAFKA_JVM_PERFORMANCE_OPTS",
    "KAFKA_LOG4J_OPTS",
];
const SECURITY_FILE: &str = "java.security.properties";

/// The value of each property, and where it is set.
type JavaProperties = BTreeMap<String, (String, String)>;

pub fn check(config: &NodeConfig) -> Result<(), String> {
    let properties = java_properties();
    for (listener, is_client) in tls_listeners(config) {
        // The start reports invalid settings.
        let Ok(accepted) = Accepted::new(&|key| config.at_listener(listener, key), is_client)
        else {
            continue;
        };
        for (name, (value, origin)) in &properties {
            if let Some(subject) = accepted.conflict(name, value) {
                return Err(format!(
                    "{name} in {origin} rejects {subject}, which the listener {listener} would accept, because Milena does \
                     not apply that option. Use ssl.enabled.protocols or ssl.cipher.suites if they can express it. To \
                     accept the difference, remove the option"
                ));
            }
        }
    }
    Ok(())
}

/// The listeners with TLS that the node serves or connects to, and whether it connects to them.
fn tls_listeners(config: &NodeConfig) -> impl Iterator<Item = (&str, bool)> {
    config
        .security_protocols()
        .iter()
        .filter_map(|(name, protocol)| {
            let is_served = config
                .listeners()
                .iter()
                .any(|it| it.endpoint.listener == *name);
            let is_client = config.is_broker() && name == config.inter_broker_listener()
                || config.controller_listener_names().first() == Some(name);
            let has_tls = matches!(protocol, SecurityProtocol::Ssl | SecurityProtocol::SaslSsl);
            (has_tls && (is_served || is_client)).then_some((name.as_str(), is_client))
        })
}

fn java_properties() -> JavaProperties {
    let mut properties = JavaProperties::new();
    for variable in OTHER_VARIABLES.into_iter().chain(JAVA_OPTION_VARIABLES) {
        let options = std::env::var(variable)
            .unwrap_or_default()
            .replace(['"', '\''], "");
        // A quoted list of algorithms has spaces, so a value extends to the next option.
        for option in format!(" {}", options.replace(char::is_whitespace, " ")).split(" -") {
            if let Some((name, value)) = option.strip_prefix('D').and_then(|it| it.split_once('='))
            {
                properties.insert(name.into(), (value.trim().into(), variable.into()));
            }
        }
    }

    // Java ignores a file that it cannot read.
    if let Some((location, _)) = properties.get(SECURITY_FILE).cloned() {
        let path = location.trim_start_matches('=').trim_start_matches("file:");
        for (name, value) in settings::read(path.as_ref())
            .iter()
            .flat_map(|it| it.as_map())
        {
            properties.insert(name.clone(), (value.clone(), path.into()));
        }
    }
    properties
}
