//! The last steps of a start: formatting, creating topics, and replacing this process with the server.

use std::os::unix::process::CommandExt;
use std::path::Path;
use std::process::{Command, ExitCode};

use milena_config::NodeConfig;
use milena_tools::settings;

use crate::variables::{Environment, Image};
use crate::{Binary, binary, configure, format, listeners, log_levels, topics, warn};

/// A container's first process inherits orphaned processes. If it ignores this signal, the kernel reaps them.
const IGNORE_SIGCHLD: &str = "trap '' CHLD; exec \"$0\" \"$@\"";

/// Returns only if the start fails.
pub fn serve(
    binary: Binary,
    image: Image,
    environment: &Environment,
    file: &Path,
) -> Result<ExitCode, String> {
    let (config, uses_zookeeper) = configure::node_config(&settings::load(file)?)?;
    if !uses_zookeeper
        && format::is_needed(
            &config.log_dirs()[0],
            config.metadata_log_dir(),
            environment,
        )
    {
        format::format(binary, image, environment, file, &config)?;
    }
    spawn_topic_creation(environment, &config)?;
    let mut server = Command::new("bash");
    server.args(["-c", IGNORE_SIGCHLD]).arg(binary::path()?);
    server.arg("kafka-server-start").arg(file);
    if let Some(levels) = log_levels::directives(environment) {
        server.env("MILENA_LOG", levels);
    }
    Err(format!("bash: {}", server.exec()))
}

fn spawn_topic_creation(environment: &Environment, config: &NodeConfig) -> Result<(), String> {
    if topics::requested(environment)?.is_empty() {
        return Ok(());
    }
    let Some(address) = listeners::plaintext_address(config) else {
        warn("KAFKA_CREATE_TOPICS is ignored, because it requires a PLAINTEXT listener");
        return Ok(());
    };
    let mut program = Command::new(binary::path()?);
    let spawned = program
        .args(["container", "create-topics", &address])
        .spawn();
    spawned
        .map(drop)
        .map_err(|error| format!("KAFKA_CREATE_TOPICS: {error}"))
}
