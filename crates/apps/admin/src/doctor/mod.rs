//! The checks that the doctor and the console share. Each file checks one subject in a [`Snapshot`] and sends no
//! request.
//!
//! A check whose input is missing records that in [`Report::unchecked`], so it is never mistaken for a passed check.

mod audit_log;
mod backups;
mod brokers;
mod clients;
mod compaction;
mod connections;
mod coordinators;
mod damage;
mod dead_letters;
mod demotions;
mod disks;
mod frozen_metadata;
mod ignored_configs;
mod jmx_exporter;
mod lost_records;
mod memory;
mod quorum;
mod racks;
mod reassignments;
mod remote_segments;
mod remote_storage;
mod replication;
mod report;
mod safe_to_stop;
mod strays;
#[cfg(test)]
mod tests;
mod threads;
mod topic_policy;

pub use disks::{DISK_REMEDY, DiskUsage};
pub use quorum::{VoterStatus, voter_status};
pub use replication::under_replicated;
pub use report::{Finding, Level, Report, Unchecked};
pub use safe_to_stop::safe_to_stop;

use crate::Snapshot;
use crate::configs::{self, Configs};
use crate::snapshot::Broker;
pub use crate::wording::{abbreviated, pluralize};

/// Writes the command line for a tool, given its name (`kafka-topics`, `balance`) and its arguments. It adds the
/// options that connect to the cluster.
pub type CommandLine<'a> = &'a dyn Fn(&str, &str) -> String;

/// Joins a program, its connection options and the arguments from a remedy in the order that the program accepts.
pub fn command_line(program: &str, options: &str, arguments: &str) -> String {
    const CONFIG: &str = " --command-config";
    if arguments.starts_with("unregister") {
        format!("{program} {arguments} {options}")
    } else if arguments.starts_with(CONFIG.trim_start()) {
        // The remedy names its own file.
        format!(
            "{program} {} {arguments}",
            options.split(CONFIG).next().unwrap_or(options)
        )
    } else {
        format!("{program} {options} {arguments}")
    }
}

/// The command that sets a key for all brokers, or for `broker` if its own value would override that.
fn set_key_command(command: CommandLine<'_>, broker: &Broker, key: &str, value: &str) -> String {
    let has_own_value = |configs: &Configs| configs.set_at(configs::Level::Broker, key).is_some();
    let entity = if broker.configs.as_ref().is_ok_and(has_own_value) {
        format!("--entity-name {}", broker.id)
    } else {
        "--entity-default".to_owned()
    };
    let arguments = format!("--alter --entity-type brokers {entity} --add-config {key}={value}");
    command("kafka-configs", &arguments)
}

/// Runs all checks. The quorum comes first because its loss explains most other findings.
pub fn check(snapshot: &Snapshot, command: CommandLine<'_>, report: &mut Report) {
    quorum::check(snapshot, command, report);
    frozen_metadata::check(snapshot, report);
    brokers::check(snapshot, command, report);
    demotions::check(snapshot, command, report);
    threads::check(snapshot, report);
    connections::check(snapshot, report);
    memory::check(snapshot, report);
    clients::check(snapshot, report);
    dead_letters::check(snapshot, report);
    ignored_configs::check(snapshot, command, report);
    jmx_exporter::check(snapshot, report);
    damage::check(snapshot, command, report);
    coordinators::check(snapshot, report);
    replication::check(snapshot, command, report);
    compaction::check(snapshot, command, report);
    topic_policy::check(snapshot, command, report);
    audit_log::check(snapshot, report);
    racks::check(snapshot, command, report);
    reassignments::check(snapshot, command, report);
    strays::check(snapshot, report);
    disks::check(snapshot, command, report);
    backups::check(snapshot, report);
    lost_records::check(snapshot, report);
    remote_storage::check(snapshot, command, report);
    remote_segments::check(snapshot, command, report);
}
