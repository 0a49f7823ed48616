//! Finds out whether the server would start with a properties file.
//!
//! The doctor has no rules of its own for that, because they could differ from the server's. It builds the
//! configuration as the server does, and calls the server's checks. The tools do not depend on the server, so the binary
//! passes those in as a [`DryRun`].

use std::path::Path;

use milena_admin::doctor::Report;
use milena_cli::settings;
use milena_config::{ConfigError, NodeConfig, Properties, Warning};
use milena_zk_migration::{NodeSettings, ZooKeeperStart};

use crate::shared::jaas::apply_jaas_file;

/// The server's checks. The properties are those of the file, before config providers are applied.
pub type DryRun = fn(&NodeConfig, Properties) -> Result<(), Refusal>;

/// The error with which the server would exit, by the name of the check that reports it.
#[derive(Debug)]
pub enum Refusal {
    Properties(String),
    Certificates(String),
    RemoteStorage(String),
}

/// What a properties file configures.
pub enum NodeFile {
    KRaft(Box<NodeConfig>, Vec<Warning>),
    ZooKeeper,
    /// The reasons are in the report.
    Invalid,
}

/// Fails only if the file or a value of its config providers cannot be read.
pub fn check(path: &str, dry_run: DryRun, report: &mut Report) -> Result<NodeFile, String> {
    let unresolved = settings::read(Path::new(path))?;
    let mut properties = settings::load(Path::new(path))?;
    if let Err(reason) = apply_jaas_file(&mut properties) {
        report_refusal(Refusal::Properties(reason), path, report);
        return Ok(NodeFile::Invalid);
    }

    let parsed = match parse(properties) {
        Ok(parsed) => parsed,
        Err(error) => {
            for problem in error.problems {
                report.problem(
                    "properties",
                    refusal_message(&problem.to_string()),
                    format!("Change it in {path}."),
                );
            }
            return Ok(NodeFile::Invalid);
        }
    };
    if let Err(refusal) = dry_run(&parsed.config, unresolved) {
        report_refusal(refusal, path, report);
    }

    if parsed.uses_zookeeper {
        return Ok(NodeFile::ZooKeeper);
    }
    Ok(NodeFile::KRaft(Box::new(parsed.config), parsed.warnings))
}

struct Parsed {
    config: NodeConfig,
    warnings: Vec<Warning>,
    /// If so, the node id and the controllers in `config` are placeholders.
    uses_zookeeper: bool,
}

fn parse(mut properties: Properties) -> Result<Parsed, ConfigError> {
    let zookeeper = ZooKeeperStart::read(&properties)?;
    if let Some((start, _)) = &zookeeper {
        properties = start.node_properties(&NodeSettings::default());
    }
    let (config, warnings) = NodeConfig::from_properties(&properties)?;
    Ok(Parsed {
        config: config.with_system_properties(settings::system_properties()),
        warnings,
        uses_zookeeper: zookeeper.is_some(),
    })
}

fn report_refusal(refusal: Refusal, path: &str, report: &mut Report) {
    let (check, reason) = match refusal {
        Refusal::Properties(reason) => ("properties", reason),
        Refusal::Certificates(reason) => ("certificates", reason),
        Refusal::RemoteStorage(reason) => ("remote storage", reason),
    };
    let remedy = format!(
        "Correct {path}, and run the doctor again. It needs the server's user and environment, such as KAFKA_OPTS."
    );
    report.problem(check, refusal_message(&reason), remedy);
}

fn refusal_message(reason: &str) -> String {
    format!(
        "Milena does not start with this file: {}.",
        reason.trim_end_matches('.')
    )
}
