use std::assert_matches;

use milena_client::groups::Lag;

use super::*;
use crate::doctor::{Level, Report};

const NOW_MS: i64 = 10_000_000;
const OLD: Option<i64> = Some(NOW_MS - 2_000_000);
const NEW: Option<i64> = Some(NOW_MS);
const FUTURE: Option<i64> = Some(2 * NOW_MS);

/// A sample for each of the last 20 minutes. `lag` returns the records and seconds, given the minutes since then.
fn history(lag: fn(i32) -> (i32, i32)) -> LagHistory {
    let sample = |minutes_ago: i16| {
        let (records, seconds) = lag(minutes_ago.into());
        (
            minutes_ago,
            Lag {
                records: records.into(),
                seconds,
            },
        )
    };
    (0..20).map(sample).collect()
}

fn stalled() -> LagHistory {
    history(|ago| (1000 - ago, 2000 - 60 * ago))
}

/// Group `g` is at offset 5 of 10 in each partition of topic `t`. These are the timestamps of its next records.
fn late_groups(state: &str, history: LagHistory, timestamps: &[Option<i64>]) -> LateGroups {
    let partitions = Vec::from_iter(
        (0..)
            .take(timestamps.len())
            .map(|index| (Str::from("t"), index)),
    );
    let at = |offset| Offsets::from_iter(partitions.iter().map(|it| (it.clone(), offset)));
    let group = GroupListing {
        id: "g".into(),
        state: state.into(),
        ..Default::default()
    };
    let member = Member {
        id: "m".into(),
        client_id: "c".into(),
        host: "/::1".into(),
        assigned: partitions.iter().cloned().collect(),
        ..Default::default()
    };
    let mut inputs = Inputs {
        committed: BTreeMap::from([("g".into(), at(5))]),
        ends: at(10),
        histories: BTreeMap::from([("g".into(), BTreeMap::from([("t".into(), history)]))]),
        ..Inputs::default()
    };
    if has_members(&group) {
        inputs.members.insert("g".into(), vec![member]);
        // No member reads this topic, so a search for its record would panic.
        inputs
            .committed
            .get_mut("g")
            .unwrap()
            .insert(("former".into(), 0), 0);
        inputs.ends.insert(("former".into(), 0), 10);
    }
    let record = |timestamp| NextRecord {
        offset: 6,
        timestamp,
        is_stable: true,
    };
    let next = at(5)
        .into_iter()
        .zip(timestamps.iter().map(|it| it.map(record)))
        .collect();
    let late = inputs
        .suspects(&group)
        .filter_map(|it| it.judge(&next, NOW_MS));
    LateGroups {
        late: late.collect(),
        ..LateGroups::default()
    }
}

fn report(groups: &LateGroups, settling: &[&str]) -> Report {
    let mut report = Report::default();
    let settling = settling.iter().copied().collect();
    groups.report(
        &settling,
        &|tool, arguments| format!("{tool} {arguments}"),
        &mut report,
    );
    report
}

#[track_caller]
fn assert_finding(groups: &LateGroups, level: Level, text: &str) {
    let findings = report(groups, &[]).findings;
    assert_matches!(&findings[..], [it] if it.level == level && it.message.contains(text));
}

#[test]
fn a_stuck_partition_is_named_with_its_offset_member_and_command() {
    let groups = late_groups("Stable", stalled(), &[NEW, OLD, None]);
    let message = "Group g is stuck in 1 of 3 partitions of t, with a lag of 5 records. Offset 6 of t-1 has waited 33 \
        minutes for member m (client c at ::1). The delay has grown with the clock for 5 minutes.";
    assert_finding(&groups, Level::Problem, message);
    let command = "`records --topic t --partition 1 --offset 6 --limit 1`";
    assert!(report(&groups, &[]).findings[0].remedy.contains(command));

    for timestamp in [OLD, FUTURE, Some(-1)] {
        assert_finding(
            &late_groups("Stable", stalled(), &[timestamp]),
            Level::Problem,
            "is stuck in 1 of 1",
        );
    }
}

#[test]
fn a_member_that_stops_in_all_of_its_partitions_is_stuck() {
    let groups = late_groups("Stable", stalled(), &[OLD; 3]);
    assert_finding(&groups, Level::Problem, "is stuck in 3 of 3");
}

#[test]
fn the_fluctuating_lag_of_other_partitions_hides_no_stuck_one() {
    let fluctuating = || history(|ago| (100 + 50 * (ago % 2), 2000 - 60 * ago));
    let groups = late_groups("Stable", fluctuating(), &[NEW, OLD, NEW]);
    assert_finding(&groups, Level::Problem, "is stuck in 1 of 3");

    let groups = late_groups("Stable", fluctuating(), &[OLD; 3]);
    assert_finding(&groups, Level::Advice, "does not grow");
    let burst = history(|ago| (1000 + ago, 2000 - 60 * ago));
    let groups = late_groups("Stable", burst, &[NEW, OLD, NEW]);
    assert_finding(&groups, Level::Advice, "does not grow");
}

#[test]
fn a_group_that_falls_behind_everywhere_is_slow() {
    let groups = late_groups(
        "Stable",
        history(|ago| (1000 - 10 * ago, 2000 - 20 * ago)),
        &[OLD; 3],
    );
    assert_finding(
        &groups,
        Level::Problem,
        "is slow everywhere, in 3 of 3 partitions",
    );
    assert_finding(
        &groups,
        Level::Problem,
        "grown from 950 to 1000 records in 5 minutes",
    );
}

#[test]
fn a_late_group_is_only_advice_without_members_or_growing_lag() {
    assert_finding(
        &late_groups("Empty", stalled(), &[OLD]),
        Level::Advice,
        "has no members",
    );
    for (history, text) in [
        (history(|ago| (1000 + ago, 2000 + ago)), "does not grow"),
        (
            history(|ago| (1000 + ago, 2000 - 60 * ago)),
            "does not grow",
        ),
        (
            history(|ago| (100 - ago % 10, 540 - 60 * (ago % 10))),
            "has caught up from such a delay",
        ),
        (LagHistory::new(), "not known yet"),
        (stalled().split_off(&3), "not known yet"),
    ] {
        assert_finding(&late_groups("Stable", history, &[OLD]), Level::Advice, text);
    }

    let just_started = report(&late_groups("Stable", stalled(), &[OLD]), &["g"]);
    assert!(just_started.is_healthy() && just_started.count(Level::Advice) == 1);
}

#[test]
fn timestamps_and_markers_do_not_make_a_group_late() {
    for (history, timestamp) in [
        (history(|ago| (1000 - ago, 3)), OLD),
        (stalled(), None),
        (stalled(), NEW),
        (LagHistory::new(), FUTURE),
        (LagHistory::new(), Some(-1)),
    ] {
        assert_eq!(
            report(&late_groups("Stable", history, &[timestamp]), &[]).findings,
            []
        );
    }
}

#[test]
fn only_an_unchecked_group_with_members_changes_the_verdict() {
    for (state, is_healthy) in [("Empty", true), ("Stable", false)] {
        let mut groups = LateGroups::default();
        groups.skip(
            &GroupListing {
                state: state.into(),
                ..Default::default()
            },
            "denied",
            true,
        );
        assert_eq!(report(&groups, &[]).is_healthy(), is_healthy);
    }
}
