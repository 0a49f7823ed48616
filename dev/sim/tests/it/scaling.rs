//! Brokers join and are drained while nodes crash.

use milena_sim::plan::Plan;
use milena_sim::{Transcript, run};

#[test]
#[cfg_attr(not(feature = "plants"), ignore = "runs in `.ci/run scenes`")]
fn the_planners_moves_complete_and_lose_nothing_despite_crashes() {
    for seed in 36..40 {
        let outcome = run(&Plan::of_seed(seed), Transcript::recorded());
        assert_eq!(outcome.failure, None, "cargo xtask sim --seed {seed}");
        for text in ["Scale(Join)", "Scale(Drain)", "moves t0-"] {
            let is_logged = outcome.lines.iter().any(|line| line.contains(text));
            assert!(is_logged, "seed {seed}: {text}");
        }
    }
}
