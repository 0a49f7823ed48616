//! Elections among replicas whose brokers report damaged records.

use milena_metadata::MetadataVersion;

use super::script::Script;

/// The automatic election of preferred leaders, and a requested one.
const ELECTIONS: [&str; 2] = ["tick 1s", "elect-leaders preferred t-0"];

/// Broker 1 leads both partitions of `t`.
fn cluster() -> Script {
    let properties = "leader.imbalance.check.interval.seconds=1";
    let mut script = Script::with(MetadataVersion::LATEST_PRODUCTION, properties);
    script.run_all("cluster 1,2,3; create t assign=1:2:3,1:2:3");
    script
}

#[track_caller]
fn check(script: &mut Script, commands: &str, leaders: [i32; 2]) {
    let output = script.run_all(commands);
    assert_eq!(script.leaders("t"), leaders, "{commands}: {output}");
}

#[test]
fn only_preferred_elections_move_a_leadership_away_and_back() {
    for election in ELECTIONS {
        let script = &mut cluster();
        check(script, "damaged 1 t 0..1; damaged 2 t 0..1", [1, 1]);
        check(
            script,
            "alter-partition t-0 isr=1,3; alter-partition t-0 isr=1,2,3",
            [1, 1],
        );
        check(script, election, [3, 1]);
        check(script, election, [3, 1]);
        let output = script.run_all("elect-leaders preferred t-0");
        assert!(output.contains("has damaged records"), "{output}");

        check(
            script,
            "damaged 1 t 0..0; alter-partition t-0 isr=1,3",
            [3, 1],
        );
        check(script, election, [1, 1]);
    }
}

#[test]
fn a_new_controller_waits_for_the_reports() {
    for election in ELECTIONS {
        let script = &mut cluster();
        script.run_all("elect; damaged 1 t 0..1");
        check(script, election, [1, 1]);
        script.run_all("heartbeat 3");
        check(script, election, [3, 1]);

        script.run_all("elect");
        for broker in [2, 3, 1] {
            check(script, &format!("heartbeat {broker}; {election}"), [3, 1]);
        }
    }
}

#[test]
fn damage_decides_among_successors_but_prevents_no_election() {
    let script = &mut cluster();
    check(script, "damaged 2 t 0..1; heartbeat 1 shutdown", [3, 2]);
    check(script, "heartbeat 3 shutdown", [2, 2]);
    check(
        &mut cluster(),
        "elect; heartbeat 3; heartbeat 1 shutdown",
        [2, 2],
    );
}

#[test]
fn a_damaged_leader_stays_if_the_others_are_demoted_or_damaged() {
    let script = &mut cluster();
    script.run_all("alter-configs broker: demoted.brokers+=2; damaged 1 t 0..2; damaged 3 t 0..1");
    check(script, "tick 1s", [1, 3]);
    let output = script.run_all("elect-leaders preferred t-0");
    assert!(output.contains("ELECTION_NOT_NEEDED"), "{output}");
}

#[test]
fn a_full_list_stands_for_all_replicas() {
    let script = &mut cluster();
    check(script, "damaged 1 t 1..1000; tick 1s", [1, 2]);
    check(script, "damaged 1 t 1..1001; tick 1s", [2, 2]);
}
