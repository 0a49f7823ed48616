//! The parts of a JMX exporter's configuration that brokers cannot apply.

use std::collections::BTreeMap;

use super::{Report, abbreviated};
use crate::Snapshot;

const CHECK: &str = "JMX exporter";

/// They are reported with the log directories, so `disks` names the brokers that could not be checked.
pub(super) fn check(snapshot: &Snapshot, report: &mut Report) {
    // Brokers usually have the same file.
    let mut affected: BTreeMap<_, Vec<_>> = BTreeMap::new();
    for broker in snapshot.live_brokers() {
        for problem in &broker.exporter_problems {
            let key = (problem.is_serving, problem.description.as_str());
            affected.entry(key).or_default().push(broker.id);
        }
    }
    for ((is_serving, description), brokers) in affected {
        let noun = if brokers.len() == 1 {
            "broker"
        } else {
            "brokers"
        };
        let brokers = abbreviated(brokers);
        let message = format!("The JMX exporter of {noun} {brokers}: {description}.");
        if is_serving {
            let remedy = "Check the file with `milena jmx-rules`. Changed rules apply at the next scrape, and a changed \
                          httpServer after a restart.";
            report.advice(CHECK, message, remedy);
        } else {
            let remedy = "Correct the file or the -javaagent option, or remove the option. Then restart the broker.";
            report.problem(CHECK, message, remedy);
        }
    }
}
