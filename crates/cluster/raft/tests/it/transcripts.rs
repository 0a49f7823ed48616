use crate::world::World;

fn check(folder: &str) {
    milena_testkit::check_each(folder, || {
        let mut world = World::new();
        move |line: &str| world.command(line)
    });
}

#[test]
fn transcripts_of_a_single_voter_hold() {
    check("alone");
}

#[test]
fn transcripts_of_several_voters_hold() {
    check("quorum");
}

#[test]
fn transcripts_of_voter_changes_hold() {
    check("voters");
}
