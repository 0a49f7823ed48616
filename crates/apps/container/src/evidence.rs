//! Weighs the variables of a file that mixes bitnami's spelling with that of the other images. There is no I/O.

use crate::variables::{Environment, Image, kafka_variables};

/// Settings that decide how a node is reached and who may use it. The names of one row replace each other.
const ESSENTIAL: &[&[&str]] = &[
    &["ADVERTISED_LISTENERS"],
    &["LISTENERS"],
    &["PROCESS_ROLES", "ZOOKEEPER_CONNECT"],
    &["AUTHORIZER_CLASS_NAME"],
    &["SSL_CLIENT_AUTH"],
];
/// How the variables begin that only bitnami's image has, apart from `KAFKA_CFG_`.
const BITNAMI_PREFIXES: &[&str] = &[
    "KAFKA_BROKER_PASSWORD",
    "KAFKA_BROKER_USER",
    "KAFKA_CERTIFICATE_PASSWORD",
    "KAFKA_CLIENT_PASSWORD",
    "KAFKA_CLIENT_USER",
    "KAFKA_CONTROLLER_PASSWORD",
    "KAFKA_CONTROLLER_USER",
    "KAFKA_ENABLE_KRAFT",
    "KAFKA_INTER_BROKER_PASSWORD",
    "KAFKA_INTER_BROKER_USER",
    "KAFKA_KRAFT_CLUSTER_ID",
    "KAFKA_TLS_",
    "KAFKA_ZOOKEEPER_PASSWORD",
    "KAFKA_ZOOKEEPER_PROTOCOL",
    "KAFKA_ZOOKEEPER_TLS_",
    "KAFKA_ZOOKEEPER_USER",
];
/// Variables of the other images that are not keys of the server.
const OTHER_VARIABLES: &[&str] = &[
    "CLUSTER_ID",
    "HOSTNAME_COMMAND",
    "KAFKA_ADVERTISED_HOST_NAME",
    "KAFKA_ADVERTISED_PORT",
    "KAFKA_SSL_KEYSTORE_FILENAME",
    "KAFKA_SSL_TRUSTSTORE_FILENAME",
];
/// It sets nothing, so no setting is lost under the rules of another image.
const ALLOW_PLAINTEXT: &str = "ALLOW_PLAINTEXT_LISTENER";

fn is_bitnami_variable(variable: &str) -> bool {
    variable.starts_with("KAFKA_CFG_") || BITNAMI_PREFIXES.iter().any(|it| variable.starts_with(it))
}

/// Whether an essential setting exists only in bitnami's spelling.
pub fn requires_bitnami(environment: &Environment) -> bool {
    let has = |prefix: &str, names: &[&str]| {
        names
            .iter()
            .any(|name| environment.contains_key(&format!("{prefix}{name}")))
    };
    ESSENTIAL
        .iter()
        .any(|names| has("KAFKA_CFG_", names) && !has("KAFKA_", names))
}

/// The number of settings that only bitnami's image reads.
pub fn for_bitnami(environment: &Environment) -> usize {
    environment
        .keys()
        .filter(|name| is_bitnami_variable(name))
        .count()
}

/// The number of settings that only the other images read.
pub fn for_others(environment: &Environment) -> usize {
    let is_key = |name: &str| {
        let key = Image::Apache.key(name);
        Image::Bitnami.key(name).is_none()
            && key.is_some_and(|key| milena_config::broker_key(&key).is_some())
    };
    let keys = kafka_variables(environment).filter(|(_, name, _)| is_key(name));
    let others = OTHER_VARIABLES
        .iter()
        .filter(|name| environment.contains_key(**name));
    keys.count() + others.count()
}

/// The variables that the file would have without bitnami's.
pub fn without_bitnami(environment: &Environment) -> Environment {
    let mut rest = environment.clone();
    rest.retain(|name, _| !is_bitnami_variable(name) && name != ALLOW_PLAINTEXT);
    rest
}
