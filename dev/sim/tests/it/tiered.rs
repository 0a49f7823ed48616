//! Tiered storage under faults of the nodes, the network and the object store.

use milena_sim::plan::Plan;
use milena_sim::{Transcript, run};

#[test]
#[cfg_attr(not(feature = "plants"), ignore = "runs in `.ci/run scenes`")]
fn each_scene_loses_no_record_and_leaves_no_orphan() {
    // Seed 31 is the one that the next test runs.
    for seed in 32..36 {
        let plan = Plan::of_seed(seed);
        assert!(plan.shape.tiered.is_some(), "seed {seed}");
        let outcome = run(&plan, Transcript::default());
        assert_eq!(outcome.failure, None, "cargo xtask sim --seed {seed}");
    }
}

#[test]
#[cfg_attr(not(feature = "plants"), ignore = "runs in `.ci/run scenes`")]
fn a_run_with_an_object_store_is_deterministic() {
    let plan = Plan::of_seed(31);
    assert!(plan.shape.tiered.is_some());
    let [first, second] =
        [Transcript::default(), Transcript::recorded()].map(|transcript| run(&plan, transcript));
    assert_eq!(first.failure, None, "cargo xtask sim --seed 31");
    assert_eq!(first.digest, second.digest);
}
