//! The images' variables for log4j, as directives of `MILENA_LOG`. Of Kafka's loggers only the audit log has its name here; the others
//! change nothing.

use super::variables::Environment;

/// `None` where `MILENA_LOG` is set itself, or no variable names a level.
pub fn of(environment: &Environment) -> Option<String> {
    let get = |name: &str| environment.get(name).map(String::as_str);
    let root = get("KAFKA_LOG4J_ROOT_LOGLEVEL").or(get("LOG4J_ROOTLOGGER"));
    let listed = get("KAFKA_LOG4J_LOGGERS").unwrap_or_default().split(',');
    let listed = listed.filter_map(|pair| pair.split_once('='));
    let audit = get("LOG4J_LOGGER_KAFKA_AUTHORIZER_LOGGER");
    let named = listed.chain(audit.map(|value| ("kafka.authorizer.logger", value)));
    let named =
        named.filter_map(|(name, value)| Some(format!(",{}={}", name.trim(), level(value)?)));
    let named: String = named.collect();
    let root = root.and_then(level);
    let is_wanted = get("MILENA_LOG").is_none() && (root.is_some() || !named.is_empty());
    is_wanted.then(|| format!("{}{named}", root.unwrap_or("info")))
}

/// A level of log4j, behind which its appenders may stand: `WARN, stdout`.
fn level(value: &str) -> Option<&'static str> {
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
    use super::super::variables::pairs;
    use super::*;

    #[test]
    fn each_image_has_its_variables_for_log_levels() {
        let levels = |text| of(&pairs(text));
        for (variables, directives) in [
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
            assert_eq!(levels(variables).as_deref(), Some(directives));
        }
        assert_eq!(levels("KAFKA_NODE_ID=1"), None);
        assert_eq!(levels("MILENA_LOG=debug LOG4J_ROOTLOGGER=WARN"), None);
    }
}
