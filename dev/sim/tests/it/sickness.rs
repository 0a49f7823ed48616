//! Runs a few of the scenes with a sick broker, as a short version of `cargo xtask sim --sick`.

use milena_sim::plan::{Kind, Plan, SickScene, Symptom};
use milena_sim::{Transcript, run};

/// Runs the first plan with this scene, which must log these texts.
fn check(scene: SickScene, texts: &[&str]) {
    let mut plans = (0..).map(Plan::with_sickness);
    let plan = plans
        .find(|plan| plan.shape.sick_scene == Some(scene))
        .unwrap();
    let seed = plan.seed;
    let outcome = run(&plan, Transcript::recorded());
    assert_eq!(
        outcome.failure, None,
        "cargo xtask sim --sick --seed {seed}"
    );
    for text in texts {
        let is_logged = outcome.lines.iter().any(|line| line.contains(text));
        assert!(is_logged, "seed {seed}: {text}");
    }
}

fn has_symptom(plan: &Plan, expected: Symptom) -> bool {
    let mut kinds = plan.faults.iter().map(|fault| &fault.kind);
    kinds.any(|kind| matches!(kind, Kind::Sick { symptom, .. } if *symptom == expected))
}

#[test]
#[cfg_attr(not(feature = "plants"), ignore = "runs in `.ci/run scenes`")]
fn a_broker_that_loses_packets_is_demoted_and_returns() {
    let texts = [" is demoted: ", "is no longer considered sick"];
    check(SickScene::One(Symptom::PacketLoss), &texts);
}

#[test]
#[cfg_attr(not(feature = "plants"), ignore = "runs in `.ci/run scenes`")]
fn a_broker_whose_metadata_disk_hangs_learns_from_its_peers_that_it_was_replaced() {
    let texts = ["a peer with newer metadata reports that other brokers lead"];
    check(SickScene::One(Symptom::HungDisk(true)), &texts);
}

#[test]
#[cfg_attr(not(feature = "plants"), ignore = "runs in `.ci/run scenes`")]
fn by_default_a_hung_disk_demotes_a_broker_or_ends_the_session_of_a_controller() {
    check(
        SickScene::ByDefault(Symptom::HungDisk(false)),
        &[" is demoted: its disk stalls"],
    );
    check(
        SickScene::ByDefault(Symptom::HungDisk(true)),
        &[" is fenced"],
    );
}

#[test]
#[cfg_attr(not(feature = "plants"), ignore = "runs in `.ci/run scenes`")]
fn the_only_replica_stays_writable_without_a_link_to_the_controller() {
    let plan = Plan::with_comparison(24);
    assert!(has_symptom(&plan, Symptom::NoQuorumLink));
    let outcome = run(&plan, Transcript::default());
    assert_eq!(outcome.failure, None, "cargo xtask sim --compare --seed 24");
}

#[test]
#[cfg_attr(not(feature = "plants"), ignore = "runs in `.ci/run scenes`")]
fn demoting_a_leader_that_only_clients_reach_loses_no_more_records_than_doing_nothing() {
    let mut plans = (0..).map(Plan::with_comparison);
    let plan = plans
        .find(|plan| has_symptom(plan, Symptom::PeersBlocked))
        .unwrap();
    let outcome = run(&plan, Transcript::default());
    assert_eq!(
        outcome.failure, None,
        "cargo xtask sim --compare --seed {}",
        plan.seed
    );
}
