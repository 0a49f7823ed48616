//! Shrinks a failing plan to fewer faults, less work and a calmer network, as long as the same invariant is violated.

use crate::plan::{Plan, Roles};
use crate::{Outcome, Transcript, run};

/// Returns a smaller plan that violates the same invariant, and the number of runs used.
pub fn shrink(plan: &Plan, invariant: &'static str, runs_max: u32) -> (Plan, u32) {
    let mut best = plan.clone();
    let mut runs = 0;
    loop {
        let mut smaller = false;
        for candidate in candidates(&best) {
            if runs == runs_max {
                return (best, runs);
            }
            runs += 1;
            if violates(&run(&candidate, Transcript::default()), invariant) {
                best = candidate;
                smaller = true;
                break;
            }
        }
        if !smaller {
            return (best, runs);
        }
    }
}

fn violates(outcome: &Outcome, invariant: &str) -> bool {
    let failure = outcome.failure.as_ref();
    failure.is_some_and(|failure| failure.violation.invariant == invariant)
}

/// The next plans to try, largest reduction first.
fn candidates(plan: &Plan) -> Vec<Plan> {
    let mut all = Vec::new();
    let mut with = |change: &dyn Fn(&mut Plan)| {
        let mut candidate = plan.clone();
        change(&mut candidate);
        if candidate.size() < plan.size() {
            all.push(candidate);
        }
    };
    let half = plan.faults.len() / 2;
    if half > 0 {
        with(&|p| drop(p.faults.drain(..half)));
        with(&|p| p.faults.truncate(half));
    }
    for at in 0..plan.faults.len() {
        with(&|p| {
            p.faults.remove(at);
        });
    }
    with(&|p| p.batches /= 2);
    with(&|p| p.shape.producers = 1);
    with(&|p| p.shape.topics = vec![1]);
    with(&|p| {
        p.shape.nodes = vec![
            Roles {
                controller: true,
                broker: true
            };
            3
        ]
    });
    with(&|p| p.shape.levels = None);
    with(&|p| p.shape.skew = 0);
    with(&|p| p.shape.spikes = 0);
    with(&|p| p.shape.small_segments = false);
    with(&|p| p.shape.small_snapshots = false);
    with(&|p| p.shape.slow_fetchers = 0);
    with(&|p| p.shape.in_flight_max = 1);
    with(&|p| p.shape.bursts = false);
    with(&|p| p.shape.transactors = 0);
    with(&|p| p.shape.members = 0);
    with(&|p| p.shape.classic_members = 0);
    with(&|p| p.shape.changes_protocol = false);
    with(&|p| (p.shape.share_members, p.shape.delays_jobs) = (0, false));
    with(&|p| p.shape.compacts = false);
    with(&|p| p.shape.has_transient_topic = false);
    with(&|p| p.shape.logs_in = false);
    with(&|p| p.shape.second_dirs = 0);
    all
}

impl Plan {
    /// A measure of how much can still be removed.
    fn size(&self) -> u64 {
        let shape = &self.shape;
        let extras = [
            shape.small_segments,
            shape.small_snapshots,
            shape.skew > 0,
            shape.spikes > 0,
            shape.compacts,
            shape.has_transient_topic,
            shape.logs_in,
            shape.levels.is_some(),
            shape.second_dirs > 0,
        ];
        let extras = extras.iter().filter(|on| **on).count() as u64;
        let partitions: i32 = shape.topics.iter().sum();
        self.faults.len() as u64 * 1000
            + self.batches
            + shape.nodes.len() as u64 * 100
            + partitions as u64 * 10
            + (shape.producers
                + shape.in_flight_max
                + shape.transactors
                + shape.members
                + shape.classic_members
                + shape.share_members) as u64
            + extras
    }
}
