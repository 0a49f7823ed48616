//! Compares a run with the same one under `broker.demotion.mode=off`.

use std::collections::BTreeMap;

use crate::clients::prober::{StreamName, Write};
use crate::partition_checks::{Check, violation};
use crate::plan::{Kind, MILLI, SECOND, Time};
use crate::world::World;

/// A partition may be without writes for this much longer.
const EXTRA_OUTAGE_MAX: Time = 5 * SECOND;
/// No broker can notice a fault sooner. The runs' records are also matched with this tolerance.
pub const NOTICED_WITHIN: Time = SECOND;

/// The fate of one stream's writes.
#[derive(Default)]
struct Fate {
    last_acked_at: Time,
    longest_outage: Time,
    lost: Vec<Write>,
}

fn fates(world: &World) -> BTreeMap<StreamName, Fate> {
    let mut fates: BTreeMap<StreamName, Fate> = BTreeMap::new();
    for write in world.clients.iter().flat_map(|it| it.actor.probes()) {
        let fate = fates.entry(write.stream).or_default();
        fate.longest_outage = fate.longest_outage.max(write.acked_at - fate.last_acked_at);
        fate.last_acked_at = write.acked_at;
        if world.partition_checks.location(write.value).is_none() {
            fate.lost.push(*write);
        }
    }
    for fate in fates.values_mut() {
        let last_outage = world.plan.heals_at().saturating_sub(fate.last_acked_at);
        fate.longest_outage = fate.longest_outage.max(last_outage);
    }
    fates
}

/// Both runs must have converged, so that every record is either committed or truncated. Records may be lost within
/// `onset` of the start of a sickness. An election or a stop loses them in any mode.
pub fn does_no_harm(act: &World, off: &World, onset: Option<Time>) -> Check {
    let act_fates = fates(act);
    let off_fates = fates(off);
    if off_fates.is_empty() || !act_fates.keys().eq(off_fates.keys()) {
        return violation("no-harm", "a partition has never accepted a write");
    }
    let faults = &act.plan.faults;
    let is_at_onset = |write: &Write| {
        faults.iter().any(|it| {
            let tolerance = match it.kind {
                Kind::Sick { .. } => onset,
                _ => Some(NOTICED_WITHIN),
            };
            Some(write.acked_at.abs_diff(it.at)) <= tolerance
        })
    };
    for ((stream, fate), baseline) in act_fates.iter().zip(off_fates.values()) {
        let (topic, partition, acks) = stream;
        let mode = onset.map_or("disks", |_| "act");
        let name = format!("in the mode {mode}, {topic}-{partition} with acks={acks}");
        if fate.longest_outage > baseline.longest_outage + EXTRA_OUTAGE_MAX {
            let [outage, baseline] = [fate, baseline].map(|it| it.longest_outage / MILLI);
            return violation(
                "no-harm",
                format!("{name} had no writes for {outage} ms instead of {baseline} ms"),
            );
        }
        let is_lost_anyway = |write: &Write| {
            baseline
                .lost
                .iter()
                .any(|it| it.sent_at.abs_diff(write.sent_at) <= NOTICED_WITHIN)
        };
        if let Some(write) = fate
            .lost
            .iter()
            .find(|it| !is_at_onset(it) && !is_lost_anyway(it))
        {
            let at = write.acked_at / MILLI;
            return violation(
                "no-harm",
                format!("{name} lost a record that was acknowledged after {at} ms of work"),
            );
        }
    }
    Ok(())
}
