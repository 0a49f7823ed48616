//! Runs a few seeds, as a short version of `cargo xtask sim`.
//!
//! Without optimization, all of these tests would take minutes. Most therefore run only in the optimized build of
//! `cargo xtask sim`, which is the one with the feature `plants`.

mod backups;
mod checks;
mod command;
mod damage;
mod invariants;
mod levels;
mod mirrors;
mod plants;
mod scaling;
mod sickness;
mod tiered;

use std::collections::BTreeSet;

use milena_sim::plan::{Cut, Fault, Kind, MILLI, Peers, Plan, SECOND, Target};
use milena_sim::{Outcome, Transcript, run};

fn run_seed(seed: u64) -> Outcome {
    run(&Plan::of_seed(seed), Transcript::default())
}

#[test]
fn the_invariants_hold_for_every_seed() {
    let count = if cfg!(feature = "plants") { 8 } else { 2 };
    let mut digests = BTreeSet::new();
    let (mut faults, mut acked, mut events) = (0, 0, 0);
    for seed in 1..=count {
        let outcome = run_seed(seed);
        assert_eq!(outcome.failure, None, "cargo xtask sim --seed {seed}");
        assert!(outcome.stats.acked > 0, "seed {seed} did nothing");
        assert!(outcome.stats.acked <= outcome.stats.read, "seed {seed}");
        assert!(digests.insert(outcome.digest), "seed {seed} repeats a run");
        faults += outcome.stats.faults;
        acked += outcome.stats.acked;
        events += outcome.stats.events;
    }
    println!("{count} seeds, {faults} faults, {acked} records acked, {events} events");
    assert!(faults > 0);
}

#[test]
#[cfg_attr(not(feature = "plants"), ignore = "runs in `.ci/run scenes`")]
fn each_record_of_a_share_group_is_finished_once_despite_faults() {
    for seed in 1..=3 {
        let mut plan = Plan::of_seed(seed);
        plan.shape.share_members = 3;
        let outcome = run(&plan, Transcript::default());
        assert_eq!(outcome.failure, None, "seed {seed}");
        assert!(outcome.stats.shared > 0, "seed {seed} ended nothing");
    }
}

#[test]
#[cfg_attr(not(feature = "plants"), ignore = "runs in `.ci/run scenes`")]
fn sharded_nodes_keep_the_invariants_and_run_deterministically() {
    let plans = (1..).map(Plan::of_seed);
    let mut sharded = plans.filter(|plan| !plan.shape.threads.is_empty());
    let mut plan = sharded.find(|plan| plan.shape.transactors > 0).unwrap();
    plan.shape.compacts = true;
    plan.shape.share_members = 2;
    let [first, second] = [(); 2].map(|()| run(&plan, Transcript::default()));
    assert_eq!(first.failure, None, "seed {}", plan.seed);
    assert!(first.stats.acked > 0 && first.stats.shared > 0);
    assert_eq!(first.digest, second.digest);
}

#[test]
#[cfg_attr(not(feature = "plants"), ignore = "runs in `.ci/run scenes`")]
fn a_queue_with_delays_and_small_limits_drains_and_keeps_its_dead_letters() {
    let plans = (1..).map(Plan::of_seed);
    let delaying = plans.filter(|plan| plan.shape.delays_jobs);
    for plan in delaying.take(2) {
        let outcome = run(&plan, Transcript::default());
        assert_eq!(outcome.failure, None, "seed {}", plan.seed);
        assert!(outcome.stats.shared > 0, "seed {} ended nothing", plan.seed);
    }
}

#[test]
#[cfg_attr(not(feature = "plants"), ignore = "runs in `.ci/run scenes`")]
fn elections_by_log_comparison_survive_a_failed_directory_and_an_emptied_log() {
    let scenes = [
        (11, "log directory /more is offline", "unclean election"),
        (
            12,
            "the leader's log starts after this one ends",
            "election after a crash",
        ),
    ];
    for (seed, condition, election) in scenes {
        let outcome = run(&Plan::of_seed(seed), Transcript::recorded());
        assert_eq!(outcome.failure, None, "seed {seed}");
        for text in [condition, election] {
            let is_logged = outcome.lines.iter().any(|line| line.contains(text));
            assert!(is_logged, "seed {seed}: {text}");
        }
    }
}

