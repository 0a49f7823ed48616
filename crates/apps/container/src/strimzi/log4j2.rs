//! Translates the levels in Strimzi's `log4j2.properties` into directives of `MILENA_LOG`.

use std::collections::BTreeMap;
use std::path::PathBuf;

use milena_config::Properties;

use crate::log_levels::{is_logger, level};

/// From the most verbose level to the least.
const LEVELS: [&str; 6] = ["trace", "debug", "info", "warn", "error", "off"];
/// The loggers that cover Apache Kafka's server. Milena's code is not divided like that, so the more verbose one
/// applies.
const SERVER_LOGGERS: [&str; 2] = ["kafka", "org.apache.kafka"];
/// Strimzi sets it to WARN by default, together with the request log.
const REQUEST_CHANNEL: &str = "kafka.network.RequestChannel$";

/// The effect of a file.
#[derive(Debug, PartialEq, Eq)]
pub struct Levels {
    pub directives: String,
    /// The settings that would make a difference in Apache Kafka, and make none here.
    pub ignored: Vec<String>,
}

/// The file that `KAFKA_LOG4J_OPTS` names.
pub fn configuration_file(options: &str) -> Option<PathBuf> {
    let mut words = options.split_whitespace();
    let file = words.rfind(|word| word.starts_with("-Dlog4j2.configurationFile="))?;
    let (_, path) = file.split_once('=')?;
    Some(path.trim_start_matches("file:").into())
}

pub fn levels(file: &Properties) -> Levels {
    let mut ignored = Vec::new();
    let mut loggers = BTreeMap::new();
    for (name, text) in configured_levels(file) {
        match level(text) {
            Some(level) => _ = loggers.insert(name, level),
            None => ignored.push(format!("{name}={text}")),
        }
    }
    let root = loggers.remove("root").unwrap_or("info");
    let server = SERVER_LOGGERS.map(|name| loggers.remove(name).unwrap_or(root));
    let server = LEVELS.into_iter().find(|level| server.contains(level));
    let server = server.unwrap_or(root);
    let mut directives = server.to_owned();
    for (name, level) in loggers {
        if is_logger(name) {
            directives += &format!(",{name}={level}");
        } else if level != server && (name, level) != (REQUEST_CHANNEL, "warn") {
            ignored.push(format!("{name}={}", level.to_uppercase()));
        }
    }
    let layouts = file.iter().filter(|(key, _)| key.ends_with(".layout.type"));
    let layouts = layouts.filter(|(_, layout)| layout.trim() != "PatternLayout");
    ignored.extend(layouts.map(|(_, layout)| format!("{layout} (set MILENA_LOG_FORMAT=json)")));
    Levels {
        directives,
        ignored,
    }
}

/// The name of each logger that has a level, with that level. `logger.ID = INFO, appender` is short for
/// `logger.ID.level`.
fn configured_levels(file: &Properties) -> Vec<(&str, &str)> {
    let named = file.iter().filter_map(|(key, name)| {
        let prefix = key.strip_suffix(".name")?;
        prefix.starts_with("logger.").then(|| (prefix, name.trim()))
    });
    let all = named.chain([("rootLogger", "root")]);
    all.filter_map(|(prefix, name)| {
        let level = file.get(&format!("{prefix}.level")).or(file.get(prefix))?;
        Some((name, level))
    })
    .collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn levels_of(lines: &str) -> Levels {
        levels(&Properties::parse(lines.replace("; ", "\n").as_bytes()).unwrap())
    }

    #[test]
    fn the_more_verbose_server_logger_applies() {
        for (lines, expected) in [
            ("", "info"),
            ("rootLogger = WARN, console", "warn"),
            (
                "rootLogger.level=WARN; logger.k.name=kafka; logger.k.level=DEBUG",
                "debug",
            ),
            (
                "rootLogger.level=INFO; logger.k.name=kafka; logger.k.level=ERROR",
                "info",
            ),
            (
                "rootLogger=DEBUG; logger.k.name=kafka; logger.k=ERROR; logger.o.name=org.apache.kafka; logger.o=WARN",
                "warn",
            ),
        ] {
            assert_eq!(levels_of(lines).directives, expected, "{lines}");
        }
    }

    #[test]
    fn only_settings_that_would_make_a_difference_are_reported() {
        let levels = levels_of(
            "logger.a.name=kafka.authorizer.logger; logger.a.level=DEBUG; logger.b.name=state.change.logger; \
             logger.b.level=INFO; logger.c.name=kafka.log.LogCleaner; logger.c.level=TRACE; rootLogger.level=${level}; \
             logger.d.name=kafka.network.RequestChannel$; logger.d.level=WARN; appender.x.layout.type=JsonLayout",
        );
        assert_eq!(levels.directives, "info,kafka.authorizer.logger=debug");
        let expected = [
            "root=${level}",
            "kafka.log.LogCleaner=TRACE",
            "JsonLayout (set MILENA_LOG_FORMAT=json)",
        ];
        assert_eq!(levels.ignored, expected);
    }
}
