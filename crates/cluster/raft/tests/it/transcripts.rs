//! Runs the transcripts in which every node is a real replica. `scripted/mod.rs` runs the others.
//!
//! | Notation | Meaning |
//! |---|---|
//! | `start 1`, `append 1 3` | The first number is the node that the command applies to |
//! | `cut 1 3`, `heal 1 3` | Breaks or restores the link between two nodes |
//! | `1: …` | An effect or the state of node 1 |
//! | `n2` | The host of node 2 |
//! | `persist {…}` | The new contents of the file `quorum-state` |
//! | `start=0 [0-2 e1]` | The log start offset, and a batch with the offsets 0 to 2 in epoch 1 |
//! | `snapshot=8-1` | A snapshot's end offset and epoch |
//! | `1:DIRECTORY@n1:9093` | A voter's node id, directory id and endpoint |

use crate::world::World;

fn check(folder: &str) {
    milena_testkit::check_each(folder, || {
        let mut world = World::new();
        move |line: &str| world.command(line)
    });
}

#[test]
fn single_voter_transcripts_match() {
    check("alone");
}

#[test]
fn multi_voter_transcripts_match() {
    check("quorum");
}

#[test]
fn voter_change_transcripts_match() {
    check("voters");
}
