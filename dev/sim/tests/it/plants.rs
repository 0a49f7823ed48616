//! The verdicts of `--plants`. An ordinary build has no plants, so a function stands for the simulation.

use milena_sim::plan::{Plan, Scene};
use milena_sim::plants::list::{self, Entry};
use milena_sim::plants::{Problem, find_seed, verify};

const STORED: &str = include_str!("../../plants.txt");

fn entry(seed: u64) -> Entry {
    Entry {
        plant: list::plant_named("KIP-279").unwrap(),
        scene: Scene::named("unknown-epoch").unwrap(),
        seed,
        invariant: "expected".into(),
    }
}

fn simulate(plan: &Plan) -> Option<&'static str> {
    match (plan.seed, plan.plant) {
        (2, Some(_)) => Some("other"),
        (3 | 4, Some(_)) | (5, _) => Some("expected"),
        _ => None,
    }
}

const REAL_BUG: Problem = Problem::FailsWithoutPlant {
    seed: 5,
    invariant: "expected",
};

#[test]
fn an_entry_holds_only_if_its_plant_causes_the_expected_violation() {
    assert_eq!(verify(&entry(1), simulate), Err(Problem::Missed));
    assert_eq!(
        verify(&entry(2), simulate),
        Err(Problem::OtherInvariant("other"))
    );
    assert_eq!(verify(&entry(3), simulate), Ok(()));
    assert_eq!(verify(&entry(5), simulate), Err(REAL_BUG));
}

#[test]
fn an_update_replaces_only_shifted_seeds_and_hides_no_failure() {
    assert_eq!(find_seed(&entry(1), simulate), Ok(3));
    assert_eq!(find_seed(&entry(2), simulate), Ok(3));
    assert_eq!(find_seed(&entry(4), simulate), Ok(4));
    assert_eq!(find_seed(&entry(5), simulate), Err(REAL_BUG));
    let only_real_bug = |plan: &Plan| (plan.seed == 5).then_some("expected");
    assert_eq!(find_seed(&entry(1), only_real_bug), Err(REAL_BUG));
    let only_other = |plan: &Plan| plan.plant.map(|_| "other");
    assert_eq!(
        find_seed(&entry(1), only_other),
        Err(Problem::NotFound(["other"].into()))
    );
}

#[test]
fn each_plant_needs_exactly_one_entry() {
    let entries = list::parse(STORED).unwrap();
    assert_eq!(list::format(&entries), STORED);
    let name = entries[0].plant.name();
    let missing = list::format(&entries[1..]);
    assert_eq!(
        list::parse(&missing).unwrap_err(),
        format!("{name} has no entry")
    );
    let repeated = list::format(&entries[..1]) + STORED;
    assert_eq!(
        list::parse(&repeated).unwrap_err(),
        format!("{name} has 2 entries")
    );
}
