//! The log levels of the BROKER_LOGGER resource, for DescribeConfigs and IncrementalAlterConfigs. As in Kafka, changes
//! last until the process exits.
//!
//! A logger is a crate, the audit log, the request log, or `root` for crates without their own level. The I/O layer owns the filter.

use std::collections::BTreeMap;
use std::fmt;
use std::sync::{Arc, Mutex, MutexGuard};

use milena_base::{ApiError, ErrorCode};
use milena_config::alter::AlterOp;
use milena_protocol::incremental_alter_configs_request::AlterConfigsResource;

pub const ROOT_LOGGER: &str = "root";

/// The target of the request log.
pub const REQUEST_LOGGER: &str = "kafka.request.logger";

/// The logger names: Kafka's audit and request loggers, and the crates that log.
const LOGGER_NAMES: &[&str] = &[
    "kafka.authorizer.logger",
    REQUEST_LOGGER,
    "milena",
    "milena_admin",
    "milena_auth",
    "milena_backup",
    "milena_base",
    "milena_broker",
    "milena_console",
    "milena_coordinator",
    "milena_disk",
    "milena_group",
    "milena_http_client",
    "milena_log",
    "milena_node",
    "milena_object_store",
    "milena_registry",
    "milena_replica",
    "milena_share",
    "milena_tiered",
    "milena_txn",
    "milena_web",
    "milena_zk_migration",
];

/// Kafka's levels, in alphabetical order.
const LEVELS: [&str; 6] = ["DEBUG", "ERROR", "FATAL", "INFO", "TRACE", "WARN"];

/// Applies comma-separated directives in the format of `MILENA_LOG`.
pub type ApplyDirectives = Box<dyn Fn(&str) + Send + Sync>;

/// The levels of the process. Clones share them.
#[derive(Clone)]
pub struct Loggers {
    levels: Arc<Mutex<Levels>>,
    apply: Arc<ApplyDirectives>,
}

#[derive(Clone)]
struct Levels {
    /// The directives from the process's environment or logging configuration.
    configured: String,
    /// The levels that clients have set.
    overrides: BTreeMap<String, String>,
}

impl fmt::Debug for Loggers {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Loggers").finish_non_exhaustive()
    }
}

impl Loggers {
    /// `configured` are the directives that are in effect now.
    pub fn new(configured: String, apply: ApplyDirectives) -> Loggers {
        let levels = Levels {
            configured,
            overrides: BTreeMap::new(),
        };
        Loggers {
            levels: Arc::new(Mutex::new(levels)),
            apply: Arc::new(apply),
        }
    }

    fn lock(&self) -> MutexGuard<'_, Levels> {
        self.levels.lock().expect("nothing panics with the lock")
    }

    /// Replaces the configured directives. The levels that clients have set still take precedence.
    pub fn configure(&self, configured: String) {
        let mut levels = self.lock();
        levels.configured = configured;
        (self.apply)(&directives(&levels.configured, &levels.overrides));
    }

    /// Every logger and its effective level.
    pub(crate) fn effective_levels(&self) -> BTreeMap<String, String> {
        let Levels {
            configured,
            overrides,
        } = self.lock().clone();
        let initial: BTreeMap<&str, &str> = configured.split(',').map(parse_directive).collect();
        let level = |name: &str| {
            let initial = initial.get(name).map(|level| level.to_uppercase());
            overrides.get(name).cloned().or(initial)
        };
        let root = level(ROOT_LOGGER).unwrap_or_else(|| "ERROR".into());
        let others = initial.keys().filter(|name| name.starts_with("milena"));
        let names = LOGGER_NAMES
            .iter()
            .chain(others)
            .map(|name| name.to_string());
        let mut all: BTreeMap<String, String> = names
            .map(|name| (name.clone(), level(&name).unwrap_or_else(|| root.clone())))
            .collect();
        all.insert(ROOT_LOGGER.into(), root);
        all
    }

    /// Validates all changes and then applies them, unless `validate_only` is set.
    pub(crate) fn alter(
        &self,
        resource: &AlterConfigsResource,
        validate_only: bool,
    ) -> Result<(), ApiError> {
        let known_loggers = self.effective_levels();
        let mut changes = Vec::new();
        for config in &resource.configs {
            let name = config.name.to_string();
            let level = config.value.as_deref();
            changes.push((
                check_level_change(&known_loggers, &name, config.config_operation, level)?,
                name,
            ));
        }
        if validate_only {
            return Ok(());
        }
        let mut levels = self.lock();
        for (level, name) in changes {
            match level {
                Some(level) => {
                    tracing::warn!("set the log level of {name} to {level}");
                    levels.overrides.insert(name, level);
                }
                None => {
                    tracing::warn!("reset the log level of {name} to its startup value");
                    levels.overrides.remove(&name);
                }
            }
        }
        (self.apply)(&directives(&levels.configured, &levels.overrides));
        Ok(())
    }
}

/// `target=level` or a level alone.
fn parse_directive(text: &str) -> (&str, &str) {
    text.trim()
        .split_once('=')
        .unwrap_or((ROOT_LOGGER, text.trim()))
}

