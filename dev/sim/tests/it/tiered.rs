//! Tiered storage under faults of the nodes, the network and the object store.

use milena_sim::plan::Plan;
use milena_sim::{Transcript, run};

#[test]
fn each_scene_loses_no_record_and_leaves_no_orphan() {
    for seed in 31..36 {
        let plan = Plan::of_seed(seed);
        assert!(plan.shape.tiered.is_some(), "seed {seed}");
        let outcome = run(&plan, Transcript::default());
        assert_eq!(outcome.failure, None, "cargo xtask sim --seed {seed}");
    }
}

#[test]
fn a_run_with_an_object_store_is_deterministic() {
    let plan = Plan::of_seed(31);
    let [first, second] =
        [Transcript::default(), Transcript::recorded()].map(|transcript| run(&plan, transcript));
    assert_eq!(first.digest, second.digest);
}
