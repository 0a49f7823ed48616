//! What a node's metadata log means for Milena, especially if Apache Kafka has written it.
//!
//! The log is read from the disk, without a lock. Unlike requests, that needs no credentials, works for controllers and
//! stopped nodes, and shows the state of a ZooKeeper migration.

use std::io::ErrorKind;

use milena_admin::doctor::Report;
use milena_config::{NodeConfig, switch};
use milena_disk::OsDisk;
use milena_metadata::{MIGRATION_UNFINISHED, MetadataVersion};
use milena_node_dirs::metadata_log::metadata_partition_dir;
use milena_node_dirs::recovery::{LogContents, read_log_contents};

use super::{changed_defaults, stored_configs};

const SUBJECT: &str = "metadata";

/// Values of Kafka's `ZkMigrationState`.
const MIGRATION: i8 = 1;
const PRE_MIGRATION: i8 = 2;
const POST_MIGRATION: i8 = 3;

/// The levels that protections need. A level that allows all of them is not reported.
const PROTECTIONS: [(MetadataVersion, &str); 3] = [
    (
        MetadataVersion::V3_7_IV2,
        "detecting a replaced or failed disk",
    ),
    (MetadataVersion::V3_9_IV0, "adding controllers"),
    (MetadataVersion::V4_0_IV1, "eligible leader replicas"),
];

pub fn check(config: &NodeConfig, report: &mut Report) {
    let Some(contents) = read(config, report) else {
        return;
    };
    // This is not a problem by itself, because a running server may be writing the last batch.
    if let Some(damage) = &contents.damage {
        let offset = contents.end.offset;
        report.not_checked(
            SUBJECT,
            format!("the records from offset {offset} on: {damage}"),
        );
    }

    check_migration(config, &contents, report);
    if let Some(version) = contents.image.features.metadata_version() {
        check_version(version, report);
    }

    let effective = stored_configs::check(config, &contents.image, report);
    changed_defaults::check(&effective, &contents.image, report);
}

fn read(config: &NodeConfig, report: &mut Report) -> Option<LogContents> {
    let dir = metadata_partition_dir(config.metadata_log_dir());
    let fault = match read_log_contents(&OsDisk, &dir) {
        Ok(contents) => return Some(contents),
        Err(fault) => fault,
    };
    match &fault.source {
        // The node has never run.
        Some(error) if error.kind() == ErrorKind::NotFound && !dir.exists() => return Some(LogContents::default()),
        Some(_) => report.not_checked(SUBJECT, &fault),
        None => report.problem(
            SUBJECT,
            format!("Milena cannot load the metadata in {}: {fault}.", dir.display()),
            format!(
                "It needs a metadata.version from {} to {}. If a file is damaged, see docs/troubleshooting.md.",
                MetadataVersion::MINIMUM.name(),
                MetadataVersion::LATEST_PRODUCTION.name()
            ),
        ),
    }
    None
}

fn check_migration(config: &NodeConfig, contents: &LogContents, report: &mut Report) {
    let enabled = config.originals().get(MIGRATION_UNFINISHED);
    let is_kafka_migrating = match contents.zookeeper_migration_state {
        Some(PRE_MIGRATION | MIGRATION) => true,
        Some(POST_MIGRATION) => false,
        // The key can remain after a migration, whose final state is not in the snapshots of Milena or of Kafka 4.
        _ if contents.image.features.metadata_version().is_some() => false,
        _ => enabled.and_then(|value| switch(value)) == Some(true),
    };
    if is_kafka_migrating {
        report.problem(
            SUBJECT,
            "Apache Kafka's migration from ZooKeeper is unfinished, and Milena cannot continue it.",
            format!(
                "Finish it with Apache Kafka: restart each broker in KRaft mode, and then each controller without \
                 {MIGRATION_UNFINISHED}."
            ),
        );
    }

    if contents.image.configs.is_migration_unfinished() {
        report.advice(
            SUBJECT,
            "The migration from ZooKeeper is not finalized, so the newer group and transaction protocols are disabled.",
            "When you no longer need a rollback, run kafka-cluster finalize-migration.",
        );
    }
}

fn check_version(version: MetadataVersion, report: &mut Report) {
    let missing = PROTECTIONS.iter().filter(|(needed, _)| version < *needed);
    let missing: Vec<&str> = missing.map(|(_, protection)| *protection).collect();
    if !missing.is_empty() {
        report.advice(
            SUBJECT,
            format!("metadata.version is {}, which is too low for {}.", version.name(), missing.join(", and for ")),
            "Raise it with kafka-features when you will not return to the older release. See docs/older-releases.md.",
        );
    }
}
