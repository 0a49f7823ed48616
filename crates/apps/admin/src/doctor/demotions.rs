//! Brokers that the controller considers sick, and those that the operator has demoted.

use super::{CommandLine, Report};
use crate::Snapshot;
use crate::demotion::MANUAL;

const CHECK: &str = "demotions";

pub(super) fn check(snapshot: &Snapshot, command: CommandLine<'_>, report: &mut Report) {
    for demotion in snapshot.brokers.values().flat_map(|it| &it.demotion) {
        let id = demotion.broker_id;
        let evidence = &demotion.evidence;
        if *demotion.cause == *MANUAL {
            let undo = command("demote", &format!("--broker {id} --undo"));
            report.advice(
                CHECK,
                format!("Broker {id} is demoted for maintenance, so it leads only where no other replica can."),
                format!("When the maintenance is over, run `{undo}`."),
            );
        } else if demotion.is_enforced {
            report.problem(
                CHECK,
                format!("Broker {id} is demoted, because {evidence}."),
                "Check its disks, network and CPU. The demotion ends once it has been healthy for a while.",
            );
        } else {
            let demote = command("demote", &format!("--broker {id}"));
            report.problem(
                CHECK,
                format!("Broker {id} may be delaying writes, because {evidence}."),
                format!(
                    "Check its disks, network, CPU and load. Unless load is the cause, move its leaderships with \
                     `{demote}`. That can lose the last records that were written with acks=1."
                ),
            );
        }
    }
}