#[test]
#[cfg_attr(not(feature = "plants"), ignore = "runs in `.ci/run scenes`")]
fn a_stalled_coordinator_commits_nothing_after_it_was_deposed() {
    let outcome = run_seed(14);
    assert_eq!(outcome.failure, None);
    assert_eq!(
        outcome.stats.faults, 6,
        "each coordinator is isolated and stalled"
    );
}

#[test]
#[cfg_attr(not(feature = "plants"), ignore = "runs in `.ci/run scenes`")]
fn committed_records_survive_a_power_cut_at_every_step() {
    let mut plans = (1..=40).map(Plan::of_seed);
    let plan = plans.find(|plan| plan.shape.has_slow_syncs).unwrap();
    let outcome = run(&plan, Transcript::default());
    assert_eq!(outcome.failure, None, "seed {}", plan.seed);
    assert!(outcome.stats.acked > 0 && outcome.stats.faults > 3);
}

#[test]
fn a_seed_gives_a_deterministic_run() {
    let plan = Plan::of_seed(3);
    let first = run(&plan, Transcript::default());
    let second = run(&plan, Transcript::recorded());
    assert_eq!(first.digest, second.digest);
    assert_eq!(first.stats, second.stats);
    assert!(first.lines.is_empty() && !second.lines.is_empty());
}

/// The simulator skips faults that the cluster cannot tolerate, so a plan does not prove that they happened.
fn has_moved_and_failed(outcome: &Outcome) -> bool {
    let is_logged = |text| outcome.lines.iter().any(|line| line.contains(text));
    is_logged("FAULT Move") && is_logged("log directory /more is offline")
}

#[test]
#[cfg_attr(not(feature = "plants"), ignore = "runs in `.ci/run scenes`")]
fn a_future_replica_is_complete_although_its_source_directory_failed_before_a_clean_stop() {
    for shift in 0..5 {
        let mut plan = Plan::of_seed(2);
        plan.shape.levels = None;
        plan.shape.second_dirs = plan.shape.nodes.len();
        plan.shape.delay = 20 * MILLI;
        let fault = |at, kind| Fault::new(at, Target::Node(2), kind);
        let rounds = (1..9).flat_map(|round| {
            let (at, time) = (round * 3 * SECOND, 300 * MILLI);
            let moves = (0..6).map(move |partition| fault(at, Kind::Move { partition }));
            let fails = at + (200 + shift * 50 + round * 10) * MILLI;
            moves.chain([fault(fails, Kind::BadDir { time })])
        });
        plan.faults = rounds.collect();
        let outcome = run(&plan, Transcript::recorded());
        assert_eq!(outcome.failure, None, "shift {shift}");
        assert!(has_moved_and_failed(&outcome), "shift {shift}");
    }
}

#[test]
#[cfg_attr(not(feature = "plants"), ignore = "runs in `.ci/run scenes`")]
fn a_deleted_key_stays_deleted_although_a_copy_was_offline_while_its_log_was_compacted() {
    // Their writers delete a key at the right time.
    for seed in [6, 16, 21] {
        let mut plan = Plan::of_seed(seed);
        plan.shape.compacts = true;
        plan.shape.expires_tombstones = true;
        plan.shape.levels = None;
        plan.shape.second_dirs = plan.shape.nodes.len();
        let node = plan.shape.nodes.len() - 1;
        let fault = |at, kind| Fault::new(at, Target::Node(node), kind);
        let rounds = (0..2).flat_map(|round| {
            let at = (5 + round * 12) * SECOND;
            // The controller cannot be reached, so no future replica takes over before its directory fails.
            let isolate = Kind::Isolate {
                peers: Peers::Nodes,
                cut: Cut::Both,
                time: 2 * SECOND,
            };
            let moves = (0..12).map(move |partition| fault(at, Kind::Move { partition }));
            let fails = fault(at + 1900 * MILLI, Kind::BadDir { time: 8 * SECOND });
            [fault(at, isolate), fails].into_iter().chain(moves)
        });
        plan.faults = rounds.collect();
        let outcome = run(&plan, Transcript::recorded());
        assert_eq!(outcome.failure, None, "seed {seed}");
        assert!(has_moved_and_failed(&outcome), "seed {seed}");
    }
}
