//! Warnings for the variables and mounted files that have no effect. Variables that become unknown keys are reported by
//! the server.

use std::collections::BTreeSet;
use std::path::Path;

use milena_config::{JAVA_OPTION_VARIABLES, Scope, Support, SystemProperties};
use milena_jmx_exporter::JavaAgent;

use crate::variables::{self, Environment, Image, Keys, get};
use crate::{commands, file, log_levels, samples};

/// Variables, without `KAFKA_`, that the entry point or the server reads or reports under the rules of every image.
const HANDLED: &[&str] = &[
    "CLUSTER_ID",
    "CREATE_TOPICS",
    "CREATE_TOPICS_SEPARATOR",
    "HOME",
    "INITIAL_CONTROLLERS",
    "JMX_OPTS",
    "JMX_PORT",
    "KRAFT_CLUSTER_ID",
    "LOG4J_LOGGERS",
    "LOG4J_ROOT_LOGLEVEL",
    "OPTS",
];
/// The directories in which the other images have their configuration.
const CONFIG_DIRS: &[&str] = &[
    "/bitnami/kafka/conf",
    "/bitnami/kafka/config",
    "/etc/confluent/docker",
    "/etc/kafka",
    "/etc/kafka/kraft",
    "/mnt/shared/config",
    "/opt/bitnami/kafka/conf",
    "/opt/bitnami/kafka/config",
    "/opt/bitnami/kafka/config/kraft",
    "/opt/kafka/config",
    "/opt/kafka/config/kraft",
];
const CONFIG_EXTENSIONS: &[&str] = &[
    "conf",
    "config",
    "properties",
    "template",
    "xml",
    "yaml",
    "yml",
];

/// `consumed` has the variables that were read for certificates and users.
pub fn variables(
    image: Image,
    environment: &Environment,
    consumed: &BTreeSet<String>,
) -> Vec<String> {
    let keys = image.keys(environment);
    let mut warnings = log_levels::ignored(environment);
    let mut unused = Vec::new();
    for (variable, name, value) in variables::kafka_variables(environment) {
        let is_command = commands::COMMANDS
            .iter()
            .any(|(command, _)| *command == variable);
        match image.key(name) {
            Some(key) if keys[&key] != value => {
                warnings.push(format!(
                    "{variable} is ignored, because another variable sets {key}"
                ));
            }
            Some(key) if is_inert(&key) => unused.push(variable),
            Some(_) => {}
            None if HANDLED.contains(&name) || is_command || consumed.contains(variable) => {}
            None if image == Image::Bitnami && is_broker_key(name) => {
                warnings.push(format!(
                    "{variable} is ignored: {} reads KAFKA_CFG_{name}",
                    image.name()
                ));
            }
            None if image != Image::Bitnami && name.starts_with("CFG_") => {
                warnings.push(format!(
                    "{variable} is ignored: {} reads {}",
                    image.name(),
                    variable.replacen("CFG_", "", 1)
                ));
            }
            None if name == "ENABLE_KRAFT" && selects_mode_in_use(value, &keys) => {}
            None => unused.push(variable),
        }
    }
    if !unused.is_empty() {
        warnings.push(format!(
            "these variables have no effect: {}",
            unused.join(", ")
        ));
    }
    warnings.extend(java_options(environment));
    warnings
}

/// Names the options that only a JVM can apply. The server reads the agents, and the system properties in `KAFKA_OPTS`.
/// It reports the agents and security settings that it does not support.
fn java_options(environment: &Environment) -> impl Iterator<Item = String> {
    JAVA_OPTION_VARIABLES.iter().filter_map(|&variable| {
        let is_read = |option: &str| {
            let is_property = option.starts_with("-D") && !is_monitoring(option);
            (SystemProperties::reads(variable, option) && is_property)
                || JavaAgent::parse(option).is_some()
        };
        let options = environment.get(variable)?.split_whitespace();
        let ignored = options.filter(|option| option.starts_with('-') && !is_read(option));
        // A value can contain a password.
        let names: Vec<&str> = ignored.filter_map(|word| word.split('=').next()).collect();
        let advice = if names.iter().any(|name| is_monitoring(name)) {
            ". There is no JMX: metrics.listener serves the metrics, by default on port 9404"
        } else {
            ""
        };
        let names = names.join(", ");
        (!names.is_empty())
            .then(|| format!("these options in {variable} have no effect: {names}{advice}"))
    })
}

fn is_monitoring(option: &str) -> bool {
    option.starts_with("-Dcom.sun.management.")
}

/// Whether the server accepts the key without using it, as it does for the sizes of Java's thread pools.
fn is_inert(key: &str) -> bool {
    let known = milena_config::keys(Scope::Broker).get(key);
    known.is_some_and(|key| matches!(key.support, Support::Inert))
}

fn is_broker_key(name: &str) -> bool {
    milena_config::keys(Scope::Broker)
        .get(&variables::dotted(name))
        .is_some()
}

/// Whether the value of `KAFKA_ENABLE_KRAFT` agrees with the keys, which decide.
fn selects_mode_in_use(value: &str, keys: &Keys) -> bool {
    let uses_kraft =
        get(keys, "process.roles").is_some() || get(keys, "zookeeper.connect").is_none();
    matches!(value.to_lowercase().as_str(), "yes" | "true" | "1") == uses_kraft
}

