//! Dynamic broker configs that are invalid, or that conflict with a broker's properties file.

use std::collections::BTreeMap;

use milena_base::BrokerId;
use milena_protocol::describe_log_dirs_response::IgnoredConfig;

use super::{CommandLine, Report, abbreviated};
use crate::Snapshot;

const CHECK: &str = "stored configs";

/// They are reported with the log directories, so `disks` names the brokers that could not be checked.
pub(super) fn check(snapshot: &Snapshot, command: CommandLine<'_>, report: &mut Report) {
    // Brokers usually have the same file, and then share a finding about a cluster-wide value.
    let mut affected: BTreeMap<_, (&IgnoredConfig, Vec<BrokerId>)> = BTreeMap::new();
    for broker in snapshot.live_brokers() {
        for config in &broker.ignored_configs {
            let owner = config.is_per_broker.then_some(broker.id);
            let key = (
                owner,
                &config.name,
                &config.reason,
                config.suspends_deletion,
            );
            let (_, brokers) = affected.entry(key).or_insert((config, Vec::new()));
            brokers.push(broker.id);
        }
    }

    for (config, brokers) in affected.into_values() {
        let remedy = remedy(config, brokers[0], command);
        let message = message(config, brokers);
        if config.suspends_deletion {
            report.problem(CHECK, message, remedy);
        } else {
            report.advice(CHECK, message, remedy);
        }
    }
}

fn message(config: &IgnoredConfig, brokers: Vec<BrokerId>) -> String {
    let subject = match &brokers[..] {
        [broker] => format!("Broker {broker} ignores"),
        _ => format!("Brokers {} ignore", abbreviated(brokers)),
    };
    let reason = config.reason.as_deref().unwrap_or("the log has the reason");
    let mut message = format!("{subject} the dynamic config {}: {reason}.", config.name);
    if config.suspends_deletion {
        message +=
            " Nothing is deleted by this key until it is corrected, so the storage can fill up.";
    }
    message
}

fn remedy(config: &IgnoredConfig, broker: BrokerId, command: CommandLine<'_>) -> String {
    let entity = if config.is_per_broker {
        format!("--entity-name {broker}")
    } else {
        "--entity-default".to_owned()
    };
    let name = &config.name;
    let arguments = format!("--alter --entity-type brokers {entity} --add-config {name}=VALUE");
    format!(
        "Correct the properties file and restart, or set a value that fits: {}",
        command("kafka-configs", &arguments)
    )
}
