//! Damaged files, with a fast scan and repairs.

use milena_sim::plan::Scene;
use milena_sim::world::Stats;
use milena_sim::{Transcript, run};

fn run_scene(name: &str, seed: u64) -> Stats {
    let outcome = run(
        &Scene::named(name).unwrap().plan(seed),
        Transcript::default(),
    );
    assert_eq!(
        outcome.failure, None,
        "cargo xtask sim --scene {name} --seed {seed}"
    );
    outcome.stats
}

#[test]
#[cfg_attr(not(feature = "plants"), ignore = "runs in `.ci/run scenes`")]
fn segments_are_repaired_in_place_with_their_old_bytes() {
    assert_eq!(
        run_scene("damage", 1).repaired_segments,
        0,
        "indexes are rebuilt"
    );
    for (first, topic) in (2..).zip(["transactional", "compacted", "internal", "tiered"]) {
        let is_repaired = (first..36)
            .step_by(6)
            .any(|seed| run_scene("damage", seed).repaired_segments > 0);
        assert!(is_repaired, "no {topic} topic was repaired");
    }
    let both = run_scene("damage", 6);
    assert_eq!(both.repaired_segments, 2);
}

#[test]
#[cfg_attr(not(feature = "plants"), ignore = "runs in `.ci/run scenes`")]
fn a_fast_scan_raises_no_false_alarm() {
    for seed in [1, 2] {
        run_scene("scanned", seed);
    }
}

#[test]
#[cfg_attr(not(feature = "plants"), ignore = "runs in `.ci/run scenes`")]
fn combined_plans_repair_damage_without_harm() {
    let is_compared = |seed| {
        let report = run_scene("combined-damage", seed);
        report.repaired_segments > 0 && report.outcomes.strict.better > 0
    };
    assert!((1..60).any(is_compared));
}
