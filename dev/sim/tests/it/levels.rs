//! Runs clusters at older feature levels.

use milena_metadata::MetadataVersion;
use milena_sim::plan::{Plan, Scene};
use milena_sim::{Transcript, run};

#[test]
#[cfg_attr(not(feature = "plants"), ignore = "runs in `.ci/run scenes`")]
fn a_cluster_works_at_the_oldest_level_and_gains_its_protections_without_a_restart() {
    let plan = Scene::named("oldest-level").unwrap().plan(1);
    let outcome = run(&plan, Transcript::recorded());
    assert_eq!(outcome.failure, None);
    // This fault is skipped unless the upgrade is complete.
    assert!(
        outcome
            .lines
            .iter()
            .any(|line| line.contains("FAULT BadDir"))
    );
}

#[test]
fn every_level_is_drawn() {
    let drawn = (1..2000).filter_map(|seed| Plan::of_seed(seed).shape.levels);
    let drawn: Vec<MetadataVersion> = drawn.map(|levels| levels.version).collect();
    for version in MetadataVersion::production() {
        assert!(drawn.contains(&version), "{version}");
    }
}
