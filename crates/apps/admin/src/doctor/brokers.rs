//! Brokers that are fenced or unreachable, and advertised addresses that lead to the wrong broker.

use std::collections::{BTreeMap, BTreeSet};

use milena_base::BrokerId;
use milena_client::Error;

use super::{CommandLine, Report, abbreviated, pluralize, quorum};
use crate::Snapshot;
use crate::snapshot::Broker;

const CHECK: &str = "addresses";
const OWN_ADDRESS: &str =
    "Give each broker its own address in advertised.listeners, and restart them.";

/// The fenced brokers. Those that hold replicas are found even if the cluster does not list fenced brokers.
pub(super) fn offline(snapshot: &Snapshot) -> BTreeSet<BrokerId> {
    let assigned = snapshot
        .partitions()
        .flat_map(|(_, _, partition)| &partition.replicas);
    let known = snapshot.brokers.keys().chain(assigned).copied();
    known.filter(|id| !snapshot.is_live(*id)).collect()
}

pub(super) fn check(snapshot: &Snapshot, command: CommandLine<'_>, report: &mut Report) {
    for id in offline(snapshot) {
        fenced(snapshot, id, command, report);
    }
    let mut by_address: BTreeMap<String, Vec<BrokerId>> = BTreeMap::new();
    for broker in snapshot.live_brokers() {
        let id = broker.id;
        let address = &broker.address;
        by_address.entry(address.to_string()).or_default().push(id);
        if let Some(reason) = snapshot.unreachable_bypassed.get(address) {
            unreachable_from_own_node(broker, reason, report);
        }
        match (&broker.connectivity, &broker.configs) {
            (Err(error), _) => unreachable(snapshot, broker, error, report),
            (_, Err(error)) if error.to_string().contains("Unexpected broker id") => report
                .problem(
                    CHECK,
                    format!("Broker {id} advertises {address}, but another broker responds there."),
                    OWN_ADDRESS,
                ),
            (_, Err(error)) => report.not_checked("properties", error),
            _ => {}
        }
    }
    for (address, ids) in by_address.into_iter().filter(|(_, ids)| ids.len() > 1) {
        report.problem(
            CHECK,
            format!("Brokers {} all advertise {address}.", abbreviated(ids)),
            OWN_ADDRESS,
        );
    }
}

fn fenced(snapshot: &Snapshot, id: BrokerId, command: CommandLine<'_>, report: &mut Report) {
    let mut voters = snapshot.quorum.iter().flat_map(|quorum| &quorum.voters);
    let is_static_voter =
        snapshot.feature("kraft.version") == 0 && voters.any(|voter| voter.replica_id == id.0);
    let hosted = snapshot
        .partitions()
        .filter(|(_, _, partition)| partition.replicas.contains(&id));
    // A decommission also removes the voter, which a static quorum does not allow.
    let removal = match hosted.count() {
        _ if !is_static_voter => format!(
            "run `{}`",
            command("decommission", &format!("--broker {id} --execute"))
        ),
        0 => format!(
            "run `{}`",
            command("kafka-cluster", &format!("unregister --id {id}"))
        ),
        replicas => format!(
            "reassign its {} and unregister it",
            pluralize(replicas, "replica", "replicas")
        ),
    };
    report.problem(
        CHECK,
        format!("Broker {id} is fenced: it is not running, or it cannot reach the controllers."),
        format!(
            "Start it, or check its log if it is running. If it is permanently lost, {removal}."
        ),
    );
}

fn without_errno(reason: &str) -> &str {
    reason.split(" (os error").next().unwrap_or(reason)
}

/// This proves no problem: a container cannot reach its own published port.
fn unreachable_from_own_node(broker: &Broker, reason: &str, report: &mut Report) {
    report.not_checked(
        CHECK,
        format!(
            "Broker {} advertises {}, which is unreachable from its own node ({}). That is normal behind NAT or a \
             published port. Otherwise no client can use this broker: correct its advertised.listeners. To find out, \
             run milena doctor where the clients run",
            broker.id,
            broker.address,
            without_errno(reason)
        ),
    );
}

fn unreachable(snapshot: &Snapshot, broker: &Broker, error: &Error, report: &mut Report) {
    let id = broker.id;
    let address = &broker.address;
    let Error::Connect { reason, .. } = error else {
        let remedy = "Check the broker's log, and the security settings of the client and of the broker's listener.";
        return report.problem(
            CHECK,
            format!("The connection to broker {id} failed: {error}."),
            remedy,
        );
    };
    let reason = without_errno(reason);
    // Only a controller can fence a broker, so without a quorum a dead broker remains listed as live.
    if quorum::is_unavailable(snapshot) {
        let message = format!("Broker {id} does not respond at {address} ({reason}).");
        return report.problem(
            CHECK,
            message,
            "Start it, or check its log if it is running.",
        );
    }
    let advertise = "advertised.listeners to an address that clients can reach, and restart it.";
    let remedy = if snapshot.brokers.len() == 1 {
        format!(
            "Set {advertise} A broker behind NAT or a published container port cannot detect that address."
        )
    } else {
        format!(
            "Start it if it has just stopped. Otherwise check for a firewall, or set its {advertise}"
        )
    };
    let message =
        format!("Broker {id} advertises {address}, which is unreachable from here ({reason}).");
    report.problem(CHECK, message, remedy);
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::fixtures;

    #[test]
    fn a_lost_broker_is_decommissioned_unless_it_is_a_static_voter() {
        let mut snapshot = fixtures::cluster(4);
        snapshot.quorum = Ok(fixtures::quorum(&[1, 2, 3]));
        for (id, remedy) in [
            (4, "`decommission --broker 4 --execute`"),
            (3, "`kafka-cluster unregister --id 3`"),
        ] {
            let mut report = Report::default();
            fenced(
                &snapshot,
                BrokerId(id),
                &|tool, arguments| format!("{tool} {arguments}"),
                &mut report,
            );
            assert!(report.findings[0].remedy.contains(remedy), "{report:?}");
        }
    }
}
