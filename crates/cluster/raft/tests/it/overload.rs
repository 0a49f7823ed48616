//! Elections on a machine so slow that every new leader is unresponsive for longer than the configured timeouts.

use std::assert_matches;

use crate::world::World;

/// Waits for a leader, isolates it for this many seconds, and returns whether it still leads afterwards.
fn survives_stall(world: &mut World, seconds: u32) -> bool {
    let elected = (0..600).find_map(|_| {
        world.command("run 100ms");
        world.active().first().copied()
    });
    let leader = elected.expect("a leader is elected");
    let links = |world: &mut World, command: &str| {
        for other in (1..=3).filter(|other| *other != leader.0) {
            world.command(&format!("{command} {} {other}", leader.0));
        }
    };
    links(world, "cut");
    world.command(&format!("run {seconds}s"));
    links(world, "heal");
    world.active() == [leader]
}

#[test]
fn timeouts_grow_until_a_slow_leader_survives_and_shrink_again() {
    let mut world = World::new();
    for line in ["voters ids=1,2,3", "start 1", "start 2", "start 3"] {
        world.command(line);
    }
    let deposed = (0..8).position(|_| survives_stall(&mut world, 7));
    assert_matches!(deposed, Some(3..));
    world.command("run 70s");
    assert!(!survives_stall(&mut world, 7));
}
