//! The position in the source: gaps, and the cuts of group offsets.

use std::assert_matches;

use super::*;

fn key() -> TopicPartition {
    ("t".into(), 0)
}

fn progress(replicators: &[Replicator]) -> Progress {
    replicators[0].progress_of(&key()).unwrap().clone()
}

fn starting_at(start: i64) -> Log {
    Log {
        start,
        ..Log::of(&["a", "b", "c", "d"])
    }
}

#[test]
fn a_partition_continues_after_deleted_offsets_only_if_the_gap_is_accepted() {
    for is_accepted in [false, true] {
        let mut world = copied(&["a"], false);
        world.source = starting_at(3);
        let mut replicators = [world.replicator(Mode::Copy, Limits::default())];
        world.run(&mut replicators, 20);
        assert_eq!(
            (progress(&replicators).gap, world.targets[0].end),
            (Some(1..3), 1)
        );
        replicators[0].decide_gap(&key(), 3, is_accepted, world.now.mono);
        world.run(&mut replicators, 20);
        let progress = progress(&replicators);
        if is_accepted {
            assert_eq!(world.targets[0].text(), "0a 3d ");
            let starts = [true, false].map(|is_standby| progress.next_log_start(is_standby));
            assert_eq!(starts, [None, Some(3)]);
        } else {
            assert_eq!(world.targets[0].text(), "0a ");
            assert_matches!(progress.state, State::Stopped(StopReason::Overtaken { .. }));
        }
    }
}

#[test]
fn a_later_start_is_no_gap_only_if_the_mark_records_it() {
    let mut world = World::new(starting_at(2), 1);
    world.trimmed_partitions = Some(PartitionSet::default());
    assert_eq!(world.run_one(Mode::Copy).gap, Some(0..2));
    world.trimmed_partitions = Some(PartitionSet::new([0]));
    assert_eq!(world.run_one(Mode::Copy).next_log_start(true), Some(2));
    assert_eq!(world.targets[0].text(), "2c 3d ");
}

#[test]
fn markers_at_the_end_are_no_lag_and_only_a_promotion_covers_them() {
    let mut world = World::new(Log::default(), 1);
    world.source.write("a", Some(1));
    world.source.end_transaction(ControlType::Commit, 1, 0);
    world.source.write("x", Some(1));
    world.source.end_transaction(ControlType::Abort, 1, 2);
    for mode in [Mode::Copy, Mode::Inspect] {
        let progress = world.run_one(mode);
        assert_eq!(
            (progress.lag_records(), progress.target_end),
            (Some(0), Some(1))
        );
    }
    // The deletion of offsets that were read is no gap.
    let mut replicators = [world.replicator(Mode::Copy, Limits::default())];
    world.run(&mut replicators, 20);
    world.source.start = 4;
    world.failure_rate = 1;
    world.run(&mut replicators, 3);
    world.failure_rate = 0;
    replicators[0].close_at(&world.end_offsets());
    world.run(&mut replicators, 40);
    let last = world.targets[0].batches.last().unwrap().header();
    assert_eq!(
        (world.targets[0].end, last.is_control(), last.count()),
        (4, true, 1)
    );
}

#[test]
fn a_cut_waits_for_the_topic_that_it_was_taken_of() {
    let cut = |end, id| {
        let ids = BTreeMap::from([("t".into(), Uuid([id; 16]))]);
        Cut::new(PartitionOffsets::from([(key(), end)]), ids)
    };
    let mut world = World::new(Log::of(&["a", "b"]), 1);
    let mut replicators = [world.replicator(Mode::Copy, Limits::default())];
    assert_eq!(cut(2, 1).waiting(&replicators[0]), [key()]);
    world.run(&mut replicators, 20);
    let [replicator] = &mut replicators;
    assert_eq!(cut(3, 1).waiting(replicator), [key()]);
    let mut reached = cut(2, 1);
    assert_eq!(reached.waiting(replicator), []);
    assert_eq!(reached.offset_max(replicator, &key()), Some(2));

    let mut topic = MirroredTopic::clone(&replicator.partitions[&key()].topic);
    topic.source.topic_id = Uuid([1; 16]);
    replicator.set_topic(topic.clone());
    assert_eq!(cut(1, 2).waiting(replicator), [key()]);
    assert_eq!(cut(1, 2).offset_max(replicator, &key()), None);
    topic.target_id = Uuid([9; 16]);
    replicator.set_topic(topic);
    assert_eq!(reached.waiting(replicator), [key()]);

    let later = [cut(3, 1), cut(1, 1), cut(3, 2), Cut::default()];
    assert_eq!(
        later.map(|later| reached.is_void(&later)),
        [false, true, true, true]
    );
}

#[test]
fn an_offset_stays_within_the_copy_and_moves_back_only_over_a_mirrored_one() {
    let at = |offset, is_mirrored| {
        Some(TargetOffset {
            offset,
            is_mirrored,
        })
    };
    assert_eq!(next_offset(50, 40, None), Some(40));
    assert_eq!(next_offset(50, 90, at(40, false)), Some(50));
    assert_eq!(next_offset(10, 90, at(40, true)), Some(10));
    assert_eq!(next_offset(10, 90, at(40, false)), None);
    // A new leader can report a lower high watermark.
    assert_eq!(next_offset(50, 30, at(40, true)), None);
}