/// Validates a change and returns the new level, or `None` for a reset.
fn check_level_change(
    known_loggers: &BTreeMap<String, String>,
    name: &str,
    operation: i8,
    level: Option<&str>,
) -> Result<Option<String>, ApiError> {
    let invalid_request = |reason: String| Err(ApiError::new(ErrorCode::InvalidRequest, reason));
    let invalid_config = |reason: String| Err(ApiError::new(ErrorCode::InvalidConfig, reason));
    let op = AlterOp::from_id(operation);
    if matches!(op, Some(AlterOp::Set | AlterOp::Delete)) && !known_loggers.contains_key(name) {
        return invalid_config(format!("Logger {name} does not exist!"));
    }
    match op {
        Some(AlterOp::Set) => match level.filter(|level| LEVELS.contains(level)) {
            Some(level) => Ok(Some(level.to_string())),
            None => invalid_config(format!(
                "Cannot set the log level of {name} to {} as it is not a supported log level. Valid log levels are {}",
                level.unwrap_or("null"),
                LEVELS.join(", ")
            )),
        },
        Some(AlterOp::Delete) if name == ROOT_LOGGER => invalid_request(format!(
            "Removing the log level of the {ROOT_LOGGER} logger is not allowed"
        )),
        Some(AlterOp::Delete) => Ok(None),
        Some(op) => invalid_request(format!(
            "{} operation is not allowed for the BROKER_LOGGER resource",
            op.name()
        )),
        None => invalid_request(format!(
            "Unknown operation type {operation} is not allowed for the BROKER_LOGGER resource"
        )),
    }
}

/// The effective directives, of which later ones win. There is no level above ERROR, so FATAL disables all output.
fn directives(initial: &str, levels: &BTreeMap<String, String>) -> String {
    let mut all = initial.to_string();
    for (name, level) in levels {
        let level = match &level[..] {
            "FATAL" => "off".into(),
            level => level.to_lowercase(),
        };
        all += &match &name[..] {
            ROOT_LOGGER => format!(",{level}"),
            name => format!(",{name}={level}"),
        };
    }
    all
}

#[cfg(test)]
mod tests {
    use super::*;
    use milena_protocol::Str;
    use milena_protocol::incremental_alter_configs_request::AlterableConfig;
    use std::sync::Arc;

    fn resource(name: &str, operation: i8, level: Option<&str>) -> AlterConfigsResource {
        let config = AlterableConfig {
            name: Str::copy(name),
            config_operation: operation,
            value: level.map(Str::copy),
        };
        AlterConfigsResource {
            configs: vec![config],
            ..Default::default()
        }
    }

    #[test]
    fn a_level_is_set_and_reset() {
        let applied = Arc::new(Mutex::new(String::new()));
        let sink = applied.clone();
        let apply = move |text: &str| text.clone_into(&mut sink.lock().unwrap());
        let loggers = Loggers::new("info,milena_node=debug".into(), Box::new(apply));
        let level = |name: &str| loggers.effective_levels()[name].clone();
        assert_eq!(
            (level(ROOT_LOGGER), level("milena_node")),
            ("INFO".into(), "DEBUG".into())
        );
        loggers
            .alter(&resource("milena_txn", 0, Some("TRACE")), true)
            .unwrap();
        assert_eq!(
            (level("milena_txn"), &applied.lock().unwrap()[..]),
            ("INFO".into(), "")
        );
        loggers
            .alter(&resource("milena_txn", 0, Some("TRACE")), false)
            .unwrap();
        loggers
            .alter(&resource(ROOT_LOGGER, 0, Some("FATAL")), false)
            .unwrap();
        assert_eq!(level("milena_txn"), "TRACE");
        assert_eq!(level("milena_group"), "FATAL");
        assert_eq!(
            *applied.lock().unwrap(),
            "info,milena_node=debug,milena_txn=trace,off"
        );
        loggers
            .alter(&resource("milena_txn", 1, None), false)
            .unwrap();
        assert_eq!(level("milena_txn"), "FATAL");
        assert_eq!(*applied.lock().unwrap(), "info,milena_node=debug,off");
    }

    #[test]
    fn invalid_changes_are_rejected_with_a_reason() {
        let loggers = Loggers::new("info".into(), Box::new(|_| panic!("nothing changes")));
        let error_of = |name: &str, operation: i8, level: Option<&str>| {
            let altered = loggers.alter(&resource(name, operation, level), false);
            let error = altered.expect_err("it is refused");
            (error.code, error.message.unwrap())
        };
        let config = ErrorCode::InvalidConfig;
        assert_eq!(
            error_of("nope", 0, Some("INFO")),
            (config, "Logger nope does not exist!".into())
        );
        let (code, reason) = error_of(ROOT_LOGGER, 0, Some("LOUD"));
        assert!(
            code == config && reason.starts_with("Cannot set the log level of root to LOUD"),
            "{reason}"
        );
        for (name, operation) in [
            (ROOT_LOGGER, 1),
            (ROOT_LOGGER, 2),
            (ROOT_LOGGER, 3),
            (ROOT_LOGGER, 9),
        ] {
            assert_eq!(error_of(name, operation, None).0, ErrorCode::InvalidRequest);
        }
    }
}
