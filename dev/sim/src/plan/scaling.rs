//! Plans in which brokers join and are drained while nodes crash. [`crate::scaling`] moves the replicas.

use milena_base::Prng;

use super::{
    FAULT_WINDOW, Fault, Kind, Plan, Roles, SECOND, Shape, Target, Time, random_kind, random_target,
};

/// Of this many seeds, those in [`SEEDS`] get such a plan.
const PERIOD: u64 = 40;
const SEEDS: std::ops::Range<u64> = 36..40;
/// The kinds of [`random_kind`] up to here are kills, power failures, restarts, pauses, stalls and network faults.
const CRASH_KINDS: u64 = 8;

/// An operator's change of the set of brokers.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Scale {
    /// The node starts for the first time, and the cluster is balanced.
    Join,
    /// All replicas move away from the broker.
    Drain,
    /// A drained broker may have replicas again, and the cluster is balanced.
    Refill,
}

/// Returns the plan of a seed that belongs to these plans.
pub(super) fn plan(seed: u64, shape: &Shape) -> Option<Plan> {
    if !SEEDS.contains(&(seed % PERIOD)) {
        return None;
    }
    let mut prng = Prng::new(seed ^ 0x7363_616c);
    let mut shape = shape.clone();
    let faults = faults(&mut shape, &mut prng);
    Some(Plan::new(seed, shape, faults, 60 + prng.below(60)))
}

/// Adds two brokers to the cluster, and returns the changes with their crashes.
pub(super) fn faults(shape: &mut Shape, prng: &mut Prng) -> Vec<Fault> {
    let first_new = shape.brokers()[2] + 1;
    shape.nodes.truncate(first_new);
    let broker = Roles {
        controller: false,
        broker: true,
    };
    shape.nodes.extend([broker; 2]);
    shape.topics = vec![2 + prng.below(2) as i32, 2];
    shape.compacts = prng.chance(1, 4);
    let mut faults = changes(shape, first_new, prng);
    // Each crash follows a change closely, so that it hits moves in progress.
    let times: Vec<Time> = faults.iter().map(|fault| fault.at).collect();
    for at in times {
        for _ in 0..prng.below(3) {
            let kinds = if prng.chance(2, 3) { 2 } else { CRASH_KINDS };
            faults.push(Fault::new(
                at + prng.below(2 * SECOND),
                random_target(shape, prng),
                random_kind(prng.below(kinds), shape, prng),
            ));
        }
    }
    faults
}

/// Three brokers become five. Then any two are drained, and one of them may be filled again.
fn changes(shape: &Shape, first_new: usize, prng: &mut Prng) -> Vec<Fault> {
    let change = |at, node, scale| Fault::new(at, Target::Node(node), Kind::Scale(scale));
    let mut faults = Vec::new();
    for node in first_new..shape.nodes.len() {
        faults.push(change(
            SECOND + prng.below(FAULT_WINDOW / 4),
            node,
            Scale::Join,
        ));
    }
    let mut brokers = shape.brokers();
    prng.shuffle(&mut brokers);
    for node in &brokers[..2] {
        let at = FAULT_WINDOW / 3 + prng.below(FAULT_WINDOW / 3);
        faults.push(change(at, *node, Scale::Drain));
    }
    if prng.chance(1, 2) {
        let at = FAULT_WINDOW * 3 / 4 + prng.below(FAULT_WINDOW / 4);
        faults.push(change(at, brokers[0], Scale::Refill));
    }
    faults
}

impl Plan {
    /// Whether a node stays down until a [`Scale::Join`].
    pub fn joins_later(&self, node: usize) -> bool {
        let joins = |fault: &Fault| {
            fault.kind == Kind::Scale(Scale::Join) && fault.target == Target::Node(node)
        };
        self.faults.iter().any(joins)
    }
}
