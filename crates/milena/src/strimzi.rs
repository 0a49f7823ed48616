//! The start of a server under Strimzi's operator.

use std::path::{Path, PathBuf};
use std::time::Duration;

use milena_broker::settings::Loggers;
use milena_config::Properties;
use milena_container::strimzi::{log4j2, plugins};
use milena_tools::settings;
use tracing::{error, warn};

use crate::log::with_default_levels;

/// The operator changes log levels without a restart.
const LOG_LEVELS_POLL_INTERVAL: Duration = Duration::from_secs(2);

/// Reports what is unsupported, and applies the log levels. It does nothing elsewhere.
pub fn prepare(properties: &Properties, loggers: &Loggers) -> Result<(), String> {
    if settings::system_properties().strimzi_agent.is_none() {
        return Ok(());
    }
    check_plugins(properties)?;
    if std::env::var("STRIMZI_JMX_ENABLED").is_ok_and(|it| it == "true") {
        warn!(
            "spec.kafka.jmxOptions opens no port: use the metricsConfig type jmxPrometheusExporter"
        );
    }
    let options = std::env::var("KAFKA_LOG4J_OPTS").unwrap_or_default();
    match log4j2::configuration_file(&options) {
        Some(file) if std::env::var_os("MILENA_LOG").is_some() => {
            warn!("{} is ignored, because MILENA_LOG is set", file.display());
        }
        Some(file) => follow_log_levels(file, loggers.clone())?,
        None => {}
    }
    Ok(())
}

/// Describes the first plugin for which [`prepare`] would fail.
pub fn required_plugin(properties: &Properties) -> Option<String> {
    settings::system_properties().strimzi_agent?;
    let required = plugins::find(properties)
        .into_iter()
        .find(|plugin| plugin.is_required)?;
    Some(required.message.to_owned())
}

fn check_plugins(properties: &Properties) -> Result<(), String> {
    let found = plugins::find(properties);
    for plugin in &found {
        if plugin.is_required {
            error!("{}", plugin.message);
        } else {
            warn!("{}", plugin.message);
        }
    }
    if found.iter().any(|plugin| plugin.is_required) {
        let message = "the node cannot start without these plugins, and has not changed its data: replace them in the \
                       Kafka resource, or change spec.kafka.image back";
        return Err(message.into());
    }
    Ok(())
}

fn follow_log_levels(file: PathBuf, loggers: Loggers) -> Result<(), String> {
    let mut applied = settings::read(&file);
    apply_log_levels(&file, &applied, &loggers);
    let follow = move || {
        loop {
            std::thread::sleep(LOG_LEVELS_POLL_INTERVAL);
            let current = settings::read(&file);
            if current != applied {
                apply_log_levels(&file, &current, &loggers);
                applied = current;
            }
        }
    };
    let thread = std::thread::Builder::new().name("log-levels".into());
    let spawned = thread.spawn(follow).map(drop);
    spawned.map_err(|error| format!("cannot start a thread: {error}"))
}

fn apply_log_levels(file: &Path, content: &Result<Properties, String>, loggers: &Loggers) {
    let levels = match content {
        Ok(properties) => log4j2::levels(properties),
        Err(reason) => return warn!("the log levels are unchanged: {reason}"),
    };
    // This comes first, because the new levels may hide warnings.
    if !levels.ignored.is_empty() {
        let ignored = levels.ignored.join(", ");
        warn!(
            "these settings of {} are ignored: {ignored}",
            file.display()
        );
    }
    loggers.configure(with_default_levels(&levels.directives));
}
