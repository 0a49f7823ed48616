//! Brokers that refuse the connections of other brokers.

use std::collections::BTreeMap;

use super::Report;
use crate::Snapshot;

const REMEDY: &str = "Its log has the reason. If that is max.connections.per.ip, raise it, or give the brokers' \
                      addresses a higher limit in max.connections.per.ip.overrides.";

/// Refusals are reported with the log directories, so `disks` names the brokers that could not be checked.
pub(super) fn check(snapshot: &Snapshot, report: &mut Report) {
    let mut refused_by: BTreeMap<i32, Vec<String>> = BTreeMap::new();
    for broker in snapshot.live_brokers() {
        for peer in &broker.refusing_brokers {
            let refused = refused_by.entry(*peer).or_default();
            refused.push(broker.id.to_string());
        }
    }
    for (id, refused) in refused_by {
        let noun = if refused.len() == 1 {
            "broker"
        } else {
            "brokers"
        };
        let message = format!(
            "Broker {id} refuses new connections of {noun} {}, so replication and transactions can stall.",
            refused.join(", ")
        );
        report.problem("connections", message, REMEDY);
    }
}
