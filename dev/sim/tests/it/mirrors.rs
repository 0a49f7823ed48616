//! Mirrors that crash while the leaders of both sides change.

use milena_sim::plan::Plan;
use milena_sim::{Transcript, run};

#[test]
#[cfg_attr(not(feature = "plants"), ignore = "runs in `.ci/run scenes`")]
fn a_copy_stays_a_prefix_of_its_source() {
    // One mirror that copies everything, one with a planned promotion, and two mirrors with a forced promotion.
    for seed in [2, 8, 9] {
        let outcome = run(&Plan::with_mirrors(seed), Transcript::default());
        let command = format!("cargo xtask sim --mirrors --seed {seed}");
        assert_eq!(outcome.failure, None, "{command}");
        assert!(outcome.stats.copied > 20, "{command}");
    }
}
