//! Power cuts and kills at each disk operation of a log (INVARIANTS 44–48). All confirmed records survive. Of the
//! others, a valid prefix survives, or none. Indexes and producer states are the same as if they were built from the
//! batches. A recovery that is interrupted gives the same result the next time.

mod corruption;
mod expected;
mod node;
mod script;

use std::path::Path;

use milena_base::Prng;
use milena_disk::SimDisk;
use milena_testkit::{for_each_seed, sweep_size};

use expected::ExpectedState;
use node::Node;
use script::Script;

pub const ROOT: &str = "/data";

/// How the log stops.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Stop {
    /// The process is killed. The page cache stays.
    Kill,
    /// A power cut, which takes a random part of what was not synced.
    Cut,
    /// A power cut, which takes everything that was not synced.
    CutLosingAll,
}

const STOPS: [Stop; 4] = [Stop::Kill, Stop::Cut, Stop::Cut, Stop::CutLosingAll];

fn stop(disk: &SimDisk, stop_kind: Stop) {
    match stop_kind {
        Stop::Kill => disk.kill(),
        Stop::Cut => disk.power_cut(),
        Stop::CutLosingAll => disk.power_cut_losing_all(),
    }
}

/// Numbers for the report. They show whether the test has tried anything.
#[derive(Debug, Default)]
struct Counts {
    scripts: u64,
    crash_points: u64,
    recoveries: u64,
    crashes_in_recovery: u64,
    runs_after_recovery: u64,
    records_guaranteed: u64,
    records_found: u64,
}

#[test]
fn a_log_is_recovered_after_any_power_cut() {
    let mut counts = Counts::default();
    let (scripts, step) = scripts_and_step();
    for_each_seed(scripts, |seed| {
        counts.scripts += 1;
        let script = Script::new(seed);
        let changes = script.run(None).changes;
        for crash_at in (1 + seed % step..=changes).step_by(step as usize) {
            counts.crash_points += 1;
            let run = Script::new(seed).run(Some(crash_at));
            let at = run
                .disk
                .crashed()
                .unwrap_or_else(|| panic!("no crash at change {crash_at}"));
            for (attempt, stop_kind) in STOPS.into_iter().enumerate() {
                let disk = run
                    .disk
                    .fork(seed ^ crash_at << 20 ^ (attempt as u64) << 50);
                stop(&disk, stop_kind);
                let context = format!("seed {seed}, {stop_kind:?} at change {crash_at} ({at})");
                check_recovery(&disk, &run.expected_state, stop_kind, &context, &mut counts);
            }
        }
    });
    println!("{counts:?}");
}

/// The number of scripts, and the distance between two crashes. With `MILENA_POWER_SCRIPTS`, the test runs that many
/// scripts, and crashes at each operation.
fn scripts_and_step() -> (u64, u64) {
    match std::env::var("MILENA_POWER_SCRIPTS") {
        Ok(count) => (count.parse().expect("a number of scripts"), 1),
        Err(_) => (sweep_size(2, 6), 7),
    }
}

fn check_recovery(
    disk: &SimDisk,
    expected_state: &ExpectedState,
    stop_kind: Stop,
    context: &str,
    counts: &mut Counts,
) {
    let uninterrupted = disk.fork(1);
    let before = uninterrupted.mutations();
    let mut node =
        Node::start(&uninterrupted, expected_state).unwrap_or_else(|e| panic!("{context}: {e}"));
    let changes = uninterrupted.mutations() - before;
    let found = node.read_state(context);
    expected_state.check(&found, stop_kind != Stop::Kill, context);
    found.check_lookups(&node, context);
    found.check_against_rebuilt(&uninterrupted, expected_state.now, context);
    counts.recoveries += 1;
    counts.records_guaranteed += expected_state.guaranteed_records(stop_kind != Stop::Kill);
    counts.records_found += found.records();

    let mut prng = Prng::new(disk.mutations() ^ changes << 30);
    if prng.chance(1, 3) {
        recovery_is_idempotent(
            disk,
            expected_state,
            stop_kind,
            changes,
            &found,
            context,
            counts,
        );
    }
    if prng.chance(1, 2) {
        check_appends_after_recovery(node, &uninterrupted, expected_state, &found, context);
        counts.runs_after_recovery += 1;
    }
}

/// Crashes several times during the recovery. The next recovery has to give the same log.
fn recovery_is_idempotent(
    disk: &SimDisk,
    expected_state: &ExpectedState,
    stop_kind: Stop,
    changes: u64,
    expected: &node::RecoveredState,
    context: &str,
    counts: &mut Counts,
) {
    let mut points = Prng::new(changes ^ expected_state.now.wall.0 as u64);
    for _ in 0..changes.min(3) {
        let at = points.below(changes) + 1;
        let again = disk.fork(points.next_u64());
        again.crash_at(at);
        let crashed = Node::start(&again, expected_state);
        let call = again.crashed().unwrap_or_default();
        // A start ignores a failure to change an abort flag, which can be its last change.
        assert!(
            crashed.is_err() || call.ends_with(".aborts"),
            "{context}: no crash at change {at} of the recovery ({call})"
        );
        drop(crashed);
        // After a power cut, everything that is left is on the disk. After a kill, it can still be lost.
        stop(
            &again,
            if stop_kind == Stop::Kill {
                Stop::Kill
            } else {
                Stop::Cut
            },
        );
        let context = format!("{context}, then at change {at} of its recovery ({call})");
        let mut node =
            Node::start(&again, expected_state).unwrap_or_else(|e| panic!("{context}: {e}"));
        let found = node.read_state(&context);
        expected.check_same(&found, &context);
        found.check_against_rebuilt(&again, expected_state.now, &context);
        counts.crashes_in_recovery += 1;
    }
}

/// The recovered log accepts records, and keeps them after a flush.
fn check_appends_after_recovery(
    mut node: Node,
    disk: &SimDisk,
    expected_state: &ExpectedState,
    found: &node::RecoveredState,
    context: &str,
) {
    let mut expected_state = expected_state.after(found);
    for _ in 0..3 {
        node.append_plain(&mut expected_state, 50)
            .unwrap_or_else(|e| panic!("{context}: {e}"));
    }
    node.flush(&mut expected_state)
        .unwrap_or_else(|e| panic!("{context}: {e}"));
    node.checkpoint()
        .unwrap_or_else(|e| panic!("{context}: {e}"));
    drop(node);
    disk.power_cut_losing_all();
    let context = format!("{context}, then more records and another cut");
    let mut node = Node::start(disk, &expected_state).unwrap_or_else(|e| panic!("{context}: {e}"));
    expected_state.check(&node.read_state(&context), true, &context);
}

fn root() -> &'static Path {
    Path::new(ROOT)
}
