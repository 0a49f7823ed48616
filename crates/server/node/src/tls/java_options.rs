//! Refuses the settings with which a node would accept a certificate, protocol or cipher that its Java options reject.

use std::collections::BTreeMap;
use std::sync::LazyLock;

use milena_config::{JAVA_OPTION_VARIABLES, NodeConfig, Properties, SecurityProtocol, keys};
use milena_tls::Accepted;

use crate::tls::error::{ListenerTlsError, TlsConfigError};

/// The other variables that reach the JVM of Kafka's scripts.
const OTHER_VARIABLES: [&str; 5] = [
    "_JAVA_OPTIONS",
    "KAFKA_GC_LOG_OPTS",
    "KAFKA_HEAP_OPTS",
    "KAFKA_JVM_PERFORMANCE_OPTS",
    "KAFKA_LOG4J_OPTS",
];
const SECURITY_FILE: &str = "java.security.properties";
/// The statement with which a security file reads another one. It is parsed as a property.
const INCLUDE: &str = "include";
/// An argument file can name a file of VM options.
const OPTION_FILES_DEPTH_MAX: u32 = 2;

/// The value of each property, and where it is set.
type JavaProperties = BTreeMap<String, (String, String)>;

/// Like a JVM, the process reads its options once.
static PROPERTIES: LazyLock<JavaProperties> = LazyLock::new(java_properties);

/// Checks all listeners with TLS.
pub fn check(config: &NodeConfig) -> Result<(), ListenerTlsError> {
    listeners(config).try_for_each(|(listener, is_client)| {
        compare(config, listener, is_client).map_err(|source| ListenerTlsError {
            listener: listener.to_owned(),
            source: Box::new(source),
        })
    })
}

/// Checks one listener, so that its conflict does not keep the others from renewing their certificates.
pub fn check_listener(config: &NodeConfig, name: &str) -> Result<(), TlsConfigError> {
    let found = listeners(config).find(|(listener, _)| listener.eq_ignore_ascii_case(name));
    found.map_or(Ok(()), |(listener, is_client)| {
        compare(config, listener, is_client)
    })
}

fn compare(config: &NodeConfig, listener: &str, is_client: bool) -> Result<(), TlsConfigError> {
    if let Some((included, origin)) = PROPERTIES.get(INCLUDE) {
        return Err(TlsConfigError::JavaOption(format!(
            "{origin} includes {included}, which Milena cannot compare with its TLS listeners. Replace that \
             statement with the included properties, or remove -D{SECURITY_FILE}"
        )));
    }

    let setting = |key: &str| {
        // The console never requests a certificate.
        let is_ignored = listener == "console" && key == "ssl.client.auth";
        config.at_listener(listener, key).filter(|_| !is_ignored)
    };
    // Building the listener's configuration reports invalid settings.
    let Ok(accepted) = Accepted::new(&setting, is_client) else {
        return Ok(());
    };
    for (name, (value, origin)) in &*PROPERTIES {
        if let Some(subject) = accepted.conflict(name, value) {
            return Err(TlsConfigError::JavaOption(format!(
                "{name} in {origin} rejects {subject}, which the listener would accept, because Milena does not apply \
                 that option. Use ssl.enabled.protocols or ssl.cipher.suites if they can express it. To accept the \
                 difference, remove the option"
            )));
        }
    }
    Ok(())
}

fn listeners(config: &NodeConfig) -> impl Iterator<Item = (&str, bool)> {
    tls_listeners(config).chain(web_listeners(config))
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

/// The HTTPS listeners with settings of their own. The console and the registry otherwise use those of a TLS listener,
/// if the node has one.
fn web_listeners(config: &NodeConfig) -> impl Iterator<Item = (&str, bool)> {
    let has_own_settings = |name: &str| {
        let prefix = format!("listener.name.{name}.ssl.");
        name == "metrics"
            || config.originals().keys().any(|it| it.starts_with(&prefix))
            || tls_listeners(config).next().is_none()
    };
    let addresses = [
        ("console", config.get(keys::CONSOLE_LISTENER)),
        ("metrics", config.get(keys::METRICS_LISTENER)),
        (
            "schema-registry",
            config.get(keys::SCHEMA_REGISTRY_LISTENER),
        ),
    ];
    addresses.into_iter().filter_map(move |(name, address)| {
        let is_https = address?.trim().to_ascii_lowercase().starts_with("https://");
        (is_https && has_own_settings(name)).then_some((name, false))
    })
}

/// Removes the quotes, and replaces each `@FILE` and `-XX:VMOptionsFile=FILE` with the options in that file. A file
/// that cannot be read restricts nothing, because Java would not start with it.
fn expand(options: &str, depth: u32) -> String {
    let unquoted = options.replace(['"', '\''], "");
    let words = unquoted.split_whitespace().map(|word| {
        let path = word
            .strip_prefix('@')
            .or(word.strip_prefix("-XX:VMOptionsFile="));
        let Some(path) = path.filter(|_| depth < OPTION_FILES_DEPTH_MAX) else {
            return word.to_owned();
        };
        let bytes = std::fs::read(path).unwrap_or_default();
        let text = String::from_utf8_lossy(&bytes).replace("\\\n", "");
        let lines = text.lines().filter_map(|line| line.split('#').next());
        expand(&Vec::from_iter(lines).join(" "), depth + 1)
    });
    Vec::from_iter(words).join(" ")
}

fn java_properties() -> JavaProperties {
    let mut properties = JavaProperties::new();
    for variable in OTHER_VARIABLES.into_iter().chain(JAVA_OPTION_VARIABLES) {
        let options = expand(&std::env::var(variable).unwrap_or_default(), 0);
        // A quoted list of algorithms has spaces, so a value extends to the next option.
        for option in format!(" {options}").split(" -") {
            if let Some((name, value)) = option.strip_prefix('D').and_then(|it| it.split_once('='))
            {
                properties.insert(name.into(), (value.trim().into(), variable.into()));
            }
        }
    }

    properties.remove(INCLUDE);

    // Java ignores a file that it cannot read.
    if let Some((location, _)) = properties.get(SECURITY_FILE).cloned() {
        let path = location.trim_start_matches('=').trim_start_matches("file:");
        let file = Properties::parse(&std::fs::read(path).unwrap_or_default());
        for (name, value) in file.iter().flat_map(|it| it.as_map()) {
            properties.insert(name.clone(), (value.clone(), path.into()));
        }
    }
    properties
}
