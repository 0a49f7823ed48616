//! Runs the README's commands with Milena's tools, Apache Kafka's and librdkafka, as a user other than root on machines
//! that differ from a developer's. `dev/interop/first-run` builds such a machine and describes the settings.

use std::process::{Command, Stdio};

use super::java;
use super::prerequisites;
use super::server::milena;

const SETTINGS: [&str; 7] = [
    "dual-stack",
    "unknown-name",
    "few-files",
    "umask",
    "dead-proxy",
    "odd-path",
    "no-ipv6",
];

/// One machine with all settings that can be combined with IPv6.
pub fn run() -> Result<(), String> {
    run_with(&SETTINGS[..SETTINGS.len() - 1])
}

/// Each setting alone, and then all together.
pub fn run_long() -> Result<(), String> {
    SETTINGS.chunks(1).try_for_each(run_with)?;
    run_with(&SETTINGS)
}

fn run_with(settings: &[&str]) -> Result<(), String> {
    prerequisites::root()?;
    let scratch = milena_testkit::temp_dir();
    let classpath = java::classpath(java::KAFKA)?;
    let status = Command::new("timeout")
        .args(["--signal=KILL", "600"])
        .arg(java::root().join("dev/interop/first-run"))
        .arg(milena()?)
        .arg(classpath.trim_end_matches("/*"))
        .arg(scratch.path())
        .args(settings)
        .stdin(Stdio::null())
        .status();
    let (status, settings) = (
        status.map_err(|error| error.to_string())?,
        settings.join(", "),
    );
    if !status.success() {
        return Err(format!("{settings}: {status}"));
    }
    println!("  {settings}: the README's commands work");
    Ok(())
}