/// `keys` are those of the server's file.
pub fn files(image: Image, environment: &Environment, keys: &Keys) -> Vec<String> {
    let mut warnings = Vec::new();
    let overridden: Vec<String> = image.keys(environment).into_keys().collect();
    if let Some(file) = file::replacing_variables(image).filter(|_| !overridden.is_empty()) {
        let keys = overridden.join(", ");
        let file = file.display();
        warnings.push(format!(
            "the variables for {keys} are ignored, because {file} is mounted"
        ));
    }
    let used = file::user_files(image).into_iter().next();
    if let Some(path) = used.as_ref().filter(|_| image == Image::Wurstmeister) {
        let mut file_keys = file::read(path).unwrap_or_default();
        samples::retain_changes(&std::fs::read(path).unwrap_or_default(), &mut file_keys);
        let replaced = file::REPLACED_BY_WURSTMEISTER
            .iter()
            .filter(|key| file_keys.contains_key(**key));
        let warning = |key| {
            format!(
                "{key} in {} is ignored: {} takes it from a variable",
                path.display(),
                image.name()
            )
        };
        warnings.extend(replaced.map(warning));
    }
    let is_referenced = |path: &Path| {
        let path = path.to_string_lossy();
        environment
            .values()
            .chain(keys.values())
            .any(|value| value.contains(&*path))
    };
    for path in CONFIG_DIRS
        .iter()
        .flat_map(|dir| commands::files_in(Path::new(dir)))
    {
        let is_config = CONFIG_EXTENSIONS
            .iter()
            .any(|known| path.extension() == Some(known.as_ref()));
        if is_config
            && used.as_ref() != Some(&path)
            && !file::is_ours(&path)
            && !is_referenced(&path)
        {
            let path = path.display();
            let image = image.name();
            warnings.push(format!(
                "{path} is ignored by the server, which follows the rules of {image}"
            ));
        }
    }
    warnings
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::variables::pairs;

    fn warnings(image: Image, text: &str) -> Vec<String> {
        variables(
            image,
            &pairs(text),
            &BTreeSet::from(["KAFKA_CLIENT_USERS".into()]),
        )
    }

    #[test]
    fn java_options_without_an_effect_are_named() {
        let warnings = |variable: &str, options: &str| {
            let environment = Environment::from([(variable.into(), options.into())]);
            variables(Image::Apache, &environment, &BTreeSet::new())
        };
        let jaas = "-Djava.security.auth.login.config=/jaas.conf";
        assert_eq!(warnings("KAFKA_OPTS", jaas), [""; 0]);
        let options = format!("-javaagent:/jmx.jar=7071:/kafka.yml {jaas} -Xmx1g");
        let expected = ["these options in KAFKA_OPTS have no effect: -Xmx1g"];
        assert_eq!(warnings("KAFKA_OPTS", &options), expected);
        for variable in ["KAFKA_OPTS", "KAFKA_JMX_OPTS"] {
            let option = "-Dcom.sun.management.jmxremote.port=9999";
            assert!(warnings(variable, option)[0].contains("There is no JMX"));
        }
        let agent = "-javaagent:/jmx.jar=7071:/kafka.yml";
        assert_eq!(warnings("EXTRA_ARGS", agent), [""; 0]);
        assert_eq!(
            warnings("JAVA_TOOL_OPTIONS", "-Dpassword=secret"),
            ["these options in JAVA_TOOL_OPTIONS have no effect: -Dpassword"]
        );
    }

    #[test]
    fn every_variable_without_an_effect_is_named() {
        let effective = "KAFKA_CFG_NODE_ID=0 KAFKA_ENABLE_KRAFT=yes KAFKA_CLIENT_USERS=u KAFKA_HOME=/ KAFKA_SERVICE_HOST=a";
        assert_eq!(warnings(Image::Bitnami, effective), [""; 0]);
        let text = "KAFKA_CFG_NUM_PARTITIONS=2 KAFKA_NUM_PARTITIONS=3 KAFKA_LOG_RETENTION_MS=-1 KAFKA_TLS_TYPE=PEM KAFKA_X=1";
        let expected = [
            "KAFKA_CFG_NUM_PARTITIONS is ignored, because another variable sets num.partitions",
            "KAFKA_LOG_RETENTION_MS is ignored: bitnami/kafka reads KAFKA_CFG_LOG_RETENTION_MS",
            "these variables have no effect: KAFKA_TLS_TYPE, KAFKA_X",
        ];
        assert_eq!(warnings(Image::Bitnami, text), expected);
        let text = "KAFKA_HEAP_OPTS=-Xmx1g KAFKA_LOG_RETENTION_MS=-1 KAFKA_NODE_ID_COMMAND=a KAFKA_X_COMMAND=b KAFKA_QUEUED_MAX_REQUESTS=4";
        let expected = [
            "these variables have no effect: KAFKA_HEAP_OPTS, KAFKA_QUEUED_MAX_REQUESTS, KAFKA_X_COMMAND",
        ];
        assert_eq!(warnings(Image::Apache, text), expected);
        let expected =
            ["KAFKA_CFG_NUM_PARTITIONS is ignored: apache/kafka reads KAFKA_NUM_PARTITIONS"];
        assert_eq!(
            warnings(Image::Apache, "KAFKA_CFG_NUM_PARTITIONS=2"),
            expected
        );
    }
}
