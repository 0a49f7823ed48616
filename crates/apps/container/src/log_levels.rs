//! Translates the images' log4j variables into directives of `MILENA_LOG`. Of Kafka's loggers, only the audit log and
//! the request log exist.

use crate::variables::Environment;

/// Returns `None` if `MILENA_LOG` is set, or if no variable names a level.
pub fn directives(environment: &Environment) -> Option<String> {
    let get = |name: &str| environment.get(name).map(String::as_str);
    let root = get("KAFKA_LOG4J_ROOT_LOGLEVEL").or(get("LOG4J_ROOTLOGGER"));
    let listed = get("KAFKA_LOG4J_LOGGERS").unwrap_or_default().split(',');
    let listed = listed.filter_map(|pair| pair.split_once('='));
    let audit = get("LOG4J_LOGGER_KAFKA_AUTHORIZER_LOGGER");
    let loggers = listed.chain(audit.map(|value| ("kafka.authorizer.logger", value)));
    let loggers =
        loggers.filter_map(|(name, value)| Some(format!(",{}={}", name.trim(), level(value)?)));
    let loggers: String = loggers.collect();
    let root = root.and_then(level);
    let applies = get("MILENA_LOG").is_none() && (root.is_some() || !loggers.is_empty());
    applies.then(|| format!("{}{loggers}", root.unwrap_or("info")))
}

/// Returns the warnings for levels and loggers that have no effect.
pub fn ignored(environment: &Environment) -> Vec<String> {
    let root = "KAFKA_LOG4J_ROOT_LOGLEVEL";
    let loggers = "KAFKA_LOG4J_LOGGERS";
    if environment.contains_key("MILENA_LOG") {
        let set = [root, loggers]
            .into_iter()
            .filter(|name| environment.contains_key(*name));
        return set
            .map(|name| format!("{name} is ignored, because MILENA_LOG is set"))
            .collect();
    }
    let mut warnings = Vec::new();
    if environment
        .get(root)
        .is_some_and(|value| level(value).is_none())
    {
        warnings.push(format!("{root} is ignored, because it is not a log level"));
    }
    let applies = |(name, value): (&str, &str)| is_logger(name) && level(value).is_some();
    let entries = environment
        .get(loggers)
        .into_iter()
        .flat_map(|list| list.split(','));
    let entries = entries.map(str::trim).filter(|entry| !entry.is_empty());
    let unknown: Vec<&str> = entries
        .filter(|entry| !entry.split_once('=').is_some_and(applies))
        .collect();
    if !unknown.is_empty() {
        warnings.push(format!(
            "these entries of {loggers} have no effect: {}",
            unknown.join(", ")
        ));
    }
    warnings
}

/// Whether Milena has a logger of this name.
pub(crate) fn is_logger(name: &str) -> bool {
    ["kafka.authorizer.logger", "kafka.request.logger"].contains(&name)
        || name.starts_with("milena")
}

/// Parses a log4j level, which appenders may follow: `WARN, stdout`.
pub(crate) fn level(value: &str) -> Option<&'static str> {
    let name = value.split(',').next()?.trim().to_lowercase();
    match name.as_str() {
        "all" => Some("trace"),
        "fatal" => Some("off"),
        name => ["trace", "debug", "info", "warn", "error", "off"]
            .into_iter()
            .find(|level| *level == name),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::variables::pairs;

    #[test]
    fn unknown_loggers_are_reported() {
        let environment = pairs("KAFKA_LOG4J_LOGGERS=kafka.controller=INFO,milena_log=WARN");
        let expected = "these entries of KAFKA_LOG4J_LOGGERS have no effect: kafka.controller=INFO";
        assert_eq!(ignored(&environment), [expected]);
    }

    #[test]
    fn log4j_variables_become_directives() {
        let levels = |text| directives(&pairs(text));
        for (variables, expected) in [
            ("KAFKA_LOG4J_ROOT_LOGLEVEL=WARN", "warn"),
            ("LOG4J_ROOTLOGGER=FATAL,stdout", "off"),
            (
                "KAFKA_LOG4J_LOGGERS=kafka.authorizer.logger=DEBUG,milena_log=WARN,x=LOUD",
                "info,kafka.authorizer.logger=debug,milena_log=warn",
            ),
            (
                "LOG4J_LOGGER_KAFKA_AUTHORIZER_LOGGER=DEBUG,authorizerAppender",
                "info,kafka.authorizer.logger=debug",
            ),
        ] {
            assert_eq!(levels(variables).as_deref(), Some(expected));
        }
        assert_eq!(levels("KAFKA_NODE_ID=1"), None);
        assert_eq!(levels("MILENA_LOG=debug LOG4J_ROOTLOGGER=WARN"), None);
    }
}
